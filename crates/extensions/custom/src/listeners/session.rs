//! The session of a client of a custom listener: its login, subscriptions, messages and commands.
//!
//! To the message broker, it looks like an MQTT client with a clean session, which subscribes with QoS 1 and accepts
//! one message at a time.

use std::{
    fmt,
    future::poll_fn,
    num::NonZeroU32,
    pin::Pin,
    sync::{Arc, OnceLock, Weak},
    task::{Context, Poll},
    time::Instant,
};

use futures_util::task::AtomicWaker;
use tickwire_access::{
    admission,
    admission::SocketPermit,
    gate,
    gate::Denied,
    sessions::{SessionOrigin, UserSession},
};
use tickwire_auth::Principal;
use tickwire_broker::{
    Address, Connecting, Connection, Destination, Filter, Gateway, Message as BrokerMessage, Outlet, Published, Qos,
    Queued, Receiving, RetainHandling, Signal, SubscribeRefusal, Subscribed, has_too_many_levels, is_device_name,
    is_valid_topic,
};
use tickwire_devices::messages::{
    GUARD_MISSING, ShownTopic, TopicRules, is_to_user, route_of, session_id, with_sender,
};
use tickwire_devices::metrics::COUNTERS;
use tickwire_mqtt::Reason;
use tickwire_timing::RateLimit;
use tickwire_topics::reading::ReadPermit;
use tickwire_workers::CloseReason;
use tokio::{sync::Notify, time::Sleep};
use tokio_util::sync::WaitForCancellationFutureOwned;

use super::{
    DeviceGateway, Message,
    followed::{FollowedTopics, follow},
    message, not_sent, over_limit, within,
};
use crate::Error;

/// A client of your protocol that has logged in. It has the topics, permissions and limits of an MQTT client, and its
/// topics are written as in MQTT: `ticker/EURUSD`, `sensors/+/temperature`.
///
/// Dropping it ends the session, and nothing is kept for the next login. The node ends it too. Then each function
/// returns the reason as its code: `token_expired`, `disconnected` by an operator or the session limit, `message_rate`,
/// `slow_consumer`, `idle_timeout`, `max_connection_age`, `shutdown` or `internal_error`.
pub struct Session {
    client: Arc<LoggedIn>,
    /// The packet identifier of the message that custom code has taken last.
    unfinished: Option<u16>,
    followed: FollowedTopics,
    /// Whether the message broker was polled last. It alternates with the followed topics.
    is_brokers_turn: bool,
    rate_used_until: Instant,
    /// Wakes the session when its token expires.
    expiry: Option<Pin<Box<Sleep>>>,
    /// Ends a session without a connection when the node closes its sockets.
    pub(super) drain: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
}

/// A client that asks for a session.
pub(crate) struct Login {
    /// The name of the listener, with which the client identifier begins.
    pub(super) listener: &'static str,
    pub(super) token: String,
    pub(super) certificate: Option<String>,
    pub(super) connection: admission::Connection,
    pub(super) inbox: Arc<Inbox>,
}

#[derive(Debug)]
struct LoggedIn {
    gateway: Arc<DeviceGateway>,
    principal: Arc<Principal>,
    connection: Connection,
    inbox: Arc<Inbox>,
    user_session: Option<UserSession>,
    _permit: SocketPermit,
}

/// The signals of the broker to a session, and the end of the session and its connection.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    receiver: AtomicWaker,
    /// The client after its login, and when its token expires.
    client: OnceLock<(Weak<LoggedIn>, Option<Instant>)>,
    end: OnceLock<CloseReason>,
    /// Wakes the task that watches the connection.
    pub(super) changed: Notify,
}

impl Inbox {
    /// Ends the session. The first reason remains.
    pub(super) fn end(&self, reason: CloseReason) {
        self.end.get_or_init(|| reason);
        self.receiver.wake();
        self.changed.notify_one();
    }

