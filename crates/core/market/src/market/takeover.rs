//! Collects the values that nodes have shown before a new epoch, so that no client sees an older one. docs/design/ownership.md has the rules.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use tickwire_faults::mutated;
use tickwire_pubsub::{Epoch, Lane, Member, MemberState, NodeId, Part, Stamp};

use super::{Market, cluster::CLAIMS_PER_MESSAGE};
use crate::{
    JoinSnapshot, Moment, RecoveryMutation, Symbol, TakeoverMutation, metrics,
    ownership::{
        ClaimMessage, Freshness, SymbolReplica,
        wire::{encode_claims, encode_replicas},
    },
    value::Value,
    wire,
};

/// How long a new owner waits for a node that does not answer. Joins wait in this time, and by default they give up after twice as long.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause before a node is asked again whose link was broken or full.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// How often a node looks whether its saved values still wait for other nodes.
const FORMATION_POLL: Duration = Duration::from_millis(50);

impl Market {
    /// Shows withheld epochs as soon as all other nodes have reported their values.
    pub(super) async fn run_takeovers(&self) {
        loop {
            let by_shard: Vec<_> = self.0.shards.iter().map(|shard| shard.lock().withheld_claims()).collect();
            let claims = by_shard.concat();
            if claims.is_empty() {
                if self.0.shards.iter().any(|shard| shard.lock().has_withheld()) {
                    tokio::time::sleep(FORMATION_POLL).await;
                } else {
                    self.0.publisher.announced.notified().await;
                }
                continue;
            }
            let is_complete = tokio::time::timeout(REPORT_TIMEOUT, self.ask_all(&claims)).await.is_ok();
            let symbols = self.reveal(&by_shard);
            if !is_complete && symbols > 0 {
                metrics::shown_unconfirmed(symbols);
                tracing::warn!(symbols, "a node did not answer a takeover in time; its clients may see an older value");
            }
        }
    }

    /// Resolves when no node keeps saved values from this one any more.
    ///
    /// A joining node keeps those of its own symbols. Once it is ready, this node opens none of them, and needs only
    /// the answers for those that quotes have opened here in the meantime.
    pub async fn joins_ended(&self) {
        if mutated(RecoveryMutation::JoiningNodeNotAwaited) {
            return;
        }

        let is_joining = |member: &Member| member.state == MemberState::Joining;
        while self.0.members.view().members().iter().any(is_joining) || !self.has_applied_view() {
            tokio::time::sleep(RETRY_PAUSE).await;
        }

        let view = self.0.members.view();
        let mut claims: Vec<_> = self.0.shards.iter().flat_map(|shard| shard.lock().claims()).collect();
        claims.retain(|claim| view.preferred_owner(claim.symbol.as_str()) != Some(view.local()));
        if !claims.is_empty() {
            self.ask_all(&claims).await;
        }
    }

    /// Resolves when all other nodes have answered the claims, also those that have appeared in between.
    async fn ask_all(&self, claims: &[ClaimMessage]) {
        let mut asked = BTreeSet::from([self.0.members.local().clone()]);
        loop {
            let view = self.0.members.view();
            let nodes = view.members().iter().map(|member| &member.node);
            let answers: Vec<_> =
                nodes.filter(|node| asked.insert((*node).clone())).map(|node| self.ask(node, claims)).collect();
            if answers.is_empty() {
                return;
            }
            join_all(answers).await;
        }
    }

