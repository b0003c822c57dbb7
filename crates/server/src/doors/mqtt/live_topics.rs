//! Tickers, trades and rooms. The worker delivers their messages to the socket directly, and merges the updates of tickers for slow clients.

use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use hashbrown::HashMap;
use smallvec::SmallVec;
use tickwire_broker::{Subscribed, rooms::RoomGuard};
use tickwire_market::{
    Answer, JoinRefusal, JoinRequest, JoinSnapshot, JoinedTrades, LatestError, Symbol, TradeJoin, TradeReader,
};
use tickwire_mqtt::{Filter, Message, Qos, Reason, write};
use tickwire_pubsub::{OriginId, Stamp, Topic};

use super::{all_tickers::SymbolQueue, client::MqttClient, command::Command, encoding, protocol::Turn};
use crate::{
    access::topic_names::{INTERNAL_PREFIX, MQTT_TRADES_PREFIX},
    topics::{
        messages::{GUARD_MISSING, Place, Topics, marked, name_of},
        trades::SNAPSHOT_TRADES,
    },
};

/// No message excludes this receiver.
const NOBODY: OriginId = OriginId(0);

/// The sender of a client's messages in rooms. Phoenix channels count from the other end of the numbers.
pub(super) fn origin_of(client: &MqttClient) -> OriginId {
    OriginId(u64::MAX - client.connection.number())
}

/// How a client wants the messages of one ticker or room.
#[derive(Debug, Clone)]
pub(super) struct LiveSubscription {
    /// The topic.
    pub(super) filter: Filter,
    /// Whether the client does not want its own messages.
    pub(super) no_local: bool,
    /// Whether it wants the newest value of a ticker, as its retained message.
    pub(super) wants_retained: bool,
    /// The subscription identifiers that the messages carry.
    pub(super) numbers: SmallVec<[u32; 1]>,
}

impl LiveSubscription {
    pub(super) fn of(subscribed: &Subscribed, is_new: bool) -> Self {
        Self {
            filter: subscribed.filter.clone(),
            no_local: subscribed.no_local,
            wants_retained: subscribed.wants_retained(is_new),
            numbers: subscribed.number.into_iter().collect(),
        }
    }
}

/// The answer to a subscription to trades.
#[derive(Debug)]
pub(super) struct JoinedTradesOf {
    subscription: LiveSubscription,
    symbol: Symbol,
    answer: Result<JoinedTrades, LatestError>,
}

/// The tickers and rooms that a connection follows, each in a slot of its worker.
#[derive(Debug, Default)]
pub(super) struct FollowedTopics(Option<Box<Slots>>);

#[derive(Debug, Default)]
struct Slots {
    by_filter: HashMap<Filter, u32>,
    filters: Vec<Option<Filter>>,
    free: Vec<u32>,
    symbols: SymbolQueue,
    /// By slot. Without a guard, a node gets no messages of a room with a history from its home.
    rooms: HashMap<u32, RoomGuard>,
    trades: HashMap<u32, TradeReader>,
}

impl FollowedTopics {
    /// Whether the connection has ever followed anything.
    pub(super) fn is_used(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn contains(&self, filter: &Filter) -> bool {
        self.0.as_ref().is_some_and(|slots| slots.by_filter.contains_key(filter))
    }

    pub(super) fn filters(&self) -> impl Iterator<Item = &Filter> {
        self.0.iter().flat_map(|slots| slots.by_filter.keys())
    }

    /// The symbols that the connection does not follow yet.
    pub(super) fn symbols(&mut self) -> &mut SymbolQueue {
        &mut self.0.get_or_insert_default().symbols
    }

    /// The filter in a slot.
    fn at(&self, slot: u32) -> Option<&Filter> {
        self.0.as_ref()?.filters.get(slot as usize)?.as_ref()
    }

    /// The slot for a filter, and whether it had one before.
    fn add(&mut self, filter: &Filter) -> (u32, bool) {
        let slots = self.0.get_or_insert_default();
        let known = slots.by_filter.remove(filter);
        let slot = known.or_else(|| slots.free.pop()).unwrap_or_else(|| {
            slots.filters.push(None);
            u32::try_from(slots.filters.len() - 1).unwrap_or(u32::MAX)
        });
        slots.by_filter.insert(filter.clone(), slot);
        slots.filters[slot as usize] = Some(filter.clone());
        (slot, known.is_some())
    }

    fn hold_room(&mut self, slot: u32, guard: RoomGuard) {
        self.0.get_or_insert_default().rooms.insert(slot, guard);
    }

    fn remove(&mut self, filter: &Filter) -> Option<u32> {
        let slots = self.0.as_mut()?;
        let slot = slots.by_filter.remove(filter)?;
        slots.filters[slot as usize] = None;
        slots.rooms.remove(&slot);
        slots.trades.remove(&slot);
        slots.free.push(slot);
        Some(slot)
    }
}

impl Turn<'_> {
    /// Follows a ticker or a room, unless the client has it already.
    pub(super) fn follow_unless_known(&mut self, key: usize, subscription: LiveSubscription, place: Place) {
        if self.mqtt.socket(key).is_some_and(|socket| !socket.followed.contains(&subscription.filter)) {
            self.follow(key, subscription, place);
        }
    }

