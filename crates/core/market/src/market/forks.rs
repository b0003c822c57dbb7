//! Brings the copies of a symbol's trades to its owner: on request after a takeover, and unasked after a partition.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use tickwire_pubsub::{Lane, NodeId, Part};
use tokio::time::{Instant, sleep};

use super::{Market, cluster::CLAIMS_PER_MESSAGE};
use crate::{
    aggregator::surveys::SurveyQuery,
    trades::{LedgerCopy, RunOrigin},
    wire,
};

/// How long a new owner waits for a node that does not answer its survey.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before a node is asked again whose link was broken or full.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// A message with this many records gets no further symbol. They take about 1 MiB.
const RECORDS_MAX: usize = 20_000;

impl Market {
    /// Asks all other nodes for the trades of the symbols that this node has taken over.
    pub(super) async fn run_surveys(&self) {
        loop {
            let queries: Vec<_> = self.0.shards.iter().flat_map(|shard| shard.lock().survey_queries()).collect();
            if queries.is_empty() {
                self.0.budget.survey_due.notified().await;
                continue;
            }

            let view = self.0.members.view();
            let others = view.members().iter().map(|member| &member.node).filter(|node| *node != view.local());
            let answers = join_all(others.map(|node| self.survey(node, &queries))).await;

            let is_complete = answers.into_iter().all(|has_answered| has_answered);
            let now = self.0.publisher.clock.now();
            for SurveyQuery { claim, .. } in &queries {
                self.shard(&claim.symbol).lock().end_survey(claim, is_complete, now);
            }
            self.0.peer_state.handover_due.notify_one();
        }
    }

    /// Returns whether a node has answered all queries.
    async fn survey(&self, node: &NodeId, mut queries: &[SurveyQuery]) -> bool {
        let publisher = &self.0.publisher;
        let mut deadline = Instant::now() + SURVEY_TIMEOUT;
        while !queries.is_empty() {
            let is_awaited = Instant::now() < deadline && self.0.members.view().is_alive(node);
            if !is_awaited || publisher.peers.is_last_release(node) {
                return false;
            }

            let request = wire::encode_survey(&queries[..queries.len().min(CLAIMS_PER_MESSAGE)], publisher.clock.now());
            let response = publisher.peers.request(node, Lane::Ingest, Part::Market, request, SURVEY_TIMEOUT).await;
            let Some((ledgers, answered @ 1..)) = response.ok().and_then(wire::decode_survey_response) else {
                sleep(RETRY_PAUSE).await;
                continue;
            };

            for copy in ledgers {
                self.merge_into_own(copy);
            }
            queries = &queries[answered.min(queries.len())..];
            deadline = Instant::now() + SURVEY_TIMEOUT;
        }
        true
    }

    /// The claims come first, so that this node confirms no trade of the former owner after its answer.
    pub(super) fn answer_survey(&self, from: &NodeId, queries: &[SurveyQuery]) -> Bytes {
        self.apply_claims(from, &Vec::from_iter(queries.iter().map(|query| query.claim.clone())));

        let mut ledgers = Vec::new();
        let mut records = 0;
        let mut answered = 0;
        for query in queries {
            let copy = self.shard(&query.claim.symbol).lock().answer_survey(query);
            records += copy.as_ref().map_or(0, |copy| copy.run.records.len());
            ledgers.extend(copy);
            answered += 1;
            if records >= RECORDS_MAX {
                break;
            }
        }
        wire::encode_survey_response(&ledgers, answered)
    }

    /// Returns the copy if this node does not own its symbol.
    fn merge_into_own(&self, copy: LedgerCopy) -> Option<LedgerCopy> {
        let merged = self.shard(&copy.symbol).update(&self.0.publisher, |aggregator, now, _| {
            if aggregator.stamp_of(&copy.symbol).is_none() {
                return Some(copy);
            }
            aggregator.merge_trades(copy, RunOrigin::Node, now);
            None
        });
        merged.flatten()
    }

    pub(super) fn has_forks(&self) -> bool {
        self.0.shards.iter().any(|shard| shard.lock().has_forks())
    }

    /// Sends the histories that this node has given up to the owners of their symbols. Those that reach none stay for
    /// the next call.
    pub(super) async fn send_forks(&self) {
        let mut by_owner = BTreeMap::<NodeId, Vec<LedgerCopy>>::new();
        for fork in Vec::from_iter(self.0.shards.iter().flat_map(|shard| shard.lock().take_forks())) {
            let Some(fork) = self.merge_into_own(fork) else { continue };
            // Without an owner, the symbol has been removed, or its next owner asks for the copies.
            if let Some(owner) = self.owner_elsewhere(&fork.symbol) {
                by_owner.entry(owner).or_default().push(fork);
            }
        }

        for (owner, forks) in by_owner {
            for fork in self.send_forks_to(&owner, forks).await {
                let mut shard = self.shard(&fork.symbol).lock();
                if shard.last_claim(&fork.symbol).is_some() {
                    shard.keep_fork(fork);
                }
            }
        }
    }

    /// Returns those that the node has not taken.
    async fn send_forks_to(&self, owner: &NodeId, mut forks: Vec<LedgerCopy>) -> Vec<LedgerCopy> {
        let peers = &self.0.publisher.peers;
        // Such a node adds up the bars instead.
        if peers.is_last_release(owner) {
            return Vec::new();
        }

        let mut untaken = Vec::new();
        while !forks.is_empty() {
            let mut records = 0;
            let has_room = |fork: &&LedgerCopy| {
                let has_room = records < RECORDS_MAX;
                records += fork.run.records.len() + 1;
                has_room
            };
            let count = forks.iter().take_while(has_room).count();

            let request = wire::encode_forks(&forks[..count]);
            let response = peers.request(owner, Lane::Bulk, Part::Market, request, self.0.config.owner_timeout).await;
            let Some(refused) = response.ok().and_then(wire::decode_forks_response) else { break };
            untaken.extend(forks.drain(..count).zip(0..).filter(|(_, at)| refused.contains(at)).map(|(fork, _)| fork));
        }
        untaken.append(&mut forks);
        untaken
    }

    /// Returns the positions of those whose symbols this node does not own.
    pub(super) fn accept_forks(&self, from: &NodeId, forks: Vec<LedgerCopy>) -> Vec<u32> {
        let mut refused = Vec::new();
        for (fork, position) in forks.into_iter().zip(0..) {
            // If the other history prevails, the bars continue from those that follow it.
            self.0.peer_state.derived_transfer.expect(&fork.symbol, from);
            if let Some(fork) = self.merge_into_own(fork) {
                self.send_known_claims(from, std::iter::once(&fork.symbol));
                refused.push(position);
            }
        }
        refused
    }
}
