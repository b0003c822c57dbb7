//! Topics that bypass the broker, such as tickers and rooms. The worker writes their messages directly to the socket,
//! and conflates updates for slow clients.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use hashbrown::{HashMap, HashSet};
use smallvec::SmallVec;
use tickwire_access::topic_names::DEVICE_PREFIX;
use tickwire_broker::{Filter, Subscribed};
use tickwire_market::Answer;
use tickwire_mqtt::{Message, Qos, Reason, write};
use tickwire_pubsub::OriginId;
use tickwire_runtime::telemetry;
use tickwire_topics::reading::{Form, Interrupt, Opened, ReadError, ReadParams, ReadPermit, TopicLease, wait_for};

use super::{all_tickers::SymbolQueue, client::MqttClient, command::Command, encoding, protocol::Turn};
use crate::{messages::GUARD_MISSING, metrics::dropped};

/// The pause before a topic is opened again after a failure.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The pause after a refusal by the core cluster. It is longer, because only an upgrade or a reload can end that.
const REFUSED_PAUSE: Duration = Duration::from_secs(30);

/// The origin of a subscriber that also wants its own messages. No message is sent with it.
const NOBODY: OriginId = OriginId(0);

/// Identifies a client as the sender of messages in rooms. It counts down, so that it cannot collide with Phoenix
/// channels, which count up.
pub(super) fn origin_of(client: &MqttClient) -> OriginId {
    OriginId(u64::MAX - client.connection.number())
}

/// How a client wants the messages of one topic.
#[derive(Debug, Clone)]
pub(super) struct LiveSubscription {
    /// The topic.
    pub(super) filter: Filter,
    /// Whether the client does not want its own messages.
    pub(super) no_local: bool,
    /// Whether it wants the first value, as its retained message.
    pub(super) wants_retained: bool,
    /// The subscription identifiers that the messages carry.
    pub(super) numbers: SmallVec<u32, 1>,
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

/// The topics that a connection follows, each in a slot of its worker.
#[derive(Debug, Default)]
pub(super) struct FollowedTopics(Option<Box<Slots>>);

#[derive(Debug, Default)]
struct Slots {
    by_filter: HashMap<Filter, u32>,
    filters: Vec<Option<Filter>>,
    free: Vec<u32>,
    symbols: SymbolQueue,
    /// Keeps the topic in each slot published.
    leases: HashMap<u32, TopicLease>,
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

    fn keep_lease(&mut self, slot: u32, lease: TopicLease) {
        self.0.get_or_insert_default().leases.insert(slot, lease);
    }

    fn remove(&mut self, filter: &Filter) -> Option<u32> {
        let slots = self.0.as_mut()?;
        let slot = slots.by_filter.remove(filter)?;
        slots.filters[slot as usize] = None;
        slots.leases.remove(&slot);
        slots.free.push(slot);
        Some(slot)
    }
}

impl Turn<'_> {
    /// Follows a topic, unless the client has it already.
    pub(super) fn follow_unless_known(&mut self, key: usize, subscription: LiveSubscription, permit: &ReadPermit) {
        if self.mqtt.socket(key).is_some_and(|socket| !socket.followed.contains(&subscription.filter)) {
            self.follow(key, subscription, permit);
        }
    }