    /// Follows a ticker or a room. A ticker's newest value arrives as its retained message.
    pub(super) fn follow(&mut self, key: usize, subscription: LiveSubscription, place: Place) {
        let Some(mut name) = name_of(subscription.filter.levels()) else { return };
        let is_trades = name.starts_with(MQTT_TRADES_PREFIX);
        if is_trades {
            // A catch-all would let Phoenix clients use the plain name, without the rights of the ticker.
            name = format!("{INTERNAL_PREFIX}{INTERNAL_PREFIX}{name}").into();
        }
        let Ok(topic) = Topic::new(&name) else { return };
        let Some(socket) = self.mqtt.socket(key) else { return };
        // A client that subscribes again wants the newest value again.
        let (slot, was_known) = socket.followed.add(&subscription.filter);
        let client = &socket.client;
        let address = client.address(key);
        if was_known {
            self.worker.unsubscribe(key, slot);
        }
        self.worker.subscribe(key, slot, &topic, if subscription.no_local { origin_of(client) } else { NOBODY });
        if !subscription.numbers.is_empty() {
            let numbers = subscription.numbers.clone();
            let is_websocket = client.is_websocket;
            self.worker.rewrite_frames(key, slot, move |frame| encoding::with_numbers(frame, is_websocket, &numbers));
        }
        if let Place::Room(rule) = &place
            && let Some(guard) = self.mqtt.hub.parts.rooms.subscribe(rule.history, &topic, Instant::now())
            && let Some(socket) = self.mqtt.socket(key)
        {
            socket.followed.hold_room(slot, guard);
        }
        let Place::Ticker(symbol) = place else { return self.worker.start(key, slot, None, None) };
        if is_trades {
            let join = TradeJoin { symbol: symbol.clone(), topic, since: None, limit: SNAPSHOT_TRADES };
            let market = self.mqtt.hub.parts.market.clone();
            let queue = Arc::clone(&self.mqtt.queue);
            self.mqtt.handle.spawn(async move {
                let joined = JoinedTradesOf { subscription, symbol, answer: market.join_trades(join).await };
                queue.send(address, Command::TradesJoined { slot, joined: Box::new(joined) });
            });
            return;
        }
        match self.mqtt.hub.parts.market.join(JoinRequest { symbol, since: None, merge_missed: false }) {
            Answer::Ready(answer) => self.joined(key, slot, &subscription, answer),
            Answer::Waiting(answer) => {
                self.owner_asked(key);
                let queue = Arc::clone(&self.mqtt.queue);
                self.mqtt.handle.spawn(async move {
                    let answer = answer.await;
                    queue.send(address, Command::Joined { slot, joined: Box::new((subscription, answer)) });
                });
            }
        }
    }

    /// Sends the newest value of a ticker, and then every later one.
    pub(super) fn joined(
        &mut self,
        key: usize,
        slot: u32,
        subscription: &LiveSubscription,
        answer: Result<JoinSnapshot, JoinRefusal>,
    ) {
        // A symbol without a quote may get one later.
        let floor = answer.as_ref().ok().and_then(|snapshot| snapshot.floor);
        let quote = answer.ok().and_then(|snapshot| Some(marked(snapshot.quote?, snapshot.status)));
        if self.still_follows(key, slot, subscription) {
            self.start_with(key, slot, subscription, quote, floor);
        }
    }

