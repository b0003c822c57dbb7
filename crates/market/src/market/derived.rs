//! Sends derived state, such as bars, to the next owners of symbols. This runs in the background, and nothing waits for it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tickwire_pubsub::{Lane, MemberState, NodeId, Part, RequestError};
use tokio::sync::Notify;

use super::Market;
use crate::{
    Symbol, UpdateTap, metrics,
    ownership::Owner,
    shard::Shard,
    wire::{DerivedState, encode_derived, is_derived_response},
};

/// A message of this size gets no further symbol. The bars of one symbol have at most about 60 KiB.
const MESSAGE_BYTES: usize = 64 << 10;

/// How long to wait for taps that are behind. After that, the state is sent without the latest updates.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout for one message.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before state is sent again whose owner had no link or did not confirm it.
const RESEND_INTERVAL: Duration = Duration::from_millis(200);

/// How often a node looks whether the symbols of withheld state have a newer owner.
const WITHHELD_INTERVAL: Duration = Duration::from_millis(500);

/// How long a node that shuts down waits until its derived state is sent.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Symbols whose derived state must be sent to their next owners.
#[derive(Debug, Default)]
pub(super) struct DerivedTransfer {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The symbols in handovers that have no answer yet. Their state stays, because the next owner may refuse them.
    offered: BTreeSet<Symbol>,
    /// Symbols that were handed over.
    symbols: Vec<Symbol>,
    /// Symbols with state that their owner does not know, because it runs an earlier version. The state stays here until the next owner.
    withheld: BTreeSet<Symbol>,
    is_sending: bool,
}

impl DerivedTransfer {
    /// Records the start of a handover.
    pub(super) fn started(&self, symbols: impl Iterator<Item = Symbol>) {
        self.state.lock().offered.extend(symbols);
    }

    pub(super) fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.offered.is_empty() && state.symbols.is_empty() && !state.is_sending
    }
}

impl Market {
    /// The taps whose state moves with a symbol, with the names of their states.
    fn stateful_taps(&self) -> impl Iterator<Item = (&'static str, &dyn UpdateTap)> {
        self.0.publisher.taps.iter().filter_map(|tap| Some((tap.state_name()?, &**tap)))
    }

    /// Schedules the transfer of derived state for symbols that have moved to other nodes.
    pub(super) fn transfer_derived(&self, symbols: impl Iterator<Item = Symbol>) {
        if self.stateful_taps().next().is_some() {
            let transfer = &self.0.peer_state.derived_transfer;
            transfer.state.lock().symbols.extend(symbols);
            transfer.changed.notify_one();
        }
    }

    /// Records the end of a handover. The state of the symbols that have moved follows them.
    pub(super) fn handover_ended(&self, symbols: Vec<Symbol>) {
        let transfer = &self.0.peer_state.derived_transfer;
        let mut state = transfer.state.lock();
        for symbol in &symbols {
            state.offered.remove(symbol);
        }
        if self.stateful_taps().next().is_some() {
            state.symbols.extend(symbols);
            transfer.changed.notify_one();
        }
    }

    /// Merges derived state from another node. If a symbol has already moved on, its state is sent on to the next owner.
    pub(super) fn accept_derived(&self, states: Vec<DerivedState>) {
        let mut moved_on = BTreeSet::new();
        for DerivedState { symbol, tap, state } in states {
            let Some((_, known)) = self.stateful_taps().find(|(name, _)| *name == tap) else {
                tracing::debug!(%symbol, %tap, "ignored derived state: this node has no tap of this name");
                continue;
            };
            known.merge_state(&symbol, state);
            if self.owner_elsewhere(&symbol).is_some() {
                moved_on.insert(symbol);
            }
        }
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
        match self.shard(symbol).lock().owner(symbol) {
            Owner::Other(owner) => Some(owner),
            Owner::This | Owner::Nobody => None,
        }
    }

