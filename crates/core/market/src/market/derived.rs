//! Sends derived state, such as bars, to the next owners of symbols. This runs in the background, so quotes never wait for it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tickwire_pubsub::{Lane, MemberState, NodeId, Part, RequestError};
use tickwire_timing::Backoff;
use tokio::{sync::Notify, time::Instant};

use super::Market;
use crate::{
    Symbol, UpdateTap,
    acquired::ReadAt,
    metrics,
    ownership::Owner,
    shard::Shard,
    wire::{DerivedState, encode_derived, is_derived_response},
};

/// A message of this size gets no further symbol. The bars of one symbol have at most about 60 KiB.
const MESSAGE_BYTES: usize = 64 << 10;

/// How long to wait for taps that are behind. After that, bars wait for the next round, and other states lack the latest updates.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout for one message.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The pauses before state is sent again that could not be sent yet.
const RETRY: Backoff = Backoff { first: Duration::from_millis(100), cap: Duration::from_secs(1) };

/// After this many messages without a confirmation, the state of a symbol stays here.
const UNCONFIRMED_MAX: u32 = 20;

/// How long a new owner expects the state of a symbol. The previous owner sends nothing if it has none.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Symbols whose derived state must be sent to their next owners, or is on its way to this node.
#[derive(Debug, Default)]
pub(super) struct DerivedTransfer {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The symbols in handovers that have no answer yet. Their state stays, because the next owner may refuse them.
    offered: BTreeSet<Symbol>,
    /// The symbols for the next round. All that a round cannot send returns here.
    due: BTreeMap<Symbol, Attempts>,
    is_sending: bool,
    /// The symbols that were handed to this node and whose state has not arrived yet.
    expected: BTreeMap<Symbol, Expected>,
}

#[derive(Debug)]
struct Expected {
    /// Other nodes can send an older state from their disks, which does not end the wait.
    previous_owner: NodeId,
    until: Instant,
}

/// What became of the earlier rounds of a symbol.
#[derive(Debug, Default, Clone, Copy)]
struct Attempts {
    /// The number of messages without a confirmation.
    unconfirmed: u32,
}

impl DerivedTransfer {
    /// Records the start of a handover.
    pub(super) fn started(&self, symbols: impl Iterator<Item = Symbol>) {
        self.state.lock().offered.extend(symbols);
    }

    /// Records that this node has accepted a symbol, whose state follows.
    pub(super) fn expect(&self, symbol: &Symbol, previous_owner: &NodeId) {
        let expected = Expected { previous_owner: previous_owner.clone(), until: Instant::now() + ARRIVAL_TIMEOUT };
        self.state.lock().expected.insert(symbol.clone(), expected);
    }

    pub(super) fn is_expected(&self, symbol: &Symbol) -> bool {
        self.state.lock().expected.get(symbol).is_some_and(|expected| Instant::now() < expected.until)
    }

    /// Forgets the symbols whose state never came.
    pub(super) fn sweep_expected(&self) {
        let now = Instant::now();
        self.state.lock().expected.retain(|_, expected| now < expected.until);
    }

    fn arrived(&self, symbols: &BTreeSet<Symbol>, from: &NodeId) {
        let mut state = self.state.lock();
        for symbol in symbols {
            if state.expected.get(symbol).is_some_and(|expected| expected.previous_owner == *from) {
                state.expected.remove(symbol);
            }
        }
    }

    /// The number of symbols whose state waits for the next round.
    pub(super) fn backlog(&self) -> usize {
        self.state.lock().due.len()
    }

    pub(super) fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.offered.is_empty() && !state.is_sending && state.due.is_empty()
    }

    /// A symbol that has moved again meanwhile keeps its new start.
    fn send_later(&self, symbols: impl IntoIterator<Item = (Symbol, Attempts)>) {
        let mut state = self.state.lock();
        for (symbol, attempts) in symbols {
            state.due.entry(symbol).or_insert(attempts);
        }
    }
}

impl Market {
    /// The taps whose state moves with a symbol, with the names of their states.
    fn stateful_taps(&self) -> impl Iterator<Item = (&'static str, &dyn UpdateTap)> {
        self.0.publisher.bars_and_taps().filter_map(|tap| Some((tap.state_name()?, tap)))
    }

    /// Schedules the transfer of derived state for symbols that have moved to other nodes.
    pub(super) fn transfer_derived(&self, symbols: impl Iterator<Item = Symbol>) {
        let transfer = &self.0.peer_state.derived_transfer;
        if self.stateful_taps().next().is_some() {
            transfer.state.lock().due.extend(symbols.map(|symbol| (symbol, Attempts::default())));
        }
        transfer.changed.notify_one();
    }

