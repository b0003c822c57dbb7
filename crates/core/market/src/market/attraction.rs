//! Moves symbols to the node where their quotes arrive, or to the home of a publisher behind a load balancer. A batch then has one owner, and reaches
//! each node in one piece.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU64,
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tickwire_faults::{AttractionMutation, mutated};
use tickwire_pubsub::{Lane, MemberState, NodeId, Topic};
use tickwire_quotes::Indexed;

use super::Market;
use crate::{
    AttractionConfig, HomeMutation, OwnerMutation, Symbol,
    ownership::{ArrivalNotes, Entrance, Origin, Pattern, QuoteRate, Steadiness, wire::encode_moving},
    shard::Way,
};

/// The most symbols that begin to move to one node at once. Their quotes wait during the move.
const MOVING_MAX: usize = 400;

const LINK_DELAY_MAX: Duration = Duration::from_millis(250);

/// How long after its announcement a move counts as done or failed.
const MOVE_TIME: Duration = Duration::from_secs(1);

/// The state of the moves to and from this node.
#[derive(Debug, Default)]
pub(super) struct Attraction {
    config: OnceLock<AttractionConfig>,
    /// The number of all quotes that have arrived at this node.
    offered: AtomicU64,
    rate: Mutex<QuoteRate>,
    /// The linked nodes that have forwarded quotes.
    senders: Mutex<BTreeMap<NodeId, Sender>>,
    /// The nodes to which a move has failed lately, and when. A move without an answer costs a new epoch, so they get no further symbols for a while.
    failed: Mutex<BTreeMap<NodeId, Instant>>,
    /// The followed topics whose announced owners were told so, and when.
    told: Mutex<BTreeMap<Topic, Instant>>,
}

#[derive(Debug, Default)]
struct Sender {
    steadiness: Steadiness,
    /// The symbols that will move to this node next.
    chosen: BTreeSet<Symbol>,
    /// How many symbols are on their way to this node. The room that it reports does not count them yet.
    moving: usize,
    /// When all symbols are searched again for those that belong to this node.
    next_search: Option<Instant>,
    /// Whether the log says that symbols move to this node.
    is_logged: bool,
}

/// Symbols that were announced to move, by their next owners.
pub(super) type Moves = Vec<(NodeId, BTreeSet<Symbol>)>;

impl Attraction {
    /// Counts quotes that have arrived at this node.
    pub(super) fn count(&self, quotes: usize) {
        self.offered.fetch_add(quotes as u64, Ordering::Relaxed);
    }

    /// The way of quotes with this origin, for the shards. `None` if symbols never move.
    pub(super) fn way(&self, origin: Origin) -> Option<Way> {
        self.config.get().map(|config| Way { origin, stay_time: config.stay_time })
    }

    pub(super) fn move_failed(&self, to: &NodeId, now: Instant) {
        self.failed.lock().insert(to.clone(), now);
        self.remove_peer(to);
    }

    /// The handovers of the announced symbols are answered or have failed.
    pub(super) fn moves_ended(&self) {
        self.senders.lock().values_mut().for_each(|sender| sender.moving = 0);
    }

    pub(super) fn remove_peer(&self, peer: &NodeId) {
        self.senders.lock().remove(peer);
    }
}

impl Market {
    /// Lets symbols move to the node where their quotes arrive. Without this call they stay at their preferred owners. Only the first call has an
    /// effect, and none without a cluster.
    pub fn attract_symbols(&self, config: AttractionConfig) {
        if !self.0.members.is_lone() {
            // Later calls are ignored.
            let _ = self.0.attraction.config.set(config);
        }
    }

    /// The origin of a request that arrives at this node. All publishers without a name share one home.
    pub(super) fn origin_of(&self, publisher: Option<&str>) -> Origin {
        let home = self.0.attraction.config.get().and_then(|_| {
            NonZeroU64::new(self.0.members.view().preferred_owner(publisher.unwrap_or_default())?.fingerprint())
        });
        Origin { entrance: Entrance::Here, home }
    }

    /// How many symbols this node takes from an owner to which it forwards quotes.
    pub(super) fn room(&self, now: Instant) -> u32 {
        let Attraction { config, offered, rate, .. } = &self.0.attraction;
        let Some(config) = config.get() else { return 0 };
        if rate.lock().at(offered.load(Ordering::Relaxed), now) < config.rate_min.into() {
            return 0;
        }
        let view = self.0.members.view();
        let room = config.room(self.symbols(), view.members().len());
        // While a node joins, leaves or has no link, the symbols have to move for other reasons.
        let is_settled = || {
            view.members().iter().all(|member| {
                member.state == MemberState::Ready
                    && (member.node == *view.local() || (member.linked && !self.is_congested(&member.node)))
            })
        };
        if room > 0 && is_settled() { room } else { 0 }
    }

    /// Handovers add work, and one that times out costs an epoch. So they wait while a link is far behind.
    fn is_congested(&self, peer: &NodeId) -> bool {
        self.0.publisher.peers.delay_from(peer) >= LINK_DELAY_MAX
    }

