//! The owners and replicas of symbols that a shard does not own.

use std::{
    cmp::Ordering,
    sync::Arc,
    time::{Duration, Instant},
};

use hashbrown::HashSet;
use tickwire_faults::{Mutation, mutated};
use tickwire_pubsub::{DenseMap, Epoch, EpochClock, MemberState, NodeId, View, preload};

use super::{Claim, ClaimMessage, Forgotten, SymbolReplica};
use crate::{Moment, RecoveryMutation, Symbol, recency::RecencyMutation};

/// How long a node keeps its replicas after another node should have them. That node may end before the owner learns about it, and then the owner would
/// send no new replica.
const CLEANUP_DELAY: Duration = Duration::from_secs(30);

/// The node that should stamp a symbol that this shard does not own.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// The symbol has no owner, and this node should open it.
    This,
    /// Another node.
    Other(NodeId),
    /// No node is ready.
    Nobody,
}

/// The result of a claim.
#[derive(Debug)]
pub(crate) enum ClaimOutcome {
    /// The claim is now the highest one.
    Accepted,
    /// There is a higher claim. It must be sent to the node that sent the lower one.
    Outranked(ClaimMessage),
}

/// The claims of other nodes and replicas of their values.
#[derive(Debug)]
pub(crate) struct Directory {
    view: Arc<View>,
    epochs: Arc<EpochClock>,
    claims: DenseMap<Symbol, Claim>,
    replicas: DenseMap<Symbol, SymbolReplica>,
    /// Symbols whose replicas were loaded from the disk of this node. Their next owner may not have them.
    to_offer: HashSet<Symbol>,
    /// The replicas that other nodes kept at the last check, and the time of the next one.
    unneeded: HashSet<Symbol>,
    next_check: Option<Instant>,
}

impl Directory {
    pub(crate) fn new(view: Arc<View>, epochs: Arc<EpochClock>) -> Self {
        Self {
            view,
            epochs,
            claims: DenseMap::default(),
            replicas: DenseMap::default(),
            to_offer: HashSet::new(),
            unneeded: HashSet::new(),
            next_check: None,
        }
    }

    pub(crate) fn local(&self) -> &NodeId {
        self.view.local()
    }

    pub(crate) fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// The state of this node in the cluster.
    pub(crate) fn state(&self) -> Option<MemberState> {
        self.view.member(self.view.local()).map(|member| member.state)
    }

    /// Whether another node is alive.
    pub(crate) fn has_peers(&self) -> bool {
        self.view.members().len() > 1
    }

    /// Records the epoch of another owner. Epochs that are opened here afterwards are later.
    pub(crate) fn observe(&self, epoch: Epoch) {
        self.epochs.observe(epoch);
    }

    /// Replaces the view of the cluster. Returns whether the set of ready nodes changed, because this set decides who should own a symbol.
    pub(crate) fn set_view(&mut self, view: &Arc<View>, now: Instant) -> bool {
        self.check_replicas_later(now);
        let before = std::mem::replace(&mut self.view, Arc::clone(view));
        let ready = |view: &View| {
            let ready = view.members().iter().filter(|member| member.state == MemberState::Ready);
            ready.map(|member| member.node.clone()).collect::<Vec<_>>()
        };
        ready(&before) != ready(view)
    }

    /// Opens an epoch that is later than all known ones.
    pub(crate) fn open_epoch(&self, now: Moment) -> Epoch {
        self.epochs.open(now.unix_us.unsigned_abs())
    }

    /// The node that stamps a symbol that this shard does not own: the live node with the highest claim, or else the preferred one.
    pub(crate) fn owner_of(&self, symbol: &Symbol) -> Owner {
        if let Some(claim) = self.claim_of(symbol) {
            return Owner::Other(claim.owner.clone());
        }
        match self.view.preferred_owner(symbol.as_str()) {
            Some(owner) if owner == self.view.local() => Owner::This,
            Some(owner) => Owner::Other(owner.clone()),
            None => Owner::Nobody,
        }
    }