    pub(super) fn ended(&self) -> Option<CloseReason> {
        self.end.get().copied()
    }

    pub(super) fn is_logged_in(&self) -> bool {
        self.client.get().is_some()
    }

    /// The name of the client, while it has its session.
    pub(super) fn name(&self) -> Option<Arc<str>> {
        self.client.get()?.0.upgrade()?.principal.name().cloned()
    }

    pub(super) fn expires_at(&self) -> Option<Instant> {
        self.client.get()?.1
    }

    /// Removes the session from the broker, even if custom code still has it.
    pub(super) fn close_session(&self) {
        if let Some(client) = self.client.get().and_then(|(client, _)| client.upgrade()) {
            client.connection.close();
            if let Some((session, reason)) = client.user_session.as_ref().zip(self.ended()) {
                session.end(reason.as_str());
            }
        }
    }
}

impl Gateway for Inbox {
    fn signal(&self, _: Address, signal: Signal) {
        match signal {
            Signal::Flush => self.receiver.wake(),
            Signal::Close(_) => self.end(CloseReason::Disconnected),
            // It publishes without packet identifiers, and no other node has a copy of its session.
            Signal::Published { .. } | Signal::Subscribed => {}
        }
    }
}

impl Session {
    /// Identifies a client and opens its session. A device can get commands from all nodes when this returns.
    pub(super) async fn open(gateway: Arc<DeviceGateway>, login: Login) -> Result<Self, Error> {
        let Login { listener, token, certificate, connection, inbox } = login;
        if gateway.core.lifecycle.refuses_sockets() {
            return Err(Error::closed(CloseReason::Shutdown));
        }

        let peer = connection.peer;
        let refused = |error: Denied| Error::reported(error.code(), format!("{peer}: {error}"));
        let settings = gateway.core.settings.load();
        let principal = tickwire_devices::login::identify_device(&settings, Some(&token), certificate, peer.ip())
            .await
            .map_err(refused)?;
        let missing = || Error::reported("unauthorized", format!("{peer}: the login has no token"));
        let principal = Arc::new(principal.ok_or_else(missing)?);

        let permit = gateway.core.limiter.admit_socket(&connection, principal.user().map(|user| &**user));
        let permit = permit.map_err(|exceeded| over_limit(exceeded, peer))?;

        let connecting = Connecting {
            // Several devices may share a credential, so no login replaces another one.
            id: session_id(&principal, &format!("{listener}-{:016x}", fastrand::u64(..))),
            credential: Arc::clone(&principal) as _,
            is_clean: true,
            expiry: 0,
            will: None,
            window: 1,
        };
        let connected = gateway.devices.broker.connect(connecting).await;
        let (connection, _) = connected.map_err(|refusal| Error::busy(refusal.to_string()))?;
        if !connection.open(Arc::clone(&inbox) as _, 0) || gateway.core.settings.load().end_of(&principal).is_some() {
            return Err(Error::closed(CloseReason::Disconnected));
        }

        let origin = SessionOrigin::connection("app", Some(peer.ip()));
        let ending = Arc::clone(&inbox);
        let close = move || ending.end(CloseReason::Disconnected);
        let user_session = gateway.core.user_sessions.start_with(&principal, origin, close);

        let client = Arc::new(LoggedIn { gateway, principal, connection, inbox, user_session, _permit: permit });
        let expires_at = gate::expiry(&client.principal);
        client.inbox.client.get_or_init(|| (Arc::downgrade(&client), expires_at));
        client.inbox.changed.notify_one();
        client.check_open()?;
        client.subscribe_to_commands().await?;
        Ok(Self {
            client,
            unfinished: None,
            followed: FollowedTopics::default(),
            is_brokers_turn: true,
            rate_used_until: Instant::now(),
            drain: None,
            expiry: expires_at.map(|at| Box::pin(tokio::time::sleep_until(at.into()))),
        })
    }

