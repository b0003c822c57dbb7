//! Claims, replicas and handovers between the markets of the cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tickwire_faults::{Mutation, mutated};
use tickwire_pubsub::{
    Epoch, Lane, MemberState, NodeId, Part, RequestError, Role, SendError, Stamp, Topic, View,
    metrics::skipped_message, wire::WireError,
};
use tickwire_quotes::{BatchParts, add_delay, insert_notices};
use tokio::sync::Notify;

use super::{Market, derived::DerivedTransfer, listing::MovedSymbols};
use crate::{
    Batch, IngestReport, JoinSnapshot, OwnerMutation, Rejection, State, Status, Symbol,
    aggregator::Aggregator,
    books::wire::encode_answers,
    halt::status_json,
    metrics,
    ownership::{
        ClaimMessage, ClaimOutcome, Entrance, ForwardOrder, HandoverState, Origin, Owner, Refusals, SymbolReplica,
        packed_wire,
        wire::{Message, decode_message, encode_claims, encode_replicas},
    },
    publication::Publications,
    shard::{Outcome, Pending},
    trades::wire::encode_pages,
    wire,
    wire::Request,
};

/// The most claims or replicas in one message, about 60 KiB.
pub(super) const CLAIMS_PER_MESSAGE: usize = 1_000;

/// The state that the market keeps about other nodes.
#[derive(Debug)]
pub(super) struct PeerState {
    /// Linked peers that have not sent all their claims yet, with the replicas that arrived before the claims.
    pub(super) awaiting_claims: Mutex<BTreeMap<NodeId, BTreeMap<Symbol, SymbolReplica>>>,
    claims_received: Notify,
    /// Symbols for which the clients of this node may have missed updates.
    pub(super) suspected_gaps: Mutex<BTreeMap<Symbol, SuspectedGap>>,
    /// Wakes the task that checks these gaps.
    pub(super) gap_suspected: Notify,
    /// Symbols that were marked stale when the link to their owner broke.
    pub(super) marked_stale: Mutex<BTreeSet<Symbol>>,
    /// Symbols whose owner did not answer the last request.
    pub(super) unanswered: Mutex<BTreeSet<Symbol>>,
    /// Symbols of which this node has refused quotes.
    refusals: Mutex<Refusals>,
    /// Symbols that clients joined here before any node owned them. These clients were told that the value is stale.
    joined_without_owner: Mutex<BTreeSet<Symbol>>,
    /// Symbols that were handed over recently.
    pub(super) moved_symbols: MovedSymbols,
    /// Symbols that were handed over and whose derived state is not sent yet.
    pub(super) derived_transfer: DerivedTransfer,
    /// The nodes of the last view, with what decides about owners and replicas.
    nodes: Mutex<Vec<(NodeId, MemberState, Arc<str>)>>,
    /// The names of the other nodes in this node's folder, if it has one.
    pub(super) former_peers: OnceLock<Vec<String>>,
    /// Wakes the task that hands over symbols.
    pub(super) handover_due: Notify,
    /// Whether this node was paused and asks its peers for their claims. Others may have taken over its symbols, so it must not stamp until
    /// then.
    resyncing: AtomicBool,
    /// The number of pauses. The task that waits for these claims watches it.
    pub(super) pauses: tokio::sync::watch::Sender<u64>,
}

/// The result of one round of handovers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HandoverRound {
    /// There was nothing to hand over.
    Nothing,
    /// All symbols of this round were accepted.
    Complete,
    /// Some symbols were refused or got no answer.
    Incomplete,
}

/// A claim says that the owner has newer updates than the clients of this node have seen.
#[derive(Debug, Clone, Copy)]
pub(super) struct SuspectedGap {
    /// The newest stamp of the owner.
    pub(super) claimed: Stamp,
    pub(super) since: Instant,
    /// Whether the clients were told that the value is stale. The owner does not know this and would not correct it.
    pub(super) marked_stale: bool,
}

impl PeerState {
    pub(super) fn new() -> Self {
        Self {
            awaiting_claims: Mutex::default(),
            claims_received: Notify::new(),
            suspected_gaps: Mutex::default(),
            gap_suspected: Notify::new(),
            marked_stale: Mutex::default(),
            unanswered: Mutex::default(),
            refusals: Mutex::default(),
            joined_without_owner: Mutex::default(),
            moved_symbols: MovedSymbols::default(),
            derived_transfer: DerivedTransfer::default(),
            nodes: Mutex::default(),
            former_peers: OnceLock::new(),
            handover_due: Notify::new(),
            resyncing: AtomicBool::new(false),
            pauses: tokio::sync::watch::Sender::new(0),
        }
    }

    /// Whether this node must not stamp at the moment.
    pub(super) fn is_resyncing(&self) -> bool {
        self.resyncing.load(Ordering::Acquire)
    }

    pub(super) fn set_resyncing(&self, resyncing: bool) {
        self.resyncing.store(resyncing, Ordering::Release);
    }
}

/// Replaces the waiting replica of a symbol.
fn keep_early(early: &mut BTreeMap<Symbol, SymbolReplica>, mut replica: SymbolReplica) {
    if let Some(earlier) = early.remove(&replica.symbol) {
        replica.keep_trades_of(earlier);
    }
    early.insert(replica.symbol.clone(), replica);
}

