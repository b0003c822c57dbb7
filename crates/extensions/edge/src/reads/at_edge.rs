//! Sends the reads of an edge node to the core cluster, and answers them from its caches during an outage.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tickwire_history::charts::{BarHistory, wire::ReadBars};
use tickwire_pubsub::{
    NodeId, RequestError,
    requests::{CallError, PeerClient},
};
use tickwire_topics::{
    aggregates::{DerivedAnswer, DerivedQuery, wire::ReadDerived},
    quotes::UpstreamReads,
};

use super::{ReadHistory, bar_cache::BarCache, last_answers::LastAnswers};

/// How long the core cluster may take for a derived topic, in addition to the round trip.
const DERIVED_DEADLINE: Duration = Duration::from_secs(2);

/// The same for a history, for which it asks its nodes and their stores.
const HISTORY_DEADLINE: Duration = Duration::from_secs(8);

#[derive(Debug)]
pub(crate) struct CoreReads {
    peers: PeerClient,
    /// The peer that stands for the whole core cluster.
    core: NodeId,
    bars: Mutex<BarCache>,
    last_answers: Mutex<LastAnswers>,
}

impl CoreReads {
    pub(crate) fn new(peers: PeerClient, core: NodeId, symbols_max: usize) -> Self {
        Self { peers, core, bars: Mutex::default(), last_answers: Mutex::new(LastAnswers::new(symbols_max)) }
    }

    /// Caches an answer of the core cluster, or replaces a missing one by the cached one.
    fn or_cached(&self, query: &DerivedQuery, answer: Option<DerivedAnswer>) -> Option<DerivedAnswer> {
        match (query, answer) {
            (DerivedQuery::Bars(request), None) => self.bars.lock().read(request).map(DerivedAnswer::open_bars),
            (DerivedQuery::Bars(request), Some(answer)) => {
                if let DerivedAnswer::Bars { read, .. } = &answer {
                    self.bars.lock().keep(request, read);
                }
                Some(answer)
            }
            (_, None) => self.last_answers.lock().read(query),
            (_, Some(answer)) => Some(self.last_answers.lock().keep(query, answer)),
        }
    }
}

impl UpstreamReads for CoreReads {
    /// Cached bars name the core cluster as missing.
    fn bar_history(&self, request: ReadBars) -> BoxFuture<'_, Result<BarHistory, CallError>> {
        Box::pin(async move {
            let answer = self.peers.ask(&self.core, &ReadHistory(request.clone()), HISTORY_DEADLINE).await;

            let mut cache = self.bars.lock();
            let (bars, missing) = match answer.and_then(|answer| answer.ok_or(RequestError::Timeout.into())) {
                Ok((bars, missing)) => {
                    cache.keep(&request, &bars);
                    (bars, missing.into_iter().collect())
                }
                Err(error) => (cache.read(&request).ok_or(error)?, BTreeSet::from([self.core.to_string()])),
            };
            let day = bars.prices.day;
            Ok(BarHistory { price: bars.price(), bars: bars.bars().collect(), day, missing, lost: Vec::new() })
        })
    }

    fn derived<'a>(&'a self, request: &'a ReadDerived) -> BoxFuture<'a, Vec<Option<DerivedAnswer>>> {
        Box::pin(async move {
            let answers = self.peers.ask(&self.core, request, DERIVED_DEADLINE).await;
            let mut answers = answers.unwrap_or_default().into_iter();
            request.0.iter().map(|query| self.or_cached(query, answers.next())).collect()
        })
    }
}
