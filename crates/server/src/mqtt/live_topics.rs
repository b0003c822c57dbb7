//! Tickers and rooms. The worker delivers their messages to the socket directly, and merges the updates of tickers for slow clients.

use std::sync::Arc;

use bytes::Bytes;
use hashbrown::HashMap;
use tickwire_market::{Answer, JoinRefusal, JoinRequest, JoinSnapshot};
use tickwire_mqtt::{Filter, Message, Qos, write};
use tickwire_pubsub::{OriginId, Topic};

use super::{
    all_tickers::SymbolQueue,
    command::{Command, ConnectionAddress},
    protocol::Turn,
    rights::{Place, Topics, name_of},
};

/// No message excludes this receiver.
const NOBODY: OriginId = OriginId(0);

/// The tickers and rooms that a connection follows, each in a slot of its worker.
#[derive(Debug, Default)]
pub(super) struct FollowedTopics(Option<Box<Slots>>);

#[derive(Debug, Default)]
struct Slots {
    by_filter: HashMap<Filter, u32>,
    filters: Vec<Option<Filter>>,
    free: Vec<u32>,
    symbols: SymbolQueue,
}

impl FollowedTopics {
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

    fn remove(&mut self, filter: &Filter) -> Option<u32> {
        let slots = self.0.as_mut()?;
        let slot = slots.by_filter.remove(filter)?;
        slots.filters[slot as usize] = None;
        slots.free.push(slot);
        Some(slot)
    }
}

impl Turn<'_> {
    /// Follows a ticker that a wildcard selects, unless the client has it already.
    pub(super) fn follow_unless_known(&mut self, key: usize, filter: &Filter, place: Place) {
        if self.mqtt.socket(key).is_some_and(|socket| !socket.followed.contains(filter)) {
            self.follow(key, filter, place);
        }
    }

    /// Follows a ticker or a room. A ticker's newest value arrives as its retained message.
    pub(super) fn follow(&mut self, key: usize, filter: &Filter, place: Place) {
        let Some(topic) = name_of(filter.levels()).and_then(|name| Topic::new(&name).ok()) else { return };
        let Some(socket) = self.mqtt.socket(key) else { return };
        // A client that subscribes again wants the newest value again.
        let (slot, was_known) = socket.followed.add(filter);
        let number = socket.client.number;
        if was_known {
            self.worker.unsubscribe(key, slot);
        }
        self.worker.subscribe(key, slot, &topic, NOBODY);
        let Place::Ticker(symbol) = place else { return self.worker.start(key, slot, None, None) };
        match self.mqtt.hub.parts.market.join(JoinRequest { symbol, since: None, merge_missed: false }) {
            Answer::Ready(answer) => self.joined(key, slot, filter, answer),
            Answer::Waiting(answer) => {
                self.owner_asked(key);
                let (queue, address) = (Arc::clone(&self.mqtt.queue), ConnectionAddress { key, number });
                let filter = filter.clone();
                self.mqtt.handle.spawn(async move {
                    queue.send((address, Command::Joined { slot, filter, answer: Box::new(answer.await) }));
                });
            }
        }
    }

    /// Sends the newest value of a ticker, and then every later one.
    pub(super) fn joined(&mut self, key: usize, slot: u32, filter: &Filter, answer: Result<JoinSnapshot, JoinRefusal>) {
        let Some(socket) = self.mqtt.socket(key) else { return };
        // The client may have ended this subscription since, and begun another one.
        let followed = socket.followed.at(slot);
        if followed.is_none_or(|followed| !followed.is_clone_of(filter)) {
            return;
        }
        let client = &socket.client;
        // A symbol without a quote may get one later.
        let (quote, floor) = answer.map_or((None, None), |snapshot| (snapshot.quote, snapshot.floor));
        if let Some(quote) = quote {
            let message = Message::new(filter.levels().into(), quote, Bytes::new(), Qos::AtMostOnce, true);
            let how = write::Publishing { retain: true, ..write::Publishing::default() };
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

    /// Follows the tickers and rooms of a session that continues on this connection.
    pub(super) fn follow_again(&mut self, key: usize) {
        let Some(client) = self.mqtt.socket(key).map(|socket| Arc::clone(&socket.client)) else { return };
        let filters: Vec<_> = {
            let state = client.session.state.lock();
            state.subscriptions.iter().map(|subscription| subscription.subscribed.filter.clone()).collect()
        };
        let hub = Arc::clone(&self.mqtt.hub);
        let live = hub.parts.live.load();
        for filter in filters {
            match Topics(&live).may_subscribe(&client.principal, &filter) {
                Ok(Place::Messages) => hub.watch_tickers(&client.session, &filter),
                Err(_) => {}
                Ok(place) => self.follow(key, &filter, place),
            }
        }
    }
}