impl Market {
    /// Handles a new link to a peer: sends it all claims of this node.
    pub fn linked(&self, peer: &NodeId) {
        self.0.peer_state.awaiting_claims.lock().entry(peer.clone()).or_default();
        let mut claims = Vec::new();
        for shard in &self.0.shards {
            let mut shard = shard.lock();
            claims.extend(shard.claims());
            shard.mark_replicas_due_for(peer);
        }
        self.send_claims(peer, &claims);
        self.0.publisher.send_claims(peer, encode_claims(&[], true, self.0.publisher.clock.now()));
        if self.state_of(peer) == Some(MemberState::Ready) {
            self.confirm_ready(peer, &self.0.members.view(), Vec::new());
        }
        self.send_recent_removals(peer);
    }

    /// Sends claims to a peer, in as many messages as they need.
    pub(super) fn send_claims(&self, peer: &NodeId, claims: &[ClaimMessage]) {
        let publisher = &self.0.publisher;
        for some in claims.chunks(CLAIMS_PER_MESSAGE) {
            publisher.send_claims(peer, encode_claims(some, false, publisher.clock.now()));
        }
    }

    /// The state of a node in the last view that was handled.
    fn state_of(&self, node: &NodeId) -> Option<MemberState> {
        self.0.peer_state.nodes.lock().iter().find(|(known, ..)| known == node).map(|(_, state, _)| *state)
    }

    /// Whether the last view that was handled has the present members and their states.
    pub(super) fn has_applied_view(&self) -> bool {
        let view = self.0.members.view();
        let present = view.members().iter().map(|member| (&member.node, member.state));
        present.eq(self.0.peer_state.nodes.lock().iter().map(|(node, state, _)| (node, *state)))
    }

    /// Handles a broken link to a peer. The values of its symbols are marked stale until a claim or an update arrives.
    pub fn unlinked(&self, peer: &NodeId) {
        self.claims_complete(peer);
        self.0.peer_state.refusals.lock().remove_peer(peer);
        self.0.attraction.remove_peer(peer);
        let (now, pubsub) = (self.0.publisher.clock.now(), &self.0.publisher.pubsub);
        let owners = BTreeSet::from([peer.clone()]);
        for shard in &self.0.shards {
            let symbols = shard.lock().owned_by(&owners);
            for symbol in symbols {
                let topic = symbol.ticker_topic();
                let Some(at) = pubsub.position(&topic) else { continue };
                // The lock ensures that a new claim is applied either before the check or after the symbol was marked. In the second case
                // the claim ends the staleness.
                let shard = shard.lock();
                if !shard.is_owned_by(&symbol, &owners) {
                    continue;
                }
                let status = Status { state: State::Stale, since_us: now.unix_us };
                let status = status_json(status, None, self.shown_halt(&topic).as_deref());
                let message = self.0.publisher.message(topic, Role::Status, status, at, now);
                pubsub.dispatch(&[message]);
                self.0.peer_state.marked_stale.lock().insert(symbol);
            }
        }
        // The end of the node may have been noticed before the end of its link.
        self.find_new_owners_of_stale();
    }

    /// For symbols that were marked stale and whose owner is gone, nobody may send a claim. So this node asks the next owner.
    fn find_new_owners_of_stale(&self) {
        let marked_stale: Vec<_> = self.0.peer_state.marked_stale.lock().iter().cloned().collect();
        for symbol in &marked_stale {
            let (is_own, is_claimed) = {
                let shard = self.shard(symbol).lock();
                (shard.stamp_of(symbol).is_some(), shard.is_claimed(symbol))
            };
            // For symbols that this node has taken over, clients get a new snapshot anyway. If another node continues an earlier epoch, because it
            // did not know the last owner, it sends no claim.
            if is_own || !is_claimed {
                self.0.peer_state.marked_stale.lock().remove(symbol);
            }
            if !is_own && !is_claimed {
                self.mark_stale(symbol);
            }
        }
    }

    /// Records that clients of this node were told that a value is stale because its owner did not answer. As soon as the owner answers,
    /// the clients get the real status.
    pub(super) fn mark_stale(&self, symbol: &Symbol) {
        let since = self.0.publisher.clock.now().instant;
        let gap = SuspectedGap { claimed: Stamp::default(), since, marked_stale: true };
        self.0.peer_state.suspected_gaps.lock().insert(symbol.clone(), gap);
        self.0.peer_state.gap_suspected.notify_one();
        self.0.peer_state.unanswered.lock().insert(symbol.clone());
    }

    /// Records that clients of this node were told that a value is stale because no node owned the symbol. The first claim corrects this.
    pub(super) fn joined_without_owner(&self, symbol: &Symbol) {
        if !mutated(Mutation::JoinedWithoutOwnerForgotten) {
            self.0.peer_state.joined_without_owner.lock().insert(symbol.clone());
        }
    }