    /// Records the end of a handover. The state of the symbols that have moved follows them.
    pub(super) fn handover_ended(&self, symbols: Vec<Symbol>) {
        let transfer = &self.0.peer_state.derived_transfer;
        let mut state = transfer.state.lock();
        for symbol in &symbols {
            state.offered.remove(symbol);
        }
        if self.stateful_taps().next().is_some() {
            state.due.extend(symbols.into_iter().map(|symbol| (symbol, Attempts::default())));
            transfer.changed.notify_one();
        }
    }

    /// Merges derived state from another node. If a symbol has already moved on, its state is sent on to the next owner.
    pub(super) fn accept_derived(&self, from: &NodeId, states: Vec<DerivedState>) {
        let mut merged = BTreeSet::new();
        for DerivedState { symbol, tap, state } in states {
            let Some((_, known)) = self.stateful_taps().find(|(name, _)| *name == tap) else {
                tracing::debug!(%symbol, %tap, "ignored derived state: this node has no tap of this name");
                continue;
            };
            known.merge_state(&symbol, state);
            merged.insert(symbol);
        }
        merged.iter().for_each(|symbol| self.0.budget.acquired.note(symbol, ReadAt::Now));
        self.0.peer_state.derived_transfer.arrived(&merged, from);
        let moved_on: Vec<_> = merged.into_iter().filter(|symbol| self.owner_elsewhere(symbol).is_some()).collect();
        self.transfer_derived(moved_on.into_iter());
    }

    /// Sends derived state that this node has loaded from its disk to the owners of its symbols. Returns the symbols for which the caller should try again
    /// later: those without an owner. With `waits_for_handover`, also those that this node will own soon.
    #[must_use]
    pub fn send_loaded_state(&self, symbols: BTreeSet<Symbol>, waits_for_handover: bool) -> BTreeSet<Symbol> {
        let view = self.0.members.view();
        let is_ready = view.member(view.local()).is_some_and(|member| member.state == MemberState::Ready);
        if symbols.is_empty() || !(is_ready || self.0.members.is_lone()) {
            return symbols;
        }
        let (mut waiting, mut elsewhere) = (BTreeSet::new(), Vec::new());
        for symbol in symbols {
            let (owner, is_open) = {
                let shard = self.shard(&symbol).lock();
                (shard.owner(&symbol), shard.stamp_of(&symbol).is_some())
            };
            let is_expected = || waits_for_handover && view.preferred_owner(symbol.as_str()) == Some(view.local());
            match owner {
                Owner::Other(_) if !is_expected() => elsewhere.push(symbol),
                Owner::This if is_open => {}
                _ => drop(waiting.insert(symbol)),
            }
        }
        self.transfer_derived(elsewhere.into_iter());
        waiting
    }

    /// The symbols with a value that this node owns.
    #[must_use]
    pub fn owned_symbols(&self) -> Vec<Symbol> {
        let symbols = |shard: &Shard| shard.lock().quoted_after(None).cloned().collect::<Vec<_>>();
        self.0.shards.iter().flat_map(symbols).collect()
    }

    /// The other node that owns a symbol or should own it. `None`: this node owns it, or no node is ready.
    #[must_use]
    pub fn owner_elsewhere(&self, symbol: &Symbol) -> Option<NodeId> {
        if let Some(upstream) = self.upstream() {
            return Some(upstream.node().clone());
        }
        match self.shard(symbol).lock().owner(symbol) {
            Owner::Other(owner) => Some(owner),
            Owner::This | Owner::Nobody => None,
        }
    }

    /// Sends the derived state of moved symbols to their new owners.
    pub(super) async fn run_derived_transfer(&self) {
        let transfer = &self.0.peer_state.derived_transfer;
        let mut retries = 0_u32;
        loop {
            let pause = tokio::time::sleep(RETRY.steady_delay_at(retries, 1.0));
            let has_due = !transfer.state.lock().due.is_empty() || self.has_forks();
            tokio::select! {
                biased;
                () = transfer.changed.notified() => retries = 0,
                () = pause, if has_due => retries = retries.saturating_add(1),
            }
            let symbols = {
                let mut state = transfer.state.lock();
                state.is_sending = true;
                std::mem::take(&mut state.due)
            };
            self.send_forks().await;
            self.send_to_owners(symbols).await;
            transfer.state.lock().is_sending = false;
        }
    }