    /// The name of the device or user: the `sub` of its token, or the name of its key or certificate. An anonymous
    /// client has none.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.client.principal.name().map(|name| &**name)
    }

    /// Subscribes to a topic, or to a filter with `+` and `#`. When this returns, the messages of all nodes arrive.
    /// Retained messages come first.
    ///
    /// A session can follow 256 other topics, each by its name: `ticker/EURUSD`, `room/lobby`, `$trades/IBM`,
    /// `$state/board`. Except for rooms, they begin with their present value, and conflate updates for a slow client.
    ///
    /// # Errors
    /// `forbidden`, `invalid_topic`, `unknown_symbol`, `too_many_topics`, `too_many_streams`, or the end of the
    /// session.
    pub async fn subscribe(&mut self, filter: &str) -> Result<(), Error> {
        self.take_turn()?;
        let filter = parse_filter(filter)?;
        let client = Arc::clone(&self.client);
        let gateway = &self.client.gateway;
        let permit = client.may_subscribe(&filter).map_err(|reason| denied(reason, filter.as_str()))?;

        let is_live = permit.is_some() || TopicRules(&gateway.core.settings.load()).is_topic_type_wildcard(&filter);
        if (is_live || filter.levels().starts_with("ticker/")) && (filter.has_wildcard() || filter.group().is_some()) {
            let detail = format!("{}: subscribe to each such topic by its name", ShownTopic(filter.as_str()));
            return Err(Error::reported("invalid_topic", detail));
        }

        let Some(permit) = permit else {
            return gateway.node_runtime.run(async move { client.subscribe(filter).await }).await?;
        };
        self.followed.check_room(&filter)?;
        let opening = follow(Arc::clone(&gateway.core.streams), Arc::clone(&client.principal), permit);
        self.followed.insert(filter, gateway.node_runtime.run(opening).await??);
        Ok(())
    }

    /// Ends the subscription to a filter, if there is one.
    pub fn unsubscribe(&mut self, filter: &str) {
        let Ok(filter) = Filter::new(filter) else { return };
        self.followed.remove(&filter);
        // It does not matter whether there was one.
        let _ = self.client.connection.unsubscribe(&filter);
    }

    /// Publishes a message with the permissions of the client. When this returns, all nodes with subscribers have it.
    ///
    /// A message on `user/NAME` must be JSON or text, and arrives as `{"from": SENDER, "payload": …}`. Tickers and
    /// rooms are refused.
    ///
    /// # Errors
    /// `forbidden`, `invalid_topic`, `message_too_big`, `busy`, or the end of the session. For a user also `offline`,
    /// `queue_full` or `invalid_payload`.
    pub async fn publish(&mut self, topic: &str, payload: &[u8]) -> Result<(), Error> {
        self.take_turn()?;
        let LoggedIn { gateway, principal, .. } = &*self.client;
        let payload = within(payload, gateway.devices.limits.packet_bytes)?;
        let is_to_user = self.client.may_send(topic).map_err(|reason| denied(reason, topic))?;

        COUNTERS.published.increment(1);
        if is_to_user {
            let invalid =
                || Error::reported("invalid_payload", "a message to a user is JSON or text, from a client with a name");
            let payload = with_sender(&payload, principal).ok_or_else(invalid)?;
            return gateway.send_to_user(message(topic, payload)).await;
        }
        let result = match gateway.devices.broker.publish(message(topic, payload)) {
            Published::Now(result) => result,
            Published::Later(sending) => gateway.node_runtime.run(sending).await?,
        };
        result.map(drop).map_err(not_sent)
    }

    /// Replies to the [command](Message::command) with this number. A reply that comes after its deadline is ignored.
    ///
    /// # Errors
    /// `message_too_big`, `forbidden` if the client is not a device, or the end of the session.
    pub fn reply(&mut self, command: u64, payload: &[u8]) -> Result<(), Error> {
        self.take_turn()?;
        let LoggedIn { gateway, connection, .. } = &*self.client;
        let topic = format!("device/{}/replies/{command}", self.client.device().unwrap_or_default());
        self.client.may_send(&topic).map_err(|reason| denied(reason, &topic))?;
        let reply = message(&topic, within(payload, gateway.devices.limits.packet_bytes)?);

        COUNTERS.published.increment(1);
        // The sender of the command gets the reply at once. Only the delivery to other subscribers can still be
        // pending.
        if let Receiving::Running(sending) = connection.publish(reply, None, Destination::Subscribers(None)) {
            drop(gateway.node_runtime.run(sending));
        }
        Ok(())
    }

    /// Waits for the next message or command. The one before counts as delivered now.
    ///
    /// It can be a branch of `tokio::select!`: dropping the future loses nothing. Call it often, because a full queue
    /// drops its oldest messages.
    ///
    /// # Errors
    /// The end of the session.
    pub async fn receive(&mut self) -> Result<Message, Error> {
        if let Some(packet_id) = self.unfinished.take() {
            self.client.connection.finish(packet_id, true);
        }
        // A client that always has a message must not keep other tasks from running.
        tokio::task::consume_budget().await;
        poll_fn(|context| self.poll_receive(context)).await
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Result<Message, Error>> {
        self.client.inbox.receiver.register(context.waker());
        if self.expiry.as_mut().is_some_and(|expiry| expiry.as_mut().poll(context).is_ready()) {
            self.client.inbox.end(CloseReason::TokenExpired);
        }
        if self.drain.as_mut().is_some_and(|drain| drain.as_mut().poll(context).is_ready()) {
            self.client.inbox.end(CloseReason::Shutdown);
        }
        self.client.check_open()?;

        for _ in 0..2 {
            self.is_brokers_turn = !self.is_brokers_turn;
            if self.is_brokers_turn {
                if let Some(received) = self.take_from_broker() {
                    return Poll::Ready(Ok(received));
                }
            } else if let Poll::Ready(next) = self.followed.poll_next(context) {
                let (topic, payload) = next.map_err(|reason| self.client.close(reason))?;
                return Poll::Ready(Ok(Message { topic, payload: payload.into(), command: None }));
            }
        }
        Poll::Pending
    }

    fn take_from_broker(&mut self) -> Option<Message> {
        let mut outlet = OneMessage(None);
        // If more messages wait, the next call takes them.
        let _ = self.client.connection.flush(&mut outlet);
        let (message, packet_id) = outlet.0?;
        self.unfinished = packet_id;
        COUNTERS.delivered.increment(1);
        let command = self.client.command_in(&message.topic);
        Some(Message { topic: message.topic.to_string(), payload: message.payload.to_vec(), command })
    }

    /// Checks that the session is open, and counts a message of the client for `limits.messages_per_second`.
    fn take_turn(&mut self) -> Result<(), Error> {
        self.client.check_open()?;
        let rate = NonZeroU32::new(self.client.gateway.core.settings.load().config.limits.messages_per_second);
        if let Some(rate) = rate {
            let taken = RateLimit::per_second(rate).take(self.rate_used_until, Instant::now(), 1);
            self.rate_used_until = taken.map_err(|_| self.client.close(CloseReason::MessageRate))?;
        }
        Ok(())
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Session").field(&self.name()).finish()
    }
}