    /// Resolves when a node has answered the claims, or is gone.
    async fn ask(&self, node: &NodeId, claims: &[ClaimMessage]) {
        loop {
            let Some(is_linked) = self.0.members.view().member(node).map(|member| member.linked) else { return };
            if is_linked && self.ask_once(node, claims).await {
                return;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Sends the claims, and an empty request after them. A lane keeps its order, so the response follows the node's values. The claims
    /// are repeated, because the shards may not have sent them yet.
    async fn ask_once(&self, node: &NodeId, claims: &[ClaimMessage]) -> bool {
        let publisher = &self.0.publisher;
        let now = publisher.clock.now();
        let send = |some| publisher.send(node, Lane::Control, encode_claims(some, false, now)).is_ok();
        if !claims.chunks(CLAIMS_PER_MESSAGE).all(send) {
            return false;
        }
        let request = wire::encode_derived(Vec::new());
        let response = publisher.peers.request(node, Lane::Control, Part::Market, request, REPORT_TIMEOUT).await;
        response.is_ok_and(wire::is_derived_response)
    }

    /// Shows the epochs of the claims of each shard. Returns how many were still withheld.
    fn reveal(&self, by_shard: &[Vec<ClaimMessage>]) -> usize {
        let mut revealed = 0;
        for (shard, claims) in self.0.shards.iter().zip(by_shard).filter(|(_, claims)| !claims.is_empty()) {
            shard.update(&self.0.publisher, |aggregator, now, out| {
                for ClaimMessage { symbol, claim, .. } in claims {
                    // The last updates of the former owner may have arrived here during the takeover.
                    let shown = self.shown_before(symbol, claim.epoch, now).filter(|_| aggregator.is_withheld(symbol));
                    if let Some(shown) = shown {
                        aggregator.merge_replica(shown, now, out);
                    }
                    revealed += usize::from(aggregator.reveal(symbol, claim.epoch, now, out));
                }
            });
        }
        // Handovers leave withheld symbols out.
        self.0.peer_state.handover_due.notify_one();
        revealed
    }

    /// The last value that the clients of this node have seen before an epoch.
    pub(super) fn shown_before(&self, symbol: &Symbol, epoch: Epoch, now: Moment) -> Option<SymbolReplica> {
        SymbolReplica::from_broadcast(
            symbol,
            &*self.0.publisher.pubsub.last_before(&symbol.ticker_topic(), epoch)?,
            now,
        )
    }

    /// Whether the clients of this node have seen nothing of an epoch yet.
    pub(super) fn is_before(&self, symbol: &Symbol, epoch: Epoch) -> bool {
        self.0.publisher.pubsub.position(&symbol.ticker_topic()).is_none_or(|at| at.epoch < epoch)
    }

    /// Delivers no further updates of epochs before a claimed one. They would be newer than the value that this node reports.
    pub(super) fn end_earlier_epochs(&self, symbol: &Symbol, claimed: Epoch) {
        let topic = symbol.ticker_topic();
        let pubsub = &self.0.publisher.pubsub;
        let has_earlier = pubsub.position(&topic).is_some_and(|at| at.epoch != Epoch::default() && at.epoch < claimed);
        if has_earlier && !mutated(TakeoverMutation::FormerOwnerFollowed) {
            // No node has this epoch. It is after all that the new owner knew, and the snapshot of the claimed one follows it.
            let between = Epoch { clock: claimed.clock, ..Epoch::default() };
            pubsub.pass_stream(&topic, Stamp { epoch: between, seq: 0 });
        }
    }

    /// The value with which this node answers a claim. For a new epoch the owner decides whether it is newer, because only the owner
    /// knows the stamp that it continues from.
    pub(super) fn report_for(&self, message: &ClaimMessage, now: Moment) -> Option<SymbolReplica> {
        let shown = self.shown_before(&message.symbol, message.claim.epoch, now)?;
        let is_newer = message.fresh.is_none_or(|fresh| shown.freshness().is_newer_than(&fresh));
        let is_due = is_newer || self.is_before(&message.symbol, message.claim.epoch);
        (is_due && !mutated(TakeoverMutation::ShownValueUnreported)).then_some(shown)
    }

    /// Sends the answers to claims. They use the lane of snapshots, so an owner has them before any later request.
    pub(super) fn send_reports(&self, reports: BTreeMap<NodeId, Vec<SymbolReplica>>) {
        let now = self.0.publisher.clock.now();
        for (owner, values) in reports {
            for some in values.chunks(CLAIMS_PER_MESSAGE) {
                self.0.publisher.send_claims(&owner, encode_replicas(some.iter(), now));
            }
        }
    }

    /// The value that clients of this node have seen in an earlier epoch than a snapshot's, if it is newer than the snapshot's value. The
    /// owner could not reach this node when it began the epoch.
    pub(super) fn shown_newer_than(&self, symbol: &Symbol, snapshot: &JoinSnapshot) -> Option<SymbolReplica> {
        let epoch = snapshot.floor?.epoch;
        if !self.is_before(symbol, epoch) || mutated(TakeoverMutation::OlderSnapshotAccepted) {
            return None;
        }
        let now = self.0.publisher.clock.now();
        let shown = self.shown_before(symbol, epoch, now)?;
        let Some((value, _)) = snapshot.quote.as_deref().and_then(Value::from_json) else { return Some(shown) };
        let theirs = Freshness::new(value.ts, now.before(snapshot.age.unwrap_or_default()));
        (shown.value != value && shown.freshness().is_newer_than(&theirs)).then_some(shown)
    }
}
