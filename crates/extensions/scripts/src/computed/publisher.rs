//! Publishes computed quotes to the owners of their symbols.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use tickwire_logic::{ChangeCause, ComputedQuote};
use tickwire_market::{ComputedKind, ComputedTerms, InputAge, Market, Moment, PublisherMark, Quote};

use crate::runner::Stats;

/// How long rejected quotes are retried. The cluster replaces a lost owner within this time.
const RETRY_TIME: Duration = Duration::from_secs(30);

const RETRY_PAUSE: Duration = Duration::from_millis(50);

pub(super) struct ComputedPublisher {
    market: Market,
    /// The publisher's name and the `pseq` of the last quote. Each publisher has a new name, because `pseq` starts
    /// again from 0.
    mark: PublisherMark,
}

impl ComputedPublisher {
    pub(super) fn new(market: Market) -> Self {
        let publisher = format!("tickwire-logic-{:016x}", fastrand::u64(..)).into();
        Self { market, mark: PublisherMark { publisher, pseq: 0 } }
    }

    /// Publishes quotes of one symbol. Await the result before publishing further quotes of that symbol.
    pub(super) fn publish(
        &mut self,
        quotes: Vec<ComputedQuote>,
        stats: Arc<Stats>,
        start: Moment,
    ) -> impl Future<Output = ()> + use<> {
        let mut left: Vec<_> = quotes.into_iter().map(|quote| (quote, self.next_mark())).collect();
        let market = self.market.clone();
        async move {
            while !left.is_empty() {
                let waited = start.instant.elapsed();
                let batch = left.iter().map(|(quote, mark)| with_terms(quote, mark, start.after(waited))).collect();
                let rejected = market.ingest(batch).await.rejected;
                stats.effects_applied.fetch_add((left.len() - rejected.len()) as u64, Relaxed);
                let offered = std::mem::take(&mut left);
                for it in rejected {
                    let marked = &offered[it.index as usize];
                    if it.rejection.retryable() && waited < RETRY_TIME {
                        left.push(marked.clone());
                    } else {
                        let effect = format!("the quote of {}", marked.0.quote.symbol());
                        stats.dropped(1, &effect, it.rejection.label(), &it.rejection.to_string());
                    }
                }
                if !left.is_empty() {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    fn next_mark(&mut self) -> PublisherMark {
        self.mark.pseq += 1;
        self.mark.clone()
    }
}

fn with_terms(computed: &ComputedQuote, mark: &PublisherMark, now: Moment) -> Quote {
    let kind = match computed.cause {
        ChangeCause::Status => ComputedKind::Status,
        ChangeCause::Snapshot => ComputedKind::Repeat,
        ChangeCause::Update => ComputedKind::Update,
    };
    let age = Duration::from_micros(now.unix_us.saturating_sub(computed.oldest_us).try_into().unwrap_or(0));
    let inputs = InputAge { age, is_stale: computed.is_stale };
    ComputedTerms { kind, inputs, has_bar: computed.has_bar }.attach(computed.quote.clone(), mark.clone())
}