    /// Forgets such symbols when their last client has left.
    pub(super) fn sweep_joined_without_owner(&self) {
        let pubsub = &self.0.publisher.pubsub;
        self.0.peer_state.joined_without_owner.lock().retain(|symbol| pubsub.is_wanted_here(&symbol.ticker_topic()));
    }

    /// The number of symbols with subscribers on this node whose owner does not answer.
    pub(super) fn unreachable(&self) -> usize {
        let peer_state = &self.0.peer_state;
        let mut symbols = peer_state.marked_stale.lock().clone();
        symbols.extend(peer_state.unanswered.lock().iter().cloned());
        symbols.iter().filter(|symbol| self.0.publisher.pubsub.is_wanted_here(&symbol.ticker_topic())).count()
    }

    /// Handles one-way messages from the market of a peer, in order. A message that cannot be decoded is counted and skipped.
    ///
    /// # Errors
    /// Never.
    #[inline(never)] // `make guard` finds it by its name.
    pub fn receive(&self, from: &NodeId, batch: &[Bytes]) -> Result<(), WireError> {
        for bytes in batch {
            let decoded = decode_message(bytes, self.0.publisher.clock.now());
            let Ok(message) = decoded.inspect_err(|error| skipped_message(from, Part::Market, error)) else { continue };
            match message {
                Message::Claims { claims, complete } => {
                    self.apply_claims(from, &claims);
                    if complete {
                        self.claims_complete(from);
                        // The peer did not claim these symbols, so another node owns them. The link to that node may never have been
                        // broken.
                        let marked_stale = std::mem::take(&mut *self.0.peer_state.marked_stale.lock());
                        marked_stale
                            .iter()
                            .filter(|_| !mutated(Mutation::DimmedForGood))
                            .for_each(|symbol| self.mark_stale(symbol));
                    }
                }
                Message::ReadySeen => self.0.ready_wait.seen_by(from),
                Message::Replicas(replicas) => {
                    // Lanes can overtake each other. A previous owner must apply the claims first. Otherwise it would open a higher epoch
                    // than the new owner's.
                    if let Some(early) = self.0.peer_state.awaiting_claims.lock().get_mut(from) {
                        replicas.into_iter().for_each(|replica| keep_early(early, replica));
                    } else {
                        self.preload_replicas(&replicas);
                        self.merge_replicas(replicas);
                    }
                }
                Message::Forgotten(forgotten) => {
                    self.apply_forgotten(&forgotten);
                }
                Message::Moving { symbols, to } => self.tell_next_owner(&to, symbols.iter()),
                Message::Unknown => {}
            }
        }
        Ok(())
    }

    /// Called when a peer has sent all its claims, or its link is broken.
    fn claims_complete(&self, peer: &NodeId) {
        let early = self.0.peer_state.awaiting_claims.lock().remove(peer);
        self.merge_replicas(early.into_iter().flat_map(BTreeMap::into_values));
        self.0.peer_state.claims_received.notify_waiters();
    }

    fn preload_replicas(&self, replicas: &[SymbolReplica]) {
        for shard in &self.0.shards {
            let symbols = replicas.iter().map(|replica| &replica.symbol);
            shard.lock().preload_replicas(symbols.filter(|symbol| std::ptr::eq(self.shard(symbol), shard)));
        }
    }

