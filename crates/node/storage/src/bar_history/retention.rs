//! Applies `bars.keep_*` to the store of this node from time to time.

mod last_round;

use std::{sync::Arc, time::Duration};

use tickwire_bars::{BarPrice, BarsQuery, Interval};
use tickwire_history::{Lifetime, SavedSymbols, Search, charts::wire::ReadBars, expire, keys::PRICES};
use tickwire_market::{Moment, Symbol};
use tickwire_store::StoreError;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::last_round::LastRound;
use super::BarArchive;
use crate::persistence::compact_if_mostly_free;

/// One of so many rounds is a [full one](Round::Full), which is usually once a day.
const ROUNDS_PER_FULL_SEARCH: u64 = 24;

/// So many symbols share their reads and commits.
const BATCH_SYMBOLS: usize = 64;

/// By then, the node knows the owners of the symbols that have left it, and these have loaded their bars.
const PAUSE_AFTER_FIRST: Duration = Duration::from_secs(30);

const PAUSE_MIN: Duration = Duration::from_secs(1);

/// What a round looks at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Round {
    /// The symbols that the node knows. Just after its start, it may not know all owners.
    First,
    /// All symbols in the store, with the days of all stores.
    Full,
    /// The symbols with new bars, so that silent ones cost nothing.
    Usual,
}

impl Round {
    fn with_number(number: u64) -> Self {
        match number {
            0 => Self::First,
            _ if number % ROUNDS_PER_FULL_SEARCH == 1 => Self::Full,
            _ => Self::Usual,
        }
    }
}

impl BarArchive {
    /// Removes old bars and gives their space back, until cancelled.
    pub async fn expire_bars(self: Arc<Self>, cancel: CancellationToken) {
        if !self.persistence.is_configured() || self.quotes.market.upstream().is_some() {
            return cancel.cancelled().await;
        }
        let rounds = async {
            // Loading is more urgent.
            self.persistence.saved().await;
            self.quotes.acquisition.own_rows_read().await;
            let interval = self.persistence.expiry_interval().max(PAUSE_MIN);
            self.await_first_round(interval).await;

            let mut saved = PRICES.map(SavedSymbols::new);
            for round in (0..).map(Round::with_number) {
                match self.expire_once(round, &mut saved).await {
                    Ok(()) => self.note_round().await,
                    Err(error) => tracing::warn!(%error, "old bars could not be removed; trying again later"),
                }
                sleep(if round == Round::First { interval.min(PAUSE_AFTER_FIRST) } else { interval }).await;
            }
        };
        cancel.run_until_cancelled(rounds).await;
    }

    /// Continues the schedule of the process before.
    async fn await_first_round(&self, interval: Duration) {
        let Some(folder) = self.persistence.data_directory() else { return };
        let last = LastRound::read(folder).await;
        let Some(left) = last.and_then(|last| last.time_left(&self.ages, interval, Moment::now().unix_us)) else {
            return;
        };

        // An operator may have restarted the node to get the space of deleted symbols.
        if let Ok(store) = self.persistence.loaded_store()
            && let Err(error) = compact_if_mostly_free(&*store).await
        {
            tracing::warn!(%error, "the store could not be compacted; trying again later");
        }
        sleep(left).await;
    }

    async fn note_round(&self) {
        let round = LastRound { ended_us: Moment::now().unix_us, ages: self.ages };
        if let Some(folder) = self.persistence.data_directory()
            && let Err(error) = round.write(folder).await
        {
            tracing::debug!(%error, "the time of the retention cannot be noted");
        }
    }

    async fn expire_once(&self, round: Round, saved: &mut [SavedSymbols; 2]) -> Result<(), StoreError> {
        let store = self.persistence.loaded_store()?;
        let market = &self.quotes.market;
        let is_shared = self.persistence.is_shared();
        let search = match round {
            Round::Full if !is_shared => Search::AllRows,
            Round::Full | Round::First => Search::NewestRows,
            Round::Usual => Search::ChangedRows,
        };

        // The nodes of a shared store divide the work.
        let is_due = |symbol: &Symbol| {
            (!is_shared || market.owner_elsewhere(symbol).is_none())
                && (round != Round::First || market.is_known(symbol))
        };
        let is_deleted = |symbol: &Symbol| market.deleted_us(symbol).is_some();

        for (price, saved) in PRICES.into_iter().zip(saved) {
            for symbols in Vec::from_iter(saved.search(&*store, search).await?).chunks(BATCH_SYMBOLS) {
                let began = Instant::now();
                let mut series = Vec::new();
                for symbol in symbols {
                    if is_due(symbol) {
                        series.extend(self.lifetime(symbol, price, round).await);
                        tokio::task::yield_now().await;
                    }
                }
                series.retain(|lifetime| !is_deleted(&lifetime.symbol));
                expire(&*store, price, &series, &self.ages, is_deleted).await?;

                // Clients get at least half of the time of the store.
                sleep(began.elapsed().min(PAUSE_MIN)).await;
            }
        }

        if is_shared { Ok(()) } else { compact_if_mostly_free(&*store).await }
    }

    /// `None` if the owner does not answer. Days that are missing only make bars stay longer.
    async fn lifetime(&self, symbol: &Symbol, price: BarPrice, round: Round) -> Option<Lifetime> {
        let newest = |interval, limit| BarsQuery { interval, from: None, to: None, limit };
        let longest_age = self.ages.iter().flatten().max()?;
        let days = usize::try_from(longest_age.as_secs() / Duration::from_hours(24).as_secs() + 2).ok()?;

        let recent =
            |query| self.quotes.charts.recent_bars(ReadBars { symbol: symbol.clone(), query, price: Some(price) });
        let seconds = recent(newest(Interval::Second, 1)).await.ok()?.prices.bars;

        // The days in memory are enough for the short bars, which take most of the space.
        let days = match seconds.is_empty() || round == Round::Full {
            true => self.live_history(symbol, newest(Interval::Day, days), Some(price)).await.ok()?.bars,
            false => recent(newest(Interval::Day, days)).await.ok()?.bars().collect(),
        };
        Some(Lifetime {
            symbol: symbol.clone(),
            days,
            end: seconds.last().map(|bar| bar.start.saturating_add(Interval::Second.micros())),
            unowned_at: (!self.quotes.market.is_known(symbol)).then(|| Moment::now().unix_us),
        })
    }
}