impl LoggedIn {
    fn close(&self, reason: CloseReason) -> Error {
        self.inbox.end(reason);
        self.connection.close();
        Error::closed(self.inbox.ended().unwrap_or(reason))
    }

    fn check_open(&self) -> Result<(), Error> {
        let expired = self.inbox.expires_at().filter(|at| *at <= Instant::now()).map(|_| CloseReason::TokenExpired);
        self.inbox.ended().or(expired).map_or(Ok(()), |reason| Err(self.close(reason)))
    }

    fn device(&self) -> Option<&str> {
        self.principal.name().map(|name| &**name).filter(|name| is_device_name(name))
    }

    /// The number of a command to this client. A client with the scope `devices` may also read the commands to others.
    fn command_in(&self, topic: &str) -> Option<u64> {
        topic.strip_prefix("device/")?.strip_prefix(self.device()?)?.strip_prefix("/commands/")?.parse().ok()
    }

    fn may_subscribe(&self, filter: &Filter) -> Result<Option<ReadPermit>, Reason> {
        self.gateway.devices.may_subscribe(&self.principal, filter)
    }

    /// Checks the permission to publish on a topic. Returns whether the topic belongs to a user.
    fn may_send(&self, topic: &str) -> Result<bool, Reason> {
        // For MQTT clients, the decoder of packets checks this.
        if !fits_mqtt(topic) || !is_valid_topic(topic) {
            return Err(Reason::InvalidTopic);
        }
        match TopicRules(&self.gateway.core.settings.load()).may_publish(&self.principal, topic)? {
            (name, None) => Ok(is_to_user(&name)),
            (_, Some(_room)) => Err(Reason::NotAuthorized),
        }
    }