    fn merge_replicas(&self, replicas: impl IntoIterator<Item = SymbolReplica>) {
        let mut for_owners = BTreeMap::<NodeId, Vec<SymbolReplica>>::new();
        let arrived = self.0.publisher.clock.now();
        for replica in replicas {
            let shard = self.shard(&replica.symbol);
            let Some(replica) = shard.lock().keep_if_current(replica, arrived) else { continue };
            if self.0.removals.covers(&replica) {
                continue;
            }
            let merge = |aggregator: &mut Aggregator, now, out: &mut Publications<'_>| {
                aggregator.merge_replica(replica, now, out)
            };
            if let Some((owner, replica)) = shard.update(&self.0.publisher, merge).flatten() {
                for_owners.entry(owner).or_default().push(replica);
            }
        }
        self.send_replicas(for_owners);
    }

    pub(super) fn apply_claims(&self, from: &NodeId, claims: &[ClaimMessage]) {
        let mut higher = Vec::new();
        let mut newer = BTreeMap::<NodeId, Vec<SymbolReplica>>::new();
        {
            // This lock keeps the order: quotes that were already sent to the old owner come before those for the new one.
            let mut buffer = self.forward_buffer();
            for message in claims {
                let apply = |aggregator: &mut Aggregator, now, out: &mut Publications<'_>| {
                    let effect = aggregator.apply_claim(message, now, out);
                    if let Some(newest) = &effect.gave_up {
                        metrics::yielded();
                        // This happens under the shard's lock, because the symbol may come back at once.
                        self.pass_stream(newest);
                    }
                    if aggregator.has_other_owner(message) {
                        self.end_earlier_epochs(&message.symbol, message.claim.epoch);
                    }
                    effect
                };
                let Some(effect) = self.reroute(&mut buffer, &message.symbol, apply) else { continue };
                if let ClaimOutcome::Outranked(known) = effect.outcome {
                    higher.push(known);
                    continue;
                }
                higher.extend(self.claim_unknown_to(from, message));
                let owner = &message.claim.owner;
                let previous = effect.previous_owner.as_ref();
                if effect.gave_up.is_some() {
                    self.transfer_derived(std::iter::once(message.symbol.clone()));
                }
                if previous != Some(owner) {
                    self.0.publisher.pubsub.publisher_changed(&message.symbol.ticker_topic());
                }
                self.check_for_gap(message);
                let shown = self.report_for(message, self.0.publisher.clock.now());
                newer.entry(owner.clone()).or_default().extend(effect.newer.into_iter().chain(shown));
            }
        }
        let now = self.0.publisher.clock.now();
        if !higher.is_empty() {
            self.0.publisher.send_claims(from, encode_claims(&higher, false, now));
        }
        self.send_reports(newer);
    }

    /// A peer takes this node for the owner of a symbol. Returns a later claim that nobody else would send to it: one in its own name, which a lost
    /// handover has left here, or a dead node's claim. Until the peer learns of it, the two nodes take each other for the owner.
    fn claim_unknown_to(&self, peer: &NodeId, message: &ClaimMessage) -> Option<ClaimMessage> {
        if message.claim.owner != *self.0.members.local() {
            return None;
        }
        let shard = self.shard(&message.symbol).lock();
        let last = shard.last_claim(&message.symbol).filter(|_| shard.stamp_of(&message.symbol).is_none())?;
        let is_unknown = match self.0.members.view().is_alive(&last.claim.owner) {
            true => last.claim.owner == *peer && last.claim.epoch > message.claim.epoch,
            false => last.claim.order(&message.claim).is_gt() && !mutated(OwnerMutation::ClaimOfDeadOwnerUntold),
        };
        is_unknown.then_some(last)
    }

    /// Compares a claim with the updates that the clients of this node have seen. If they miss updates, these are requested later.
    fn check_for_gap(&self, message: &ClaimMessage) {
        let (topic, pubsub) = (message.symbol.ticker_topic(), &self.0.publisher.pubsub);
        let marked_stale = self.0.peer_state.marked_stale.lock().remove(&message.symbol);
        self.0.peer_state.unanswered.lock().remove(&message.symbol);
        if !pubsub.is_wanted_here(&topic) {
            return;
        }
        let (now, stamp) = (self.0.publisher.clock.now(), Stamp { epoch: message.claim.epoch, seq: message.seq });
        let at = pubsub.position(&topic);
        let marked_stale = marked_stale | self.0.peer_state.joined_without_owner.lock().remove(&message.symbol);
        if marked_stale || (at < Some(stamp) && !mutated(Mutation::NoDoubt)) {
            let mut suspected_gaps = self.0.peer_state.suspected_gaps.lock();
            let marked_stale = marked_stale || suspected_gaps.get(&message.symbol).is_some_and(|gap| gap.marked_stale);
            suspected_gaps
                .insert(message.symbol.clone(), SuspectedGap { claimed: stamp, since: now.instant, marked_stale });
            self.0.peer_state.gap_suspected.notify_one();
        }
    }

    /// Repeats the claims to symbols whose newest update went through other nodes. If one of these nodes has lost it, the followers notice the gap,
    /// even if no further update comes.
    pub(super) fn confirm_relayed(&self) {
        // Every node knows the claims to all symbols, so all followers get the same messages.
        let (mut claims, mut all_followers) = (Vec::new(), BTreeSet::new());
        for (topic, followers) in self.0.publisher.pubsub.take_unconfirmed() {
            let symbol = Symbol::from_ticker_topic(&topic);
            let claim = symbol.and_then(|symbol| self.shard(&symbol).lock().own_claim(&symbol));
            if let Some(claim) = claim.filter(|_| !mutated(Mutation::RelayedUnconfirmed)) {
                claims.push(claim);
                all_followers.extend(followers);
            }
        }
        let now = self.0.publisher.clock.now();
        for some in claims.chunks(CLAIMS_PER_MESSAGE) {
            let message = encode_claims(some, false, now);
            all_followers.iter().for_each(|follower| self.0.publisher.send_claims(follower, message.clone()));
        }
    }

    /// Tells nodes that began to follow a symbol without requesting its snapshot what they may have missed just before: the number of the newest update,
    /// and whether the value is live.
    pub(super) fn confirm_followers(&self) {
        let publisher = &self.0.publisher;
        for (follower, topics) in publisher.pubsub.take_new_followers() {
            let mut claims = Vec::new();
            for topic in topics.into_iter().filter(|_| !mutated(Mutation::NewFollowerUnconfirmed)) {
                let Some(symbol) = Symbol::from_ticker_topic(&topic) else { continue };
                // The lock keeps the order of this status and a later one.
                let shard = self.shard(&symbol).lock();
                let (Some(claim), Some(stamp)) = (shard.own_claim(&symbol), shard.stamp_of(&symbol)) else { continue };
                claims.push(claim);
                if shard.is_withheld(&symbol) {
                    continue;
                }
                let now = publisher.clock.now();
                let status = shard.snapshot(&symbol, None, now).status_json();
                let message = publisher.message(topic, Role::Status, status, stamp, now);
                publisher.pubsub.send_to(&follower, &message);
            }
            self.send_claims(&follower, &claims);
        }
    }

    /// Whether a topic has an owner.
    pub(super) fn has_owner(topic: &Topic) -> bool {
        Symbol::from_ticker_topic(topic).is_some()
    }

    /// The other nodes that publish a symbol, now or after the loss of its owner.
    pub(super) fn publishers_of(&self, topic: &Topic) -> Vec<NodeId> {
        let Some(symbol) = Symbol::from_ticker_topic(topic) else { return Vec::new() };
        let view = self.0.members.view();
        let owner = match self.shard(&symbol).lock().owner(&symbol) {
            Owner::This => view.local().clone(),
            Owner::Other(owner) => owner,
            Owner::Nobody => return Vec::new(),
        };
        let replica_nodes = view.replica_nodes(symbol.as_str(), &owner).cloned();
        let publishers = std::iter::once(owner.clone()).chain(replica_nodes);
        publishers.filter(|node| node != view.local()).collect()
    }

    pub(super) fn send_replicas(&self, replicas: BTreeMap<NodeId, Vec<SymbolReplica>>) {
        let now = self.0.publisher.clock.now();
        for (node, replicas) in replicas {
            let size = |replica: &SymbolReplica| 1 + replica.trades.as_ref().map_or(0, |run| run.records.len());
            let mut rest = &replicas[..];
            while !rest.is_empty() {
                let mut filled = 0;
                let has_room = |replica: &&SymbolReplica| {
                    let has_room = filled < CLAIMS_PER_MESSAGE;
                    filled += size(replica);
                    has_room
                };
                let (some, later) = rest.split_at(rest.iter().take_while(has_room).count());
                rest = later;
                let message = packed_wire::encode(some, now).unwrap_or_else(|| encode_replicas(some.iter(), now));
                if self.0.publisher.send(&node, Lane::Bulk, message) == Err(SendError::Full) {
                    // This node's own symbols are sent again with the next replicas.
                    some.iter()
                        .for_each(|replica| self.shard(&replica.symbol).lock().mark_replica_due(&replica.symbol));
                }
            }
        }
    }

    /// Handles a new view of the cluster: takes over symbols that lost their owner, and starts to hand over symbols that another node
    /// should own.
    pub fn view_changed(&self, view: &Arc<View>) {
        if self.0.peer_state.nodes.lock().iter().any(|(node, ..)| !view.is_alive(node)) {
            let now = self.0.publisher.clock.now();
            let publisher = &self.0.publisher;
            publisher.bars_and_taps().for_each(|tap| publisher.isolate(|| tap.node_lost(now.unix_us)));
        }
        // Quotes must not be sent to the new owners before those in flight to the old ones are answered.
        let mut buffer = self.forward_buffer();
        let mut lost = BTreeMap::<NodeId, Vec<SymbolReplica>>::new();
        for shard in &self.0.shards {
            let affected = self.affected_by(view, &buffer, shard);
            self.reroute_all(&mut buffer, shard, &affected, |aggregator, now, out| {
                // This covers all dead owners, not only the latest. The node that was told about an earlier death may be dead as well.
                let symbols = aggregator.without_owner(view);
                for replica in symbols.iter().filter_map(|symbol| self.shown_before(symbol, Epoch::LAST, now)) {
                    match view.preferred_owner(replica.symbol.as_str()) {
                        Some(owner) if owner != view.local() => lost.entry(owner.clone()).or_default().push(replica),
                        _ => aggregator.keep_replica(replica),
                    }
                }
                metrics::taken_over(aggregator.set_view(view, now, out));
                let offers = aggregator.offers(|node| self.has_new_folder(node));
                for (owner, replica) in offers.into_iter().filter(|_| !mutated(Mutation::SavedValuesKept)) {
                    lost.entry(owner).or_default().push(replica);
                }
            });
        }
        // A batch may have looked up its owners, but not sent its quotes yet.
        self.0.forwarding.count_owner_change();
        drop(buffer);
        self.send_replicas(lost);
        self.find_new_owners_of_stale();
        self.check_ready_wait();
        for peer in view.members().iter().filter(|member| member.linked && member.node != *view.local()) {
            if peer.state == MemberState::Ready && self.state_of(&peer.node) == Some(MemberState::Joining) {
                // A shard may have opened a symbol just now, and not have sent its claim yet.
                let claims = self.0.shards.iter().flat_map(|shard| shard.lock().claims()).collect();
                self.confirm_ready(&peer.node, view, claims);
            }
        }
        let nodes = view.members().iter().map(|member| (member.node.clone(), member.state, Arc::clone(&member.zone)));
        let nodes: Vec<_> = nodes.collect();
        if std::mem::replace(&mut *self.0.peer_state.nodes.lock(), nodes.clone()) != nodes {
            self.0.publisher.pubsub.publishers_changed();
        }
        self.0.peer_state.handover_due.notify_one();
    }

    /// Resolves when all linked peers have sent their claims. After that this node may own symbols.
    pub async fn settled(&self) {
        loop {
            let received = self.0.peer_state.claims_received.notified();
            if self.0.peer_state.awaiting_claims.lock().is_empty() {
                return;
            }
            received.await;
        }
    }

    /// Like [`settled`](Self::settled), but also waits for peers whose links break before their claims have arrived, until they are linked again or
    /// are gone. A node that becomes ready earlier would open symbols that these peers own.
    pub async fn owners_known(&self) {
        const POLL_INTERVAL: Duration = Duration::from_millis(50);
        let at_start = self.0.members.view();
        let was_linked = |node: &NodeId| at_start.member(node).is_some_and(|member| member.linked);
        loop {
            self.settled().await;
            if self.0.members.view().members().iter().all(|member| member.linked || !was_linked(&member.node)) {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Hands over all symbols of this node. Call it when the node's [`MemberState`] is `Draining`. Resolves when no symbol is left, or no
    /// other node can accept symbols.
    pub async fn hand_over(&self) {
        const POLL_INTERVAL: Duration = Duration::from_millis(50);
        let has_successor = || {
            let view = self.0.members.view();
            let takes = |member: &tickwire_pubsub::Member| {
                member.linked && member.state == MemberState::Ready && member.node != *view.local()
            };
            view.members().iter().any(takes)
        };
        loop {
            if self.symbols() == 0 {
                // Handovers that are in progress can fail, and their symbols come back.
                self.derived_sent().await;
            }
            if self.symbols() == 0 || !has_successor() {
                return self.flush_keepers().await;
            }
            self.0.peer_state.handover_due.notify_one();
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Handles a request of another node's market. The work is done when this returns, so that requests take effect in the order of the
    /// calls. The future only carries the response. A malformed request gets an empty response.
    pub fn handle_request(&self, from: &NodeId, request: Bytes) -> BoxFuture<'static, Bytes> {
        let answer = match wire::decode_request(request, self.0.publisher.clock.now()) {
            Ok(Request::Forward { batch, order, room, home }) => {
                let origin = Origin { entrance: Entrance::Peer(from.fingerprint()), home };
                let (report, pending) = self.ingest_forwarded(from, batch, order, room, origin);
                if !pending.is_empty() {
                    let report = self.when_settled(report, pending);
                    return Box::pin(async move { wire::encode_report(&report.await) });
                }
                wire::encode_report(&report)
            }
            Ok(Request::Snapshot { symbol, resumption }) => {
                if self.0.config.symbols.take(&symbol) {
                    match self.local_snapshot(&symbol, resumption.as_ref()) {
                        Ok(snapshot) => {
                            self.0.publisher.pubsub.confirmed(from, &symbol.ticker_topic());
                            wire::encode_snapshot(Some(snapshot))
                        }
                        Err(_) => {
                            if !self.shard(&symbol).lock().is_withheld(&symbol) {
                                self.send_known_claims(from, std::iter::once(&symbol));
                            }
                            wire::encode_not_owner()
                        }
                    }
                } else {
                    wire::encode_snapshot(None)
                }
            }
            Ok(Request::Handover(symbols)) => wire::encode_handover_response(self.accept_handovers(from, symbols)),
            Ok(Request::Derived(symbols)) => {
                self.accept_derived(from, symbols);
                wire::encode_derived_response()
            }
            Ok(Request::Trades(queries)) => encode_pages(&self.read_own_trades(queries)),
            Ok(Request::Books(queries)) => encode_answers(self.read_own_books(&queries)),
            Ok(Request::Append(appends)) => wire::encode_append_response(&self.keep_appends(from, appends)),
            Ok(Request::Survey(queries)) => self.answer_survey(from, &queries),
            Ok(Request::Forks(forks)) => wire::encode_forks_response(self.accept_forks(from, forks)),
            Ok(Request::Flush) => return self.flush_for(from),
            Err(error) => {
                tracing::warn!(%from, %error, "malformed request from another node");
                Bytes::new()
            }
        };
        Box::pin(std::future::ready(answer))
    }

    /// Applies quotes that a peer forwarded. Quotes of symbols that this node does not own are refused, and the peer sends them to the
    /// right owner.
    fn ingest_forwarded(
        &self,
        from: &NodeId,
        batch: Batch,
        order: ForwardOrder,
        room: u32,
        origin: Origin,
    ) -> (IngestReport, Pending) {
        let BatchParts { mut quotes, rejected, notices, .. } = batch.into();
        insert_notices(&mut quotes, notices);
        add_delay(quotes.iter_mut().map(|it| &mut it.quote), self.0.publisher.peers.delay_from(from));
        let mut report = IngestReport { rejected, ..IngestReport::default() };
        if self.0.publisher.pubsub.admit().is_err() || self.0.peer_state.is_resyncing() {
            quotes.iter().for_each(|quote| report.reject(quote.index, Rejection::Busy));
            return (report, Pending::default());
        }
        let mut early: Vec<_> = {
            let refusals = self.0.peer_state.refusals.lock();
            quotes.extract_if(.., |quote| refusals.is_overtaking(from, order, quote.quote.symbol())).collect()
        };
        if !self.may_open() {
            let is_owned = |symbol: &Symbol| {
                let shard = self.shard(symbol).lock();
                shard.stamp_of(symbol).is_some() || shard.is_claimed(symbol)
            };
            early.extend(quotes.extract_if(.., |quote| !is_owned(quote.quote.symbol())));
        }
        early.iter().for_each(|quote| report.reject(quote.index, Rejection::NotOwner));
        let Outcome { report: own, remote, arrivals, pending, .. } = self.ingest_local(&quotes, origin);
        self.choose_moves(from, room, origin, &quotes, &arrivals);
        report.add(own);
        let misrouted = remote.into_values().flat_map(|to_owner| to_owner.positions);
        let misrouted: Vec<_> = misrouted.map(|position| &quotes[position as usize]).collect();
        misrouted.iter().for_each(|quote| report.reject(quote.index, Rejection::NotOwner));
        // The requests of one node are handled one after the other, so nothing has changed in between.
        self.0.peer_state.refusals.lock().refused(
            from,
            order,
            early.iter().chain(misrouted.iter().copied()).map(|quote| quote.quote.symbol()),
        );
        self.send_known_claims(from, misrouted.iter().map(|quote| quote.quote.symbol()));
        (report, pending)
    }

    /// Sends the known claims to a peer that takes this node for the owner of symbols. Without this, two nodes that take each other for the
    /// owner would exchange a quote forever.
    pub(super) fn send_known_claims<'a>(&self, peer: &NodeId, symbols: impl Iterator<Item = &'a Symbol>) {
        let claims: Vec<_> = symbols.filter_map(|symbol| self.shard(symbol).lock().last_claim(symbol)).collect();
        if !claims.is_empty() {
            self.0.publisher.send_claims(peer, encode_claims(&claims, false, self.0.publisher.clock.now()));
        }
    }

    /// Accepts symbols from their owner. Returns the positions of the refused ones.
    fn accept_handovers(&self, from: &NodeId, symbols: Vec<HandoverState>) -> Vec<u32> {
        let mut buffer = self.forward_buffer();
        let mut refused = Vec::new();
        for (state, position) in symbols.into_iter().zip(0..) {
            let symbol = state.newest.symbol.clone();
            let accept = |aggregator: &mut Aggregator, now, out: &mut Publications<'_>| {
                let epoch = state.newest.stamp.epoch;
                if let Some(shown) = self.shown_before(&symbol, epoch, now).filter(|_| self.is_before(&symbol, epoch)) {
                    aggregator.keep_replica(shown);
                }
                let is_taken = aggregator.accept_handover(state, now, out);
                if is_taken {
                    self.0.peer_state.derived_transfer.expect(&symbol, from);
                    self.complete_stream(aggregator, &symbol, now);
                    self.correct_stale_status(aggregator, &symbol, now);
                }
                is_taken
            };
            if self.reroute(&mut buffer, &symbol, accept) != Some(true) {
                refused.push(position);
            }
        }
        refused
    }

    /// The last updates and the last status of the previous owner may still be on their way. The clients of this node get them from here, before
    /// the first update that this node stamps.
    fn complete_stream(&self, aggregator: &Aggregator, symbol: &Symbol, now: crate::Moment) {
        let (topic, pubsub) = (symbol.ticker_topic(), &self.0.publisher.pubsub);
        let (Some(at), Some(stamp)) = (pubsub.position(&topic), aggregator.stamp_of(symbol)) else { return };
        if aggregator.is_withheld(symbol) {
            return;
        }
        let message = |role, payload, stamp| self.0.publisher.message(topic.clone(), role, payload, stamp, now);
        let snapshot = aggregator.snapshot(symbol, None, now);
        let mut missing = match aggregator.updates_after(symbol, at) {
            Some(updates) => updates.into_iter().map(|(stamp, update)| message(Role::Update, update, stamp)).collect(),
            None => vec![message(Role::Snapshot, snapshot.to_json(), stamp)],
        };
        if !mutated(OwnerMutation::StatusInFlightLost) {
            missing.push(message(Role::Status, snapshot.status_json(), stamp));
        }
        pubsub.fill(&topic, missing, true);
    }

    /// Tells the clients of this node that a symbol is live, if they were told that it is stale: because no node owned it when they joined, or because
    /// the link to its owner broke. The first ones have no value and no epoch yet.
    fn correct_stale_status(&self, aggregator: &Aggregator, symbol: &Symbol, now: crate::Moment) {
        let had_no_owner = self.0.peer_state.joined_without_owner.lock().remove(symbol);
        let was_stale = self.0.peer_state.marked_stale.lock().remove(symbol) || had_no_owner;
        // The snapshot that reveals a withheld epoch has the status.
        if !was_stale || aggregator.is_withheld(symbol) {
            return;
        }
        self.send_snapshot_and_status(symbol, &aggregator.snapshot(symbol, None, now), now);
    }

    /// Sends both to the clients of this node. Clients that already got updates of this epoch ignore its snapshot, and need the status.
    pub(super) fn send_snapshot_and_status(&self, symbol: &Symbol, snapshot: &JoinSnapshot, now: crate::Moment) {
        let (topic, at) = (symbol.ticker_topic(), snapshot.floor.unwrap_or_default());
        let contents = [(Role::Snapshot, snapshot.to_json()), (Role::Status, snapshot.status_json())];
        let message = |(role, payload)| self.0.publisher.message(topic.clone(), role, payload, at, now);
        self.0.publisher.pubsub.dispatch(&contents.map(message));
    }

    /// Hands over a limited number of the symbols that another node should own.
    pub(super) async fn hand_over_misplaced(&self) -> HandoverRound {
        let mut round = HandoverRound::Nothing;
        for shard in &self.0.shards {
            let sent = shard.update(&self.0.publisher, |aggregator, now, _| self.start_handovers(aggregator, now));
            for (answer, to, symbols) in sent.into_iter().flatten() {
                let refused = answer.await;
                let is_taken = refused.as_ref().is_some_and(Vec::is_empty);
                round = if is_taken && round != HandoverRound::Incomplete {
                    HandoverRound::Complete
                } else {
                    HandoverRound::Incomplete
                };
                let offered = symbols.iter().map(|state| state.newest.symbol.clone()).collect();
                self.finish_handover(&to, symbols, refused);
                self.handover_ended(offered);
            }
        }
        round
    }

    /// Sends the state of symbols while their shard is locked. Later quotes use the same lane, so they arrive after the state.
    fn start_handovers(
        &self,
        aggregator: &mut Aggregator,
        now: crate::Moment,
    ) -> Vec<(impl Future<Output = Option<Vec<u32>>> + use<>, NodeId, Vec<HandoverState>)> {
        let released = aggregator.release_misplaced(now).into_iter();
        let send = |(to, symbols): (NodeId, Vec<HandoverState>)| {
            self.0.peer_state.moved_symbols.note(&symbols, now);
            self.0.peer_state.derived_transfer.started(symbols.iter().map(|state| state.newest.symbol.clone()));
            for HandoverState { newest, .. } in &symbols {
                self.pass_stream(newest);
            }
            (self.request_handover(&to, &symbols, now), to, symbols)
        };
        released.map(send).collect()
    }

    fn request_handover(
        &self,
        to: &NodeId,
        symbols: &[HandoverState],
        now: crate::Moment,
    ) -> impl Future<Output = Option<Vec<u32>>> + use<> {
        let request = wire::encode_handover(symbols, now);
        let timeout = self.0.config.owner_timeout;
        let answer = self.0.publisher.peers.request(to, Lane::Ingest, Part::Market, request, timeout);
        let all = (0..).take(symbols.len()).collect();
        // The time limit of a request begins when it is awaited, and the handovers of a shard are awaited in turn.
        let deadline = tokio::time::Instant::now() + timeout;
        async move {
            let answer = match mutated(OwnerMutation::HandoverTimeoutsAddUp) {
                true => answer.await,
                false => tokio::time::timeout_at(deadline, answer).await.unwrap_or(Err(RequestError::Timeout)),
            };
            match answer {
                Ok(refused) => wire::decode_handover_response(refused).ok(),
                // The request was never sent.
                Err(RequestError::Full) => Some(all),
                Err(RequestError::Unreachable | RequestError::Timeout) => None,
            }
        }
    }

    /// Takes back the symbols that the next owner refused or may not have received.
    fn finish_handover(&self, to: &NodeId, symbols: Vec<HandoverState>, refused: Option<Vec<u32>>) {
        let is_refused = refused.is_some() || mutated(Mutation::SilenceIsRefusal);
        let refused: BTreeSet<u32> =
            refused.unwrap_or_else(|| (0..).take(symbols.len()).collect()).into_iter().collect();
        metrics::handed_over("taken", symbols.len().saturating_sub(refused.len()));
        metrics::handed_over(if is_refused { "refused" } else { "unknown" }, refused.len());
        let taken = symbols.iter().zip(0..).filter(|(_, position)| !refused.contains(position));
        self.commit_handed(taken.map(|(state, _)| state));
        if refused.is_empty() {
            return;
        }
        tracing::warn!(%to, symbols = refused.len(), is_refused, "handover failed, this node keeps the symbols");
        let mut buffer = self.forward_buffer();
        for (state, _) in symbols.into_iter().zip(0..).filter(|(_, position)| refused.contains(position)) {
            let symbol = state.newest.symbol.clone();
            if state.is_attracted {
                self.0.attraction.move_failed(to, self.0.publisher.clock.now().instant);
            }
            let cancel_handover = |aggregator: &mut Aggregator, now, out: &mut Publications<'_>| {
                aggregator.cancel_handover(state, is_refused, now, out);
            };
            self.reroute(&mut buffer, &symbol, cancel_handover);
        }
    }

    /// Requests the updates of a symbol that this node misses. Resolves to the stamps of this node before and after that.
    pub async fn refresh(&self, symbol: &Symbol) -> (Option<Stamp>, Option<Stamp>) {
        let position = || {
            let own = self.shard(symbol).lock().stamp_of(symbol);
            own.or_else(|| self.0.publisher.pubsub.position(&symbol.ticker_topic()))
        };
        let before = position();
        self.catch_up(symbol, false).await;
        (before, position())
    }
}