    pub(crate) fn preload_claims<'s>(&self, symbols: impl Iterator<Item = &'s Symbol> + Clone) {
        preload(&self.claims, symbols, |claim| (claim.epoch, claim.owner.incarnation));
    }

    pub(crate) fn preload_replicas<'s>(&self, symbols: impl Iterator<Item = &'s Symbol> + Clone) {
        self.preload_claims(symbols.clone());
        preload(&self.replicas, symbols, |kept| (kept.stamp, kept.value, kept.trades.is_some()));
    }

    /// The claim of another node that is alive.
    pub(crate) fn claim_of(&self, symbol: &Symbol) -> Option<&Claim> {
        self.claims.get(symbol).filter(|claim| claim.owner != *self.view.local() && self.view.is_alive(&claim.owner))
    }

    /// The symbols with the nodes that claimed them last, dead nodes included.
    pub(crate) fn claims(&self) -> impl Iterator<Item = (&Symbol, &NodeId)> {
        self.claims.iter().map(|(symbol, claim)| (symbol, &claim.owner))
    }

    /// Records a claim to a symbol that this shard does not own.
    pub(crate) fn apply_claim(&mut self, message: &ClaimMessage) -> ClaimOutcome {
        self.epochs.observe(message.claim.epoch);
        match self.last_claim(&message.symbol) {
            // This holds even if the higher claim's owner is gone. Clients may follow its epoch and would ignore the updates of a lower
            // one.
            Some(known)
                if known.claim.order(&message.claim) == Ordering::Greater && !mutated(Mutation::LastClaimHolds) =>
            {
                ClaimOutcome::Outranked(known)
            }
            _ => {
                self.set_claim(&message.symbol, message.claim.clone());
                ClaimOutcome::Accepted
            }
        }
    }

    /// The highest known claim, even if its owner is dead. The progress is left out, because only the owner knows it.
    pub(crate) fn last_claim(&self, symbol: &Symbol) -> Option<ClaimMessage> {
        let claim = self.claims.get(symbol)?.clone();
        Some(ClaimMessage { symbol: symbol.clone(), claim, seq: 0, fresh: None })
    }

    /// Whether a node is alive.
    pub(crate) fn is_alive(&self, node: &NodeId) -> bool {
        self.view.is_alive(node)
    }

    /// Sets the owner of a symbol.
    pub(crate) fn set_claim(&mut self, symbol: &Symbol, claim: Claim) {
        match self.claims.get_mut(symbol) {
            Some(known) => *known = claim,
            None => drop(self.claims.insert(symbol.clone(), claim)),
        }
    }

    /// Stores a replica unless a newer one is stored. Returns whether its value, its trading state or its named fields
    /// were stored.
    pub(crate) fn keep_replica(&mut self, mut replica: SymbolReplica) -> bool {
        let mut kept = self.replicas.get_mut(&replica.symbol);
        let has_later_halt = kept.as_mut().is_some_and(|kept| replica.share_trading(kept));
        let is_newer = |kept: &SymbolReplica| replica.replaces(kept) && !mutated(Mutation::FirstCopyStays);
        match kept {
            // The first replica of an owner can overtake its claim, which this node answers with the saved trades.
            Some(kept)
                if kept.has_final_trades()
                    && kept.value == replica.value
                    && !self.claims.contains_key(&kept.symbol)
                    && !replica.has_final_trades() =>
            {
                return kept.keep_summary_of(&mut replica) || has_later_halt;
            }
            Some(kept) if is_newer(kept) => {
                if !mutated(RecencyMutation::RecencyOfReplicaLost) {
                    replica.inherit_recency(kept);
                }
                replica.keep_summary_of(kept);
                *kept = replica;
            }
            Some(kept) => return kept.keep_summary_of(&mut replica) || has_later_halt,
            None => drop(self.replicas.insert(replica.symbol.clone(), replica)),
        }
        true
    }

    /// The owner of a symbol, if it has to get a value of an earlier epoch that this node received. The value was meant for the owner, and came after
    /// the symbol had moved. Also returns whether the owner needs it even if it is not the newest one.
    pub(crate) fn owner_for(&self, replica: &SymbolReplica) -> Option<(&NodeId, bool)> {
        let claim = self.claim_of(&replica.symbol).filter(|claim| claim.epoch != replica.stamp.epoch)?;
        let is_own = |node: &NodeId| node == self.view.local();
        let is_replica_node = self.view.replica_nodes(replica.symbol.as_str(), &claim.owner).any(is_own);
        let may_add_trades = self.may_add_trades(replica);
        (!is_replica_node || may_add_trades).then_some((&claim.owner, may_add_trades))
    }

    /// Whether the owner may lack the trades or the last price of a replica, however old its value is.
    fn may_add_trades(&self, replica: &SymbolReplica) -> bool {
        let has_only_quotes = self.replica_of(&replica.symbol).is_some_and(|kept| kept.value.last.is_none());
        replica.has_final_trades() || (has_only_quotes && replica.value.last.is_some())
    }

    /// The replica of a symbol was loaded from the disk of this node.
    pub(crate) fn offer_later(&mut self, symbol: &Symbol) {
        self.to_offer.insert(symbol.clone());
    }

    pub(crate) fn is_to_offer(&self, symbol: &Symbol) -> bool {
        self.to_offer.contains(symbol)
    }

    /// Replicas were added that other nodes may keep.
    pub(crate) fn check_replicas_later(&mut self, now: Instant) {
        self.next_check.get_or_insert(now + CLEANUP_DELAY);
    }

    /// The loaded replicas of symbols that no node has claimed yet, with the nodes that should own them.
    ///
    /// A joining node keeps those that it will own in a moment. Otherwise the first ready node of a restarted cluster
    /// would load all symbols with their bars, only to hand most of them back. A node that `is_new` waits for no
    /// other folder, and so gets them at once.
    pub(crate) fn offers(&mut self, is_new: impl Fn(&NodeId) -> bool) -> Vec<(NodeId, SymbolReplica)> {
        let Self { view, claims, replicas, to_offer, .. } = self;
        to_offer.retain(|symbol| {
            replicas.contains_key(symbol) && !claims.get(symbol).is_some_and(|claim| view.is_alive(&claim.owner))
        });
        let offer = |symbol: &Symbol| {
            let owner = view.preferred_owner(symbol.as_str()).filter(|owner| *owner != view.local())?;
            let is_kept = view.is_own_once_ready(symbol.as_str()) && !is_new(owner);
            if is_kept && !mutated(RecoveryMutation::OwnValuesOffered) {
                return None;
            }
            Some((owner.clone(), replicas.get(symbol)?.clone()))
        };
        let mut offers: Vec<_> = to_offer.iter().filter_map(offer).collect();
        // The order of a hash set is random, and simulations must be reproducible.
        offers.sort_unstable_by(|(_, left), (_, right)| left.symbol.cmp(&right.symbol));
        offers
    }

    /// Removes the claim to a symbol and its replica, unless they are newer. Returns whether there was such a replica.
    pub(crate) fn forget(&mut self, forgotten: &Forgotten) -> bool {
        let symbol = &forgotten.symbol;
        if self.claims.get(symbol).is_some_and(|claim| claim.epoch < forgotten.epoch) {
            self.claims.swap_remove(symbol);
        }
        let is_outdated =
            self.replicas.get(symbol).is_some_and(|replica| forgotten.covers(replica.stamp, replica.accepted));
        if is_outdated {
            self.replicas.swap_remove(symbol);
            self.to_offer.remove(symbol);
        }
        is_outdated
    }

    /// The replica of a symbol.
    pub(crate) fn replica_of(&self, symbol: &Symbol) -> Option<&SymbolReplica> {
        self.replicas.get(symbol)
    }

    /// Removes and returns a replica, to continue from it.
    pub(crate) fn take_replica(&mut self, symbol: &Symbol) -> Option<SymbolReplica> {
        self.replicas.swap_remove(symbol)
    }

    /// The symbols that lost their owner, have a replica here and should be taken over by this node, in the order of their names.
    pub(crate) fn orphans(&self) -> Vec<Symbol> {
        let mut orphans: Vec<_> =
            self.replicas.keys().filter(|symbol| self.owner_of(symbol) == Owner::This).cloned().collect();
        orphans.sort_unstable();
        orphans
    }

    /// Whether a symbol lost its owner and should be taken over by this node.
    pub(crate) fn is_orphan(&self, symbol: &Symbol) -> bool {
        self.owner_of(symbol) == Owner::This
    }

    /// Removes the replicas that other nodes have kept for some time.
    pub(crate) fn remove_unneeded_replicas(&mut self, now: Instant) {
        let is_early = mutated(Mutation::ReplicasRemovedEarly);
        if !is_early && self.next_check.take_if(|next| *next <= now).is_none() {
            return;
        }
        let Self { view, claims, replicas, .. } = self;
        let is_unneeded = |symbol: &&Symbol| {
            let alive = claims.get(*symbol).filter(|claim| view.is_alive(&claim.owner));
            alive.is_some_and(|claim| {
                !view.replica_nodes(symbol.as_str(), &claim.owner).any(|replica_node| replica_node == view.local())
            })
        };
        let unneeded: HashSet<_> = replicas.keys().filter(is_unneeded).cloned().collect();
        replicas.retain(|symbol, _| !unneeded.contains(symbol) || !(is_early || self.unneeded.contains(symbol)));
        self.unneeded = unneeded;
        self.unneeded.retain(|symbol| replicas.contains_key(symbol));
        if !self.unneeded.is_empty() {
            self.next_check = Some(now + CLEANUP_DELAY);
        }
    }

    /// The ready node that should own a symbol of this shard, if that is a different node and it is linked.
    pub(crate) fn better_owner(&self, symbol: &Symbol) -> Option<&NodeId> {
        let owner = self.view.preferred_owner(symbol.as_str()).filter(|owner| *owner != self.view.local())?;
        self.view.member(owner).filter(|member| member.linked).map(|member| &member.node)
    }

    /// Whether another node is ready and linked.
    pub(crate) fn accepts_symbols(&self, node: &NodeId) -> bool {
        self.view.member(node).is_some_and(|member| member.linked && member.state == MemberState::Ready)
    }

    /// The nodes that would take over a symbol of this shard: after the loss of this node, and after the loss of its zone.
    pub(crate) fn replica_nodes(&self, symbol: &Symbol) -> impl Iterator<Item = &NodeId> {
        self.view.replica_nodes(symbol.as_str(), self.view.local())
    }
}
