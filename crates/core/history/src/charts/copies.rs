//! Reads the bars of a delayed copy, whose [closed bars](ClosedBars) are those of its original.

mod wire;

use std::{
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::{BoxFuture, join3};
use tickwire_bars::{BarPrice, BarsQuery, CompactBars};
use tickwire_market::{ClosedBars, Progress, Symbol};
use tickwire_pubsub::{RequestError, requests::CallError};

use super::{BarHistory, Charts, DEADLINE, RETRY_PAUSE, wire::ReadBars};

/// A few of the original's newest bars can be too recent.
const SPARE_BARS: usize = 2;

/// More than the minutes of the longest trading day.
const PARTS_MAX: usize = 10_000;

/// Merging more bars would block the thread for too long.
const INLINE_BARS_MAX: usize = 2_000;

/// Reads the bars that a symbol has built or imported itself.
pub trait OwnBars: Sync {
    /// They include those of the stores, if the reader has any.
    fn read_own(&self, request: ReadBars) -> BoxFuture<'_, Result<BarHistory, CallError>>;
}

/// Asks the owner of a symbol how far it has come. The answer is `None` if the symbol is moving.
#[derive(Debug)]
pub struct ReadCopyProgress {
    pub(super) symbol: Symbol,
    pub(super) delay: Duration,
}

impl Charts {
    /// The bars of any symbol.
    ///
    /// # Errors
    /// If the owner of the symbol, or of its original, does not answer in time.
    pub fn read_with_original<'a, S: OwnBars>(
        &'a self,
        source: &'a S,
        request: ReadBars,
    ) -> BoxFuture<'a, Result<BarHistory, CallError>> {
        match self.market.original_of(&request.symbol) {
            Some((original, delay)) => Box::pin(self.read_copy(source, request, original, delay)),
            None => source.read_own(request),
        }
    }

    async fn read_copy<S: OwnBars>(
        &self,
        source: &S,
        request: ReadBars,
        original: Symbol,
        delay: Duration,
    ) -> Result<BarHistory, CallError> {
        let ReadBars { symbol: copy, query, price } = request.clone();
        let (own, of_copy, of_original) =
            join3(source.read_own(request), self.progress(&copy, delay), self.progress(&original, delay)).await;
        let mut own = own?;
        let of_copy = of_copy?;
        let of_original = of_original?;

        let hours = self.calendar.as_ref().and_then(|calendar| calendar.hours(&copy)).map(Arc::as_ref);
        let shown_us = self.market.shown_time(delay);
        let closed = ClosedBars {
            price: own.price,
            interval: query.interval,
            hours,
            shown_us,
            copy: &of_copy,
            original: &of_original,
        };

        // Without a price, either series may be chosen.
        let series = price.map_or(vec![BarPrice::Mid, BarPrice::Trade], |price| vec![price]);
        let begun_before = series.into_iter().map(|price| ClosedBars { price, ..closed }.begun_before()).max();
        let to = begun_before.into_iter().chain(query.to).min();
        let older = BarsQuery { to, limit: query.limit.saturating_add(SPARE_BARS), ..query };
        let mut past = source.read_own(ReadBars { symbol: original.clone(), query: older, price }).await?;

        // A copy takes the choice of its original once it has a day in that series, or has no bars to choose by.
        if past.price != own.price {
            if of_copy.of(past.price).day.is_some() || own.bars.is_empty() {
                own = source.read_own(ReadBars { symbol: copy.clone(), query, price: Some(past.price) }).await?;
            } else {
                let request = ReadBars { symbol: original.clone(), query: older, price: Some(own.price) };
                past = source.read_own(request).await?;
            }
        }

        // The original may have accepted prices since the first answer, and its bars may have them.
        let of_original = self.progress(&original, delay).await?;
        let closed = ClosedBars { price: past.price, original: &of_original, ..closed };
        let open = closed.incomplete_bar(&own.bars, &past.bars);
        own.missing.extend(past.missing);
        own.lost.extend(past.lost);
        own.lost.sort_unstable();
        own.lost.dedup();
        if own.day.is_none_or(|day| day.gap) && !past.bars.is_empty() {
            own.day = of_copy.of(own.price).day.or(own.day);
        }
        own.bars = merge(closed, std::mem::take(&mut own.bars), past.bars, query.limit).await;

        if let Some(open) = open {
            let Range { start, end } = open.time;
            let parts = BarsQuery { interval: open.parts, from: Some(start), to: Some(end), limit: PARTS_MAX };
            let parts = ReadBars { symbol: copy, query: parts, price: Some(own.price) };
            let parts = self.read_with_original(source, parts).await?;
            own.bars = open.complete(own.bars, &parts.bars, query.limit);
        }
        Ok(own)
    }

    async fn progress(&self, symbol: &Symbol, delay: Duration) -> Result<Progress, CallError> {
        let began = Instant::now();
        let request = ReadCopyProgress { symbol: symbol.clone(), delay };
        loop {
            let answer = match self.market.owner_elsewhere(symbol) {
                Some(owner) => self.peers.ask(&owner, &request, DEADLINE.saturating_sub(began.elapsed())).await,
                None => Ok(self.market.progress(symbol, delay)),
            };
            match answer {
                Ok(Some(progress)) => return Ok(progress),
                _ if began.elapsed() < DEADLINE => tokio::time::sleep(RETRY_PAUSE).await,
                Ok(None) => return Err(CallError::Request(RequestError::Timeout)),
                Err(error) => return Err(error),
            }
        }
    }
}

async fn merge(closed: ClosedBars<'_>, own: CompactBars, original: CompactBars, limit: usize) -> CompactBars {
    if own.len() + original.len() <= INLINE_BARS_MAX {
        return closed.merge(&own, &original, limit);
    }

    let ClosedBars { price, interval, shown_us, .. } = closed;
    let hours = closed.hours.cloned();
    let progresses = [closed.copy.clone(), closed.original.clone()];
    let merge = move || {
        let [copy, of_original] = &progresses;
        let closed = ClosedBars { price, interval, hours: hours.as_ref(), shown_us, copy, original: of_original };
        closed.merge(&own, &original, limit)
    };
    // A panic was logged by its hook.
    tokio::task::spawn_blocking(merge).await.unwrap_or_default()
}