    async fn subscribe_to_commands(&self) -> Result<(), Error> {
        let filter = self.device().and_then(|device| Filter::new(&format!("device/{device}/commands/#")).ok());
        match filter.filter(|filter| self.may_subscribe(filter).is_ok()) {
            Some(filter) => self.subscribe(filter).await,
            None => Ok(()),
        }
    }

    /// Subscribes to topics of the kind `topic`, which the client may read.
    async fn subscribe(&self, filter: Filter) -> Result<(), Error> {
        let route = route_of(&self.principal, &filter, None);
        let subscribed = Subscribed {
            filter,
            qos: Qos::AtLeastOnce,
            no_local: false,
            retain_as_published: false,
            retain_handling: RetainHandling::Always,
            number: None,
        };

        let added = self.connection.subscribe(subscribed.clone(), route).map_err(|refusal| match refusal {
            SubscribeRefusal::TooMany => {
                Error::reported("too_many_topics", "the session has as many filters as mqtt.filters allows")
            }
            SubscribeRefusal::Closed => self.close(CloseReason::Disconnected),
        })?;
        if let Some(confirmed) = self.connection.subscriptions_confirmed(added.is_unknown) {
            confirmed.await;
        }
        self.connection.start(subscribed, added.is_new);
        Ok(())
    }
}

/// Takes one message from a session, with its packet identifier.
struct OneMessage(Option<(Arc<BrokerMessage>, Option<u16>)>);

impl Outlet for OneMessage {
    fn has_room(&mut self) -> bool {
        self.0.is_none()
    }

    fn send(&mut self, queued: &Queued, packet_id: Option<u16>, _is_repeat: bool, _now: u64) -> bool {
        self.0 = Some((Arc::clone(&queued.message), packet_id));
        true
    }

    /// Only messages with QoS 2 are released, and the session subscribes with QoS 1.
    fn release(&mut self, _packet_id: u16) {}
}

/// Whether MQTT clients could get a message on this topic.
fn fits_mqtt(topic: &str) -> bool {
    u16::try_from(topic.len()).is_ok() && !topic.contains('\0') && !has_too_many_levels(topic)
}

fn parse_filter(text: &str) -> Result<Filter, Error> {
    Filter::new(text).ok().filter(|_| fits_mqtt(text)).ok_or_else(|| denied(Reason::InvalidFilter, text))
}

fn denied(reason: Reason, topic: &str) -> Error {
    let topic = ShownTopic(topic);
    match reason {
        Reason::NotAuthorized => Error::reported("forbidden", format!("the client has no permission for {topic}")),
        GUARD_MISSING => Error::reported("busy", format!("the node does not have the guard of {topic}")),
        _ => Error::reported("invalid_topic", format!("{topic} is not a topic such as \"sensors/7\"")),
    }
}
