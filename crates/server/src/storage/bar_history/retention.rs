//! Applies `bars.keep_*` to the store of this node from time to time.

use std::{sync::Arc, time::Duration};

use tickwire_history::{Lifetime, Search, expire, keys::PRICES, saved_symbols};
use tickwire_market::{
    Moment, Symbol,
    bars::{BarPrice, BarsQuery, Interval},
};
use tickwire_store::StoreError;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::BarArchive;
use crate::{storage::persistence::compact_if_mostly_free, topics::quotes::wire::ReadBars};

/// One of so many rounds reads the whole embedded store, and the days of all stores, which is usually once a day.
const ROUNDS_PER_FULL_SEARCH: u64 = 24;

const PAUSE_MIN: Duration = Duration::from_secs(1);

impl BarArchive {
    /// Removes old bars and gives their space back, until cancelled.
    pub(crate) async fn expire_bars(self: Arc<Self>, cancel: CancellationToken) {
        if !self.persistence.is_configured() || self.quotes.market.upstream().is_some() {
            return cancel.cancelled().await;
        }
        let rounds = async {
            // Loading is more urgent.
            self.persistence.saved().await;
            self.quotes.acquisition.own_rows_read().await;

            for round in 0.. {
                if let Err(error) = self.expire_once(round).await {
                    tracing::warn!(%error, "old bars could not be removed; trying again later");
                }
                sleep(self.persistence.expiry_interval().max(PAUSE_MIN)).await;
            }
        };
        cancel.run_until_cancelled(rounds).await;
    }

    async fn expire_once(&self, round: u64) -> Result<(), StoreError> {
        let store = self.persistence.loaded_store()?;
        let market = &self.quotes.market;
        let is_shared = self.persistence.is_shared();
        let search =
            if !is_shared && round % ROUNDS_PER_FULL_SEARCH == 1 { Search::AllRows } else { Search::NewestRows };

        // The nodes of a shared store divide the work. A node that has just started may not know all owners.
        let is_due = |symbol: &Symbol| {
            (!is_shared || market.owner_elsewhere(symbol).is_none()) && (round > 0 || market.is_known(symbol))
        };
        for price in PRICES {
            for symbol in saved_symbols(&*store, price, search).await?.into_iter().filter(is_due) {
                let began = Instant::now();
                if let Some(lifetime) = self.lifetime(&symbol, price, round).await
                    && market.deleted_us(&symbol).is_none()
                {
                    expire(&*store, price, &symbol, &lifetime, &self.ages).await?;
                }
                // Clients get at least half of the time of the store.
                sleep(began.elapsed().min(PAUSE_MIN)).await;
            }
        }

        if is_shared { Ok(()) } else { compact_if_mostly_free(&*store).await }
    }

    /// `None` if the owner does not answer. Days that are missing only make bars stay longer.
    async fn lifetime(&self, symbol: &Symbol, price: BarPrice, round: u64) -> Option<Lifetime> {
        let newest = |interval, limit| BarsQuery { interval, from: None, to: None, limit };
        let longest_age = self.ages.iter().flatten().max()?;
        let days = usize::try_from(longest_age.as_secs() / Duration::from_hours(24).as_secs() + 2).ok()?;

        let recent = |query| self.quotes.recent_bars(ReadBars { symbol: symbol.clone(), query, price: Some(price) });
        let seconds = recent(newest(Interval::Second, 1)).await.ok()?.prices.bars;

        // The days in memory are enough for the short bars, which take most of the space.
        let days = match seconds.is_empty() || round % ROUNDS_PER_FULL_SEARCH <= 1 {
            true => self.live_history(symbol, newest(Interval::Day, days), Some(price)).await.ok()?.bars,
            false => recent(newest(Interval::Day, days)).await.ok()?.bars().collect(),
        };
        Some(Lifetime {
            days,
            end: seconds.last().map(|bar| bar.start.saturating_add(Interval::Second.micros())),
            unowned_at: (!self.quotes.market.is_known(symbol)).then(|| Moment::now().unix_us),
        })
    }
}
