//! Reads bars from the memory of their owner and from the stores of all nodes.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use tickwire_market::{
    Symbol,
    bars::{BarsAnswer, BarsQuery, CompactBars, DayRange, Interval},
};
use tickwire_pubsub::requests::{CallError, NodeAnswer, PeerClient};

use crate::{
    persistence::{BarRows, Persistence, StoredHistory, decode_bar_rows, wire::ReadBarRows},
    quotes::Quotes,
};

/// How long a node may take to answer.
const DEADLINE: Duration = Duration::from_secs(2);

/// Bars of any time.
#[derive(Debug)]
pub(crate) struct BarHistory {
    pub(crate) bars: CompactBars,
    /// High and low of the newest day.
    pub(crate) day: Option<DayRange>,
    /// Nodes that did not answer. Bars that only they have are missing.
    pub(crate) missing: BTreeSet<String>,
}

/// Reads the bars of the whole cluster.
#[derive(Debug)]
pub(crate) struct BarReader {
    pub(crate) peers: PeerClient,
    pub(crate) quotes: Arc<Quotes>,
    pub(crate) bar_rows: Arc<BarRows>,
    pub(crate) persistence: Arc<Persistence>,
}

impl BarReader {
    /// The bars of [`bar_history`](Self::bar_history) as a list.
    ///
    /// # Errors
    /// The same.
    pub(crate) async fn bars(&self, symbol: &Symbol, query: BarsQuery) -> Result<BarsAnswer, CallError> {
        let BarHistory { bars, day, .. } = self.bar_history(symbol, query).await?;
        Ok(BarsAnswer { bars: bars.iter().collect(), day, oldest: None })
    }

    /// The newest bars of a range of time. The owner of the symbol has the recent ones in memory. Older ones are in its store or in that of an earlier
    /// owner.
    ///
    /// # Errors
    /// If the owner does not answer in time, or if its version does not have this interval.
    pub(crate) async fn bar_history(&self, symbol: &Symbol, query: BarsQuery) -> Result<BarHistory, CallError> {
        let BarsAnswer { bars, day, oldest } = self.quotes.recent_bars(symbol, query).await?;
        let from = query.from.unwrap_or(i64::MIN);
        let to = query.to.unwrap_or(i64::MAX);
        // A part of the oldest bar can be in a store.
        let end = oldest.map_or(to, |oldest| to.min(oldest.saturating_add(1)));
        let mut missing = BTreeSet::new();
        let mut parts = Vec::new();
        if bars.len() < query.limit && from < end && self.persistence.is_configured() {
            let limit = query.limit - bars.len() + 1;
            parts = self.stored_bars(symbol, BarsQuery { to: Some(end), limit, ..query }, &mut missing).await;
        }
        parts.push(bars.into_iter().collect());
        Ok(BarHistory { bars: CompactBars::unite(parts, from..to, query.limit), day, missing })
    }

    /// The bars in the store that all nodes share, or in the stores of all nodes.
    async fn stored_bars(&self, symbol: &Symbol, query: BarsQuery, missing: &mut BTreeSet<String>) -> Vec<CompactBars> {
        let others = async {
            if self.bar_rows.is_shared() || self.peers.is_single_node() {
                return Vec::new();
            }
            self.peers.ask_others(&ReadBarRows { symbol: symbol.clone(), query }, DEADLINE).await
        };
        let (own, others) = tokio::join!(self.bar_rows.read_history(symbol, query), others);
        if own.is_none() {
            missing.insert(self.peers.local().name.to_string());
        }
        missing.extend(self.persistence.absent_nodes(&self.peers.view()).into_keys());
        let mut parts = vec![own.map(|StoredHistory { bars, .. }| bars).unwrap_or_default()];
        for NodeAnswer { node, answer, .. } in others {
            match answer {
                Ok(Some(rows)) if rows.is_empty() => {}
                Ok(Some(rows)) => parts.push(decode(query.interval, rows).await),
                // Its version has no store.
                Err(CallError::NotUnderstood) => {}
                answer => {
                    tracing::debug!(%node, ?answer, "node does not answer; its bars are missing");
                    missing.insert(node.name.to_string());
                }
            }
        }
        parts
    }
}

/// Years of bars take longer than a request may block its thread.
async fn decode(interval: Interval, rows: Vec<Bytes>) -> CompactBars {
    // A panic was logged by its hook.
    tokio::task::spawn_blocking(move || decode_bar_rows(interval, rows)).await.unwrap_or_default()
}