    /// Sends the newest trades, and then every later one.
    pub(super) fn trades_joined(&mut self, key: usize, slot: u32, joined: JoinedTradesOf) {
        let JoinedTradesOf { subscription, symbol, answer } = joined;
        if !self.still_follows(key, slot, &subscription) {
            return;
        }
        match answer {
            Ok(JoinedTrades { reply, floor, reader }) => {
                let Some(socket) = self.mqtt.socket(key) else { return };
                socket.followed.0.get_or_insert_default().trades.insert(slot, reader);
                self.start_with(key, slot, &subscription, Some(reply), Some(floor));
            }
            // The client has its acknowledgement already, and would not subscribe again.
            Err(LatestError::OwnerUnreachable) => self.follow(key, subscription, Place::Ticker(symbol)),
            Err(LatestError::UnknownSymbol) => self.worker.start(key, slot, None, None),
        }
    }

    /// The client may have ended a subscription while its owner was asked, and begun another one.
    fn still_follows(&mut self, key: usize, slot: u32, subscription: &LiveSubscription) -> bool {
        let Some(socket) = self.mqtt.socket(key) else { return false };
        socket.followed.at(slot).is_some_and(|followed| followed.is_clone_of(&subscription.filter))
    }

    /// Sends the first value of a topic as its retained message, and then the messages after `floor`.
    fn start_with(
        &mut self,
        key: usize,
        slot: u32,
        subscription: &LiveSubscription,
        first: Option<Bytes>,
        floor: Option<Stamp>,
    ) {
        let Some(socket) = self.mqtt.socket(key) else { return };
        let client = &socket.client;
        if let Some(first) = first.filter(|_| subscription.wants_retained) {
            let message = Message::new(subscription.filter.levels().into(), first, Bytes::new(), Qos::AtMostOnce, true);
            let how = write::Publishing { retain: true, subscription_ids: &subscription.numbers, ..Default::default() };
            self.worker.push(key, client.frame(write::publish(client.version, &message, how)));
        }
        self.worker.start(key, slot, floor, None);
    }

    /// Ends those subscriptions that are to tickers or rooms.
    pub(super) fn unfollow(&mut self, key: usize, filters: &[Filter]) {
        let Some(socket) = self.mqtt.socket(key) else { return };
        let slots: Vec<u32> = filters.iter().filter_map(|filter| socket.followed.remove(filter)).collect();
        self.worker.unsubscribe_slots(key, &slots);
    }

    /// Closes the connection if it follows a room whose guard it cannot pass.
    pub(super) fn check_guards(&mut self, key: usize) {
        let live = self.mqtt.hub.live();
        let Some(socket) = self.mqtt.socket(key) else { return };
        let is_refused = |name: &str| Topics(&live).check_guard(&socket.client.principal, name).is_err();
        let has_guards = live.channels.iter().any(|setting| setting.guard.is_some());
        if has_guards
            && socket.followed.filters().filter_map(|filter| name_of(filter.levels())).any(|name| is_refused(&name))
        {
            self.close(key, Reason::NotAuthorized);
        }
    }

    /// Follows the tickers and rooms of a session that continues on this connection.
    pub(super) fn follow_again(&mut self, key: usize) {
        let Some(client) = self.mqtt.socket(key).map(|socket| Arc::clone(&socket.client)) else { return };
        let mut subscriptions = Vec::new();
        client.connection.subscriptions(|subscribed, is_routed| subscriptions.push((subscribed.clone(), is_routed)));
        for (subscribed, is_routed) in subscriptions {
            if is_routed {
                self.watch_tickers(key, &subscribed.filter);
                continue;
            }
            match Topics(&self.mqtt.hub.live()).may_subscribe(&client.principal, &subscribed.filter) {
                Err(GUARD_MISSING) => return self.close(key, Reason::ServerBusy),
                Ok(Place::Messages) | Err(_) => {}
                Ok(place) => self.follow_unless_known(key, LiveSubscription::of(&subscribed, true), place),
            }
        }
    }
}