    async fn send_to_owners(&self, symbols: BTreeMap<Symbol, Attempts>) {
        // The last updates of these symbols can still wait in the queues of the taps.
        let names: Vec<_> = symbols.keys().cloned().collect();
        let caught_up = join_all(self.stateful_taps().map(|(_, tap)| tap.prepare_states(&names)));
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, caught_up).await;
        let mut by_owner = BTreeMap::<NodeId, Vec<_>>::new();
        for (symbol, attempts) in symbols {
            if let Some(owner) = self.owner_elsewhere(&symbol) {
                by_owner.entry(owner).or_default().push((symbol, attempts));
            }
        }
        for (owner, symbols) in by_owner {
            self.send_derived(&owner, symbols).await;
        }
    }

    /// Sends one message at a time, so that derived state never fills the queue of the link.
    async fn send_derived(&self, to: &NodeId, symbols: Vec<(Symbol, Attempts)>) {
        let transfer = &self.0.peer_state.derived_transfer;
        let peers = &self.0.publisher.peers;
        let mut symbols = symbols.into_iter();
        // A node that was paused can hear of a new owner from a third node, before its own link is back.
        while symbols.len() > 0 && peers.nodes().contains(to) {
            let mut states = Vec::new();
            let mut sent = Vec::new();
            let mut bytes = 0;
            while bytes < MESSAGE_BYTES
                && let Some((symbol, attempts)) = symbols.next()
            {
                let removed = self.remove_states(&symbol);
                bytes += removed.iter().map(|derived| derived.state.len()).sum::<usize>();
                sent.extend((!removed.is_empty()).then_some((symbol, attempts)));
                states.extend(removed);
            }
            if sent.is_empty() {
                continue;
            }
            let answer = peers.request(to, Lane::Bulk, Part::Market, encode_derived(states), REQUEST_TIMEOUT).await;
            let is_link_full = matches!(answer, Err(RequestError::Full));
            let is_taken = answer.is_ok_and(is_derived_response);
            metrics::derived_sent(is_taken, sent.len());
            for (_, tap) in self.stateful_taps() {
                sent.iter().for_each(|(symbol, _)| tap.state_sent(symbol, is_taken));
            }
            if !is_taken {
                transfer.send_later(if is_link_full { sent } else { count_unconfirmed(to, sent) });
                break;
            }
        }
        transfer.send_later(symbols);
    }

    /// The states of a symbol that can be sent now. The others wait for the next round.
    fn remove_states(&self, symbol: &Symbol) -> Vec<DerivedState> {
        let transfer = &self.0.peer_state.derived_transfer;
        // A handover begins under the shard's lock, so both facts belong to one moment.
        let shard = self.shard(symbol).lock();
        let has_moved =
            matches!(shard.owner(symbol), Owner::Other(_)) && !transfer.state.lock().offered.contains(symbol);
        drop(shard);
        let mut states = Vec::new();
        for (name, tap) in self.stateful_taps().filter(|_| has_moved) {
            if let Some(state) = tap.remove_state(symbol) {
                states.push(DerivedState { symbol: symbol.clone(), tap: name.into(), state });
            } else if tap.is_state_late(symbol) {
                transfer.send_later([(symbol.clone(), Attempts::default())]);
            }
        }
        states
    }

    /// Resolves when all handovers are finished and all derived state is sent, or when no peer is left. The drain has the deadline.
    pub(super) async fn derived_sent(&self) {
        const POLL_INTERVAL: Duration = Duration::from_millis(5);
        while (self.has_forks() || !self.0.peer_state.derived_transfer.is_idle())
            && !self.0.publisher.peers.nodes().is_empty()
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether this node can answer for the bars and statistics of a symbol: no other node owns it, and neither the
    /// previous owner's bars nor its trades are on their way.
    #[must_use]
    pub fn has_derived_state(&self, symbol: &Symbol) -> bool {
        let now = self.0.publisher.clock.now();
        self.owner_elsewhere(symbol).is_none()
            && !self.0.peer_state.derived_transfer.is_expected(symbol)
            && !self.shard(symbol).lock().awaits_fork(symbol, now)
    }
}

/// Returns the symbols that get another attempt. Only the first and the last failure are logged.
fn count_unconfirmed(to: &NodeId, mut sent: Vec<(Symbol, Attempts)>) -> Vec<(Symbol, Attempts)> {
    for (_, attempts) in &mut sent {
        attempts.unconfirmed += 1;
    }
    let (given_up, again): (Vec<_>, Vec<_>) =
        sent.into_iter().partition(|(_, attempts)| attempts.unconfirmed >= UNCONFIRMED_MAX);
    if !given_up.is_empty() {
        tracing::warn!(%to, symbols = given_up.len(), "the new owner never confirmed the state of its symbols; it stays on this node");
    } else if again.iter().any(|(_, attempts)| attempts.unconfirmed == 1) {
        tracing::warn!(%to, symbols = again.len(), "the new owner did not confirm the state of its symbols; trying again");
    }
    again
}