    /// Chooses the symbols that should move to the sender of forwarded quotes, which has `room` for them.
    pub(super) fn choose_moves(
        &self,
        from: &NodeId,
        room: u32,
        origin: Origin,
        quotes: &[Indexed],
        notes: &ArrivalNotes,
    ) {
        let Some(config) = self.0.attraction.config.get() else { return };
        let mut senders = self.0.attraction.senders.lock();
        if room == 0 || self.is_congested(from) || self.0.attraction.failed.lock().contains_key(from) {
            senders.remove(from);
            return;
        }
        let sender = senders.entry(from.clone()).or_default();
        let now = self.0.publisher.clock.now().instant;
        let Some(pattern) = sender.steadiness.note(notes, now, config.steady_time) else {
            return sender.chosen.clear();
        };
        // Bars are the larger part of a move, and must not pile up.
        if self.0.peer_state.derived_transfer.backlog() >= MOVING_MAX {
            return;
        }
        let was_empty = sender.chosen.is_empty();
        let moving = if mutated(OwnerMutation::MovingSymbolsUncounted) { 0 } else { sender.moving };
        let room = (room as usize).saturating_sub(moving);
        let free = MOVING_MAX.min(room).saturating_sub(sender.chosen.len());
        let peer = from.fingerprint();
        let suggests_more = match pattern {
            Pattern::Steady => !notes.repeated.is_empty(),
            Pattern::Spread => origin.home == NonZeroU64::new(peer) || mutated(HomeMutation::GatheredByAnyNode),
        };
        let may_search = suggests_more && was_empty && sender.moving == 0;
        // Quiet symbols must not wait for their next quote, because a batch with one symbol of another owner costs nearly twice as much.
        if may_search && *sender.next_search.get_or_insert(now + config.steady_time) <= now {
            for shard in &self.0.shards {
                let shard = shard.lock();
                let found = shard.arrivals().filter(|(_, it)| it.belongs_to(peer, pattern, now, config.stay_time));
                sender.chosen.extend(found.take(free - sender.chosen.len()).map(|(symbol, _)| symbol.clone()));
            }
            if sender.chosen.len() < free {
                sender.next_search = Some(now + config.steady_time);
            }
        } else if pattern == Pattern::Steady {
            let repeated = notes.repeated.iter().take(free);
            sender.chosen.extend(repeated.map(|&position| quotes[position as usize].quote.symbol().clone()));
        }
        if was_empty && !sender.chosen.is_empty() {
            self.0.peer_state.handover_due.notify_one();
            if !std::mem::replace(&mut sender.is_logged, true) {
                tracing::info!(to = %from, ?pattern, "symbols move to the node where their quotes arrive");
            }
        }
    }

    /// Tells all nodes which symbols will move. A node that misses this learns of the move from the claim, and requests the updates that it lacks.
    pub(super) fn announce_moves(&self) -> Moves {
        let mut senders = self.0.attraction.senders.lock();
        senders.values_mut().for_each(|sender| sender.moving = sender.chosen.len());
        let chosen = senders.iter_mut().filter(|(_, sender)| !sender.chosen.is_empty());
        let moves: Moves = chosen.map(|(node, sender)| (node.clone(), std::mem::take(&mut sender.chosen))).collect();
        drop(senders);
        for (to, symbols) in moves.iter().filter(|_| !mutated(AttractionMutation::MoveUnannounced)) {
            let message = encode_moving(symbols.iter(), to);
            for peer in self.0.publisher.peers.nodes().iter().filter(|peer| *peer != to) {
                // `send` counts a lost message.
                let _ = self.0.publisher.send(peer, Lane::Control, message.clone());
            }
            self.tell_next_owner(to, symbols.iter());
        }
        moves
    }

    /// Tells the next owner of symbols which of them this node follows.
    pub(super) fn tell_next_owner<'a>(&self, owner: &NodeId, symbols: impl Iterator<Item = &'a Symbol>) {
        if owner == self.0.members.local() {
            return;
        }
        let pubsub = &self.0.publisher.pubsub;
        let now = self.0.publisher.clock.now().instant;
        for topic in symbols.map(Symbol::ticker_topic).filter(|topic| pubsub.is_wanted_here(topic)) {
            pubsub.tell_publisher(owner, &topic);
            self.0.attraction.told.lock().insert(topic, now);
        }
    }

    /// Lets the announced symbols leave with the next handovers.
    pub(super) fn promise(&self, moves: Moves) {
        for (to, symbols) in moves {
            symbols.into_iter().for_each(|symbol| self.shard(&symbol).lock().promise(symbol, &to));
        }
    }

    /// Gives back the attracted symbols whose quotes arrive elsewhere or not at all, and all of them if this node has too many.
    pub(super) fn sweep_attracted(&self) {
        let now = self.0.publisher.clock.now();
        let is_over = |_: &Topic, told: &mut Instant| now.instant.saturating_duration_since(*told) >= MOVE_TIME;
        let announced: Vec<_> = self.0.attraction.told.lock().extract_if(.., is_over).collect();
        // If a move has not taken place, the announced owner need not know the followers any more.
        announced.iter().for_each(|(topic, _)| self.0.publisher.pubsub.publisher_changed(topic));
        let Some(config) = self.0.attraction.config.get() else { return };
        self.0.attraction.failed.lock().retain(|_, at| now.instant.saturating_duration_since(*at) < config.stay_time);
        let is_exceeded = config.is_exceeded(self.symbols(), self.0.members.view().members().len())
            && !mutated(AttractionMutation::AttractionUnbounded);
        let stay_time = if is_exceeded { Duration::ZERO } else { config.stay_time };
        let symbols: usize = self.0.shards.iter().map(|shard| shard.lock().expire_attracted(now, stay_time)).sum();
        if symbols > 0 {
            let reason = if is_exceeded { "too many symbols or nodes" } else { "their quotes no longer arrive here" };
            tracing::info!(symbols, reason, "symbols go back to their preferred owners");
        }
    }
}