    /// Sends the derived state of moved symbols to their new owners.
    pub(super) async fn run_derived_transfer(&self) {
        if self.stateful_taps().next().is_none() {
            return;
        }
        let transfer = &self.0.peer_state.derived_transfer;
        loop {
            self.transfer_due().await;
            let symbols = {
                let mut state = transfer.state.lock();
                state.is_sending = !state.symbols.is_empty();
                std::mem::take(&mut state.symbols)
            };
            // The last updates of these symbols can still wait in the queues of the taps.
            let caught_up = join_all(self.stateful_taps().map(|(_, tap)| tap.prepare_states(&symbols)));
            let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, caught_up).await;
            let mut by_owner = BTreeMap::<NodeId, Vec<Symbol>>::new();
            let mut unsent = BTreeSet::new();
            for symbol in symbols {
                if let Some(owner) = self.owner_elsewhere(&symbol) {
                    by_owner.entry(owner).or_default().push(symbol);
                }
            }
            for (owner, symbols) in by_owner {
                unsent.extend(self.send_derived(&owner, &symbols).await);
                let is_late = |symbol: &Symbol| self.stateful_taps().any(|(_, tap)| tap.is_state_late(symbol));
                let late: Vec<_> =
                    symbols.into_iter().filter(|symbol| !unsent.contains(symbol)).filter(is_late).collect();
                if !late.is_empty() {
                    self.transfer_derived(late.into_iter());
                }
            }
            if !unsent.is_empty() {
                // Further handovers do not wait for the pause.
                let _ = tokio::time::timeout(RESEND_INTERVAL, transfer.changed.notified()).await;
                self.transfer_derived(unsent.into_iter());
            }
            transfer.state.lock().is_sending = false;
        }
    }

    /// Resolves when there may be state to send.
    async fn transfer_due(&self) {
        let transfer = &self.0.peer_state.derived_transfer;
        while !transfer.state.lock().withheld.is_empty() {
            // Shards are locked before this state, so it is not locked while the owners are read.
            let withheld = std::mem::take(&mut transfer.state.lock().withheld);
            let has_older_owner = |symbol: &Symbol| {
                self.owner_elsewhere(symbol).is_some_and(|owner| !self.0.publisher.peers.knows_trades(&owner))
            };
            let (withheld, due): (BTreeSet<_>, BTreeSet<_>) = withheld.into_iter().partition(has_older_owner);
            transfer.state.lock().withheld = withheld;
            if !due.is_empty() {
                self.transfer_derived(due.into_iter());
            }
            if tokio::time::timeout(WITHHELD_INTERVAL, transfer.changed.notified()).await.is_ok() {
                return;
            }
        }
        transfer.changed.notified().await;
    }

    /// Sends one message at a time, so that derived state never fills the queue of the link. Returns the symbols to try again.
    async fn send_derived(&self, to: &NodeId, symbols: &[Symbol]) -> Vec<Symbol> {
        let mut symbols = symbols.iter().peekable();
        // A node that was paused can hear of a new owner from a third node, before its own link is back.
        while symbols.peek().is_some() && self.0.publisher.peers.nodes().contains(to) {
            let (mut states, mut sent, mut bytes) = (Vec::new(), Vec::new(), 0);
            while bytes < MESSAGE_BYTES
                && let Some(symbol) = symbols.next()
            {
                let known = states.len();
                states.extend(self.remove_states(symbol, to));
                bytes += states[known..].iter().map(|derived| derived.state.len()).sum::<usize>();
                if states.len() > known {
                    sent.push(symbol);
                }
            }
            if !sent.is_empty() {
                let is_taken = self.request_derived(to, encode_derived(states)).await;
                metrics::derived_sent(is_taken, sent.len());
                for (_, tap) in self.stateful_taps() {
                    sent.iter().for_each(|symbol| tap.state_sent(symbol, is_taken));
                }
                if !is_taken {
                    tracing::warn!(%to, symbols = sent.len(), "the new owner did not confirm the state of its symbols");
                    return sent.into_iter().chain(symbols).cloned().collect();
                }
            }
        }
        symbols.cloned().collect()
    }

    fn remove_states(&self, symbol: &Symbol, to: &NodeId) -> impl Iterator<Item = DerivedState> {
        // A handover begins under the shard's lock, so both facts belong to one moment.
        let shard = self.shard(symbol).lock();
        let has_moved = matches!(shard.owner(symbol), Owner::Other(_))
            && !self.0.peer_state.derived_transfer.state.lock().offered.contains(symbol);
        drop(shard);
        let knows_trades = self.0.publisher.peers.knows_trades(to);
        self.stateful_taps().filter(move |_| has_moved).filter_map(move |(name, tap)| {
            if !knows_trades && tap.withhold_state(symbol) {
                self.0.peer_state.derived_transfer.state.lock().withheld.insert(symbol.clone());
                return None;
            }
            let state = tap.remove_state(symbol)?;
            Some(DerivedState { symbol: symbol.clone(), tap: name.into(), state })
        })
    }

    async fn request_derived(&self, to: &NodeId, message: Bytes) -> bool {
        const RETRY_INTERVAL: Duration = Duration::from_millis(20);
        let ask = async || loop {
            let peers = &self.0.publisher.peers;
            let answer = peers.request(to, Lane::Bulk, Part::Market, message.clone(), REQUEST_TIMEOUT).await;
            match answer {
                Err(RequestError::Full) => tokio::time::sleep(RETRY_INTERVAL).await,
                answer => return answer.is_ok_and(is_derived_response),
            }
        };
        tokio::time::timeout(REQUEST_TIMEOUT, ask()).await.unwrap_or(false)
    }

    /// Resolves when all handovers are finished and all derived state is sent, or after a timeout.
    pub(super) async fn derived_sent(&self) {
        const POLL_INTERVAL: Duration = Duration::from_millis(5);
        let done = async {
            while !self.0.peer_state.derived_transfer.is_idle() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, done).await;
    }
}