    /// Follows a topic. Its first value arrives as its retained message.
    pub(super) fn follow(&mut self, key: usize, subscription: LiveSubscription, permit: &ReadPermit) {
        let Some(address) = self.mqtt.socket(key).map(|socket| socket.client.address(key)) else { return };
        let Some(slot) = self.subscribe_slot(key, &subscription, permit) else { return };
        let queue = Arc::clone(&self.mqtt.queue);
        let new_interrupt = || -> Interrupt {
            let queue = Arc::clone(&queue);
            let subscription = Box::new(LiveSubscription { wants_retained: true, ..subscription.clone() });
            Box::new(move || queue.send(address, Command::OpenAgain { slot, subscription: subscription.clone() }))
        };
        let opening = match self.mqtt.devices.core.catalog.check_symbol(permit) {
            Ok(()) => permit.open(&self.mqtt.devices.settings(), Form::Retained, ReadParams::default(), &new_interrupt),
            Err(error) => Answer::Ready(Err(error)),
        };
        match opening {
            Answer::Ready(opened) => self.topic_opened(key, slot, subscription, opened),
            Answer::Waiting(opening) => {
                self.owner_asked(key);
                let name = permit.name().clone();
                self.mqtt.handle.spawn(async move {
                    let opened = Box::new((subscription, wait_for(&name, opening).await));
                    queue.send(address, Command::Opened { slot, opened });
                });
            }
        }
    }

    /// Subscribes the socket in its worker, which buffers the messages until the first value is sent.
    fn subscribe_slot(&mut self, key: usize, subscription: &LiveSubscription, permit: &ReadPermit) -> Option<u32> {
        let socket = self.mqtt.socket(key)?;
        // A client that subscribes again wants the newest value again.
        let (slot, was_known) = socket.followed.add(&subscription.filter);
        let client = &socket.client;
        if was_known {
            self.worker.unsubscribe(key, slot);
        }
        self.worker.subscribe(
            key,
            slot,
            permit.topic(),
            if subscription.no_local { origin_of(client) } else { NOBODY },
        );
        let is_renamed = subscription.filter.levels().starts_with(DEVICE_PREFIX) && permit.topic() == permit.name();
        if is_renamed || !subscription.numbers.is_empty() {
            let LiveSubscription { filter, numbers, .. } = subscription.clone();
            let MqttClient { version, is_websocket, .. } = **client;
            let rewrite =
                move |frame: &[u8]| encoding::rewritten(frame, version, is_websocket, filter.levels(), &numbers);
            self.worker.rewrite_frames(key, slot, rewrite);
        }
        Some(slot)
    }

    /// Starts to deliver a topic, or retries a failed read. The node has to retry, because the client already has its
    /// SUBACK and would not subscribe again.
    pub(super) fn topic_opened(
        &mut self,
        key: usize,
        slot: u32,
        subscription: LiveSubscription,
        opened: Result<Opened, ReadError>,
    ) {
        if !self.still_follows(key, slot, &subscription) {
            return;
        }
        let error = match opened {
            Ok(opened) => return self.start_with(key, slot, &subscription, opened),
            Err(error) => error,
        };
        telemetry::refused(error.code(), "a topic of an MQTT client cannot be read", &error);
        if error.wrong_name().is_some() {
            return self.worker.start(key, slot, None, None);
        }
        let Some(address) = self.mqtt.socket(key).map(|socket| socket.client.address(key)) else { return };
        let queue = Arc::clone(&self.mqtt.queue);
        let is_refused = matches!(error, ReadError::NotAtEdge { .. } | ReadError::Denied { .. });
        self.mqtt.handle.spawn(async move {
            tokio::time::sleep(if is_refused { REFUSED_PAUSE } else { RETRY_PAUSE }).await;
            queue.send(address, Command::OpenAgain { slot, subscription: Box::new(subscription) });
        });
    }

    /// Opens a topic after a failure or an interruption.
    pub(super) fn open_again(&mut self, key: usize, slot: u32, subscription: LiveSubscription) {
        // `still_follows` compares filters by identity, so a new one makes it ignore late results of the earlier
        // attempt.
        let Ok(filter) = Filter::new(subscription.filter.as_str()) else { return };
        let Some(client) = self.mqtt.socket(key).map(|socket| Arc::clone(&socket.client)) else { return };
        if self.still_follows(key, slot, &subscription) {
            match self.mqtt.devices.may_subscribe(&client.principal, &filter) {
                Ok(Some(permit)) => self.follow(key, LiveSubscription { filter, ..subscription }, &permit),
                Ok(None) | Err(_) => self.close(key, Reason::NotAuthorized),
            }
        }
    }

    /// Whether a slot still has this subscription. The client may have replaced it while the first value was requested.
    fn still_follows(&mut self, key: usize, slot: u32, subscription: &LiveSubscription) -> bool {
        let Some(socket) = self.mqtt.socket(key) else { return false };
        socket.followed.at(slot).is_some_and(|followed| followed.is_clone_of(&subscription.filter))
    }

    /// Sends the first value of a topic as its retained message, and then the messages that are newer than it.
    fn start_with(
        &mut self,
        key: usize,
        slot: u32,
        subscription: &LiveSubscription,
        Opened { first, position, lease, .. }: Opened,
    ) {
        let Some(socket) = self.mqtt.socket(key) else { return };
        if let Some(lease) = lease {
            socket.followed.keep_lease(slot, lease);
        }
        let client = &socket.client;
        if let Some(first) = first.filter(|_| subscription.wants_retained) {
            let message = Message::new(subscription.filter.levels().into(), first, Bytes::new(), Qos::AtMostOnce, true);
            let how = write::Publishing { retain: true, subscription_ids: &subscription.numbers, ..Default::default() };
            let packet = write::publish(client.version, &message, how);
            // MQTT-3.1.2-25
            if packet.len() > client.packet_max {
                dropped("packet_too_large", 1);
            } else {
                self.worker.push(key, client.frame(packet));
            }
        }
        self.worker.start(key, slot, position, None);
    }

    /// Ends the subscriptions that the worker delivers.
    pub(super) fn unfollow(&mut self, key: usize, filters: &[Filter]) {
        let Some(socket) = self.mqtt.socket(key) else { return };
        let slots: Vec<u32> = filters.iter().filter_map(|filter| socket.followed.remove(filter)).collect();
        self.worker.unsubscribe_slots(key, &slots);
    }

    /// Checks the permissions for the followed topics after a reload. A wildcard simply selects what the client may
    /// read now. If any other subscription is refused, the connection is closed, because MQTT cannot tell a client that
    /// a subscription has ended.
    pub(super) fn reauthorize(&mut self, key: usize) {
        let devices = Arc::clone(&self.mqtt.devices);
        let Some(socket) = self.mqtt.socket(key).filter(|socket| socket.followed.is_used()) else { return };
        let client = Arc::clone(&socket.client);
        let is_refused = |topic: &&Filter| !matches!(devices.may_subscribe(&client.principal, topic), Ok(Some(_)));
        let refused: HashSet<_> = socket.followed.filters().filter(is_refused).cloned().collect();

        let mut filters = Vec::new();
        client.connection.subscriptions(|subscribed, _| filters.push(subscribed.filter.clone()));
        if filters.iter().any(|filter| refused.contains(filter)) {
            return self.close(key, Reason::NotAuthorized);
        }

        self.unfollow(key, &Vec::from_iter(refused));
        filters.iter().for_each(|filter| self.watch_tickers(key, filter));
    }

    /// Follows the topics of a session that continues on this connection.
    pub(super) fn follow_again(&mut self, key: usize) {
        let Some(client) = self.mqtt.socket(key).map(|socket| Arc::clone(&socket.client)) else { return };
        let mut subscriptions = Vec::new();
        client.connection.subscriptions(|subscribed, is_routed| subscriptions.push((subscribed.clone(), is_routed)));
        for (subscribed, is_routed) in subscriptions {
            if is_routed {
                self.watch_tickers(key, &subscribed.filter);
                continue;
            }
            match self.mqtt.devices.may_subscribe(&client.principal, &subscribed.filter) {
                Err(GUARD_MISSING) => return self.close(key, Reason::ServerBusy),
                Ok(None) | Err(_) => {}
                Ok(Some(permit)) => self.follow_unless_known(key, LiveSubscription::of(&subscribed, true), &permit),
            }
        }
    }
}
