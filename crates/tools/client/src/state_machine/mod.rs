//! The protocol logic of a client, without I/O: joins, replies, timeouts, heartbeats and rejoins.
//!
//! [`StateMachine`] takes events together with their time, and returns [`Action`]s that the driver executes in order.

#[cfg(test)]
mod tests;

use std::{
    collections::{HashMap, VecDeque},
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use serde_json::Value;
use tickwire_channels::{
    message::Payload,
    serializer::{CLOSE, ERROR, JOIN, LEAVE},
};

use crate::{
    Backoff, CallError,
    wire::{Body, Incoming, Outgoing},
};

/// The parameters of a join. They are computed again for each join, so that a resuming channel can send its position.
#[derive(Clone)]
pub struct Params(Arc<dyn Fn() -> Value + Send + Sync>);

impl Params {
    /// Parameters that `make` computes for each join.
    pub fn from_fn(make: impl Fn() -> Value + Send + Sync + 'static) -> Self {
        Self(Arc::new(make))
    }

    /// No parameters.
    #[must_use]
    pub fn none() -> Self {
        Self::from(Value::Object(serde_json::Map::new()))
    }
}

impl From<Value> for Params {
    fn from(value: Value) -> Self {
        Self::from_fn(move || value.clone())
    }
}

impl fmt::Debug for Params {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Params({})", (self.0)())
    }
}

/// Why a connection ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Disconnect {
    /// The server closed the connection.
    #[error("closed by the server: {code} {reason}")]
    Closed {
        /// The WebSocket close code, or 1005 if the server sent none.
        code: u16,
        /// The reason, a stable code (`docs/codes.md`).
        reason: String,
    },
    /// The connection was lost.
    #[error("connection lost: {0}")]
    Lost(String),
    /// The server did not answer a heartbeat.
    #[error("the server did not answer a heartbeat")]
    Silent,
    /// The server sent an invalid message.
    #[error("the server sent an invalid message: {0}")]
    Garbled(String),
    /// The server refused the reconnect.
    #[error("{0}")]
    Refused(String),
    /// This client closed the connection.
    #[error("closed by this client")]
    Local,
}

/// Why a channel is interrupted. The client joins it again automatically.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Interruption {
    /// The connection ended.
    Disconnected(Disconnect),
    /// The channel crashed on the server.
    Crashed,
    /// The server refused to join the topic again.
    Refused(Payload),
    /// The server did not reply in time when the topic was joined again.
    TimedOut,
}

/// An event of a joined channel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The topic was joined again after an interruption.
    Rejoined(Payload),
    /// The server sent a message.
    Message {
        /// The name of the event.
        event: String,
        /// The payload.
        payload: Payload,
    },
    /// The channel is interrupted. No messages arrive until the next [`Rejoined`](Event::Rejoined).
    Interrupted(Interruption),
    /// The server closed the channel. It will not be joined again.
    Ended,
}

/// Identifies a call that waits for a reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct CallId(pub(crate) u64);

/// An action for the driver.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Send a text message.
    Send(String),
    /// Deliver an event to the consumer of a topic.
    Deliver(String, Event),
    /// Return the result of a call.
    Answer(CallId, Result<Payload, CallError>),
    /// Drop the connection, because it is no longer usable.
    Drop(Disconnect),
}

/// The options that the state machine needs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Settings {
    pub(crate) heartbeat: Duration,
    pub(crate) timeout: Duration,
    /// The pauses between joins of a channel that crashed or was refused.
    pub(crate) rejoin: Backoff,
}

#[derive(Debug)]
enum JoinState {
    /// Not joined. The next join is sent at `until`, or when the client reconnects if that is `None`.
    Waiting {
        until: Option<Instant>,
    },
    Joining {
        join_ref: u64,
    },
    Joined {
        join_ref: u64,
    },
}

#[derive(Debug)]
struct ChannelState {
    params: Params,
    state: JoinState,
    /// The call that waits for the first join, and its deadline.
    first_join: Option<(CallId, Instant)>,
    failures: u32,
}

#[derive(Debug)]
struct Pending {
    topic: String,
    kind: PendingKind,
    deadline: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PendingKind {
    Join,
    Call(CallId),
}

#[derive(Debug)]
struct Heartbeat {
    next: Instant,
    unanswered: Option<u64>,
}

/// The state machine of a client. See the module.
#[derive(Debug)]
pub(crate) struct StateMachine {
    settings: Settings,
    random: fastrand::Rng,
    last_ref: u64,
    /// `None` while there is no connection.
    heartbeat: Option<Heartbeat>,
    channels: HashMap<String, ChannelState>,
    pending: HashMap<u64, Pending>,
    /// The next deadline, or an earlier time. It is exact after each tick.
    next_deadline: Option<Instant>,
    actions: VecDeque<Action>,
}

impl StateMachine {
    pub(crate) fn new(settings: Settings, random: fastrand::Rng) -> Self {
        Self {
            settings,
            random,
            last_ref: 0,
            heartbeat: None,
            channels: HashMap::new(),
            pending: HashMap::new(),
            next_deadline: None,
            actions: VecDeque::new(),
        }
    }

    /// The next action.
    pub(crate) fn poll(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// When [`tick`](Self::tick) must be called next.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.next_deadline
    }

    /// The connection is open. All channels are joined.
    pub(crate) fn connected(&mut self, now: Instant) {
        let next = now + self.settings.heartbeat;
        self.heartbeat = Some(Heartbeat { next, unanswered: None });
        self.wake_at(next);
        let topics: Vec<String> = self.channels.keys().cloned().collect();
        for topic in topics {
            self.send_join(&topic, now);
        }
    }

    /// The connection is lost. Unanswered pushes fail, and channels wait for the next connection.
    pub(crate) fn disconnected(&mut self, why: &Disconnect) {
        if self.heartbeat.take().is_none() {
            return;
        }
        for (_, pending) in self.pending.drain() {
            if let PendingKind::Call(call) = pending.kind {
                self.actions.push_back(Action::Answer(call, Err(CallError::Disconnected(why.clone()))));
            }
        }
        for (topic, channel) in &mut self.channels {
            let was_joined = matches!(channel.state, JoinState::Joined { .. });
            channel.state = JoinState::Waiting { until: None };
            if was_joined {
                let event = Event::Interrupted(Interruption::Disconnected(why.clone()));
                self.actions.push_back(Action::Deliver(topic.clone(), event));
            }
        }
    }

    /// The connection is closed for good. All calls and channels end.
    pub(crate) fn ended(&mut self, why: &Disconnect) {
        self.disconnected(why);
        for (topic, channel) in self.channels.drain() {
            match channel.first_join {
                Some((call, _)) => {
                    self.actions.push_back(Action::Answer(call, Err(CallError::Disconnected(why.clone()))));
                }
                None => self.actions.push_back(Action::Deliver(topic, Event::Ended)),
            }
        }
    }

    /// Joins a topic.
    pub(crate) fn join(&mut self, call: CallId, topic: &str, params: Params, now: Instant) {
        if self.channels.contains_key(topic) {
            return self.actions.push_back(Action::Answer(call, Err(CallError::AlreadyJoined)));
        }
        let deadline = now + self.settings.timeout;
        self.wake_at(deadline);
        let state = JoinState::Waiting { until: None };
        let channel = ChannelState { params, state, first_join: Some((call, deadline)), failures: 0 };
        self.channels.insert(topic.to_owned(), channel);
        if self.heartbeat.is_some() {
            self.send_join(topic, now);
        }
    }

    /// Sends an event and expects a reply.
    pub(crate) fn push(&mut self, call: CallId, topic: &str, event: &str, payload: &Value, now: Instant) {
        let Some(ChannelState { state: JoinState::Joined { join_ref }, .. }) = self.channels.get(topic) else {
            return self.actions.push_back(Action::Answer(call, Err(CallError::NotJoined)));
        };
        let join_ref = Some(*join_ref);
        let msg_ref = self.next_ref();
        self.actions.push_back(Action::Send(Outgoing { join_ref, msg_ref, topic, event, payload }.encode()));
        self.expect_reply(msg_ref, topic, PendingKind::Call(call), now);
    }

    /// Leaves a topic, because its consumer left it or was dropped.
    pub(crate) fn leave(&mut self, topic: &str) {
        let Some(channel) = self.channels.remove(topic) else { return };
        if let JoinState::Joining { join_ref } | JoinState::Joined { join_ref } = channel.state {
            self.send_leave(topic, join_ref);
        }
        if let Some((call, _)) = channel.first_join {
            self.actions.push_back(Action::Answer(call, Err(CallError::NotJoined)));
        }
        self.fail_calls(topic, &CallError::NotJoined);
    }

    /// Handles a message from the server.
    pub(crate) fn received(&mut self, message: Incoming, now: Instant) {
        match message.body {
            Body::Reply { ok, response } => {
                let Some(msg_ref) = message.msg_ref.and_then(|text| text.parse().ok()) else { return };
                self.replied(msg_ref, ok, response, now);
            }
            Body::Event { event, payload } => {
                self.pushed(&message.topic, message.join_ref.as_deref(), event, payload, now);
            }
        }
    }

    fn replied(&mut self, msg_ref: u64, ok: bool, response: Payload, now: Instant) {
        if let Some(heartbeat) = &mut self.heartbeat
            && heartbeat.unanswered == Some(msg_ref)
        {
            heartbeat.unanswered = None;
        }
        let Some(Pending { topic, kind, .. }) = self.pending.remove(&msg_ref) else { return };
        match kind {
            PendingKind::Call(call) => {
                let answer = if ok { Ok(response) } else { Err(CallError::Refused(response)) };
                self.actions.push_back(Action::Answer(call, answer));
            }
            PendingKind::Join => self.join_answered(&topic, msg_ref, ok, response, now),
        }
    }

    fn join_answered(&mut self, topic: &str, msg_ref: u64, ok: bool, response: Payload, now: Instant) {
        let Some(channel) = self.channels.get_mut(topic) else { return };
        if !matches!(channel.state, JoinState::Joining { join_ref } if join_ref == msg_ref) {
            return;
        }
        let first_join = channel.first_join.take();
        if ok {
            channel.state = JoinState::Joined { join_ref: msg_ref };
            channel.failures = 0;
            self.actions.push_back(match first_join {
                Some((call, _)) => Action::Answer(call, Ok(response)),
                None => Action::Deliver(topic.to_owned(), Event::Rejoined(response)),
            });
        } else if let Some((call, _)) = first_join {
            self.channels.remove(topic);
            self.actions.push_back(Action::Answer(call, Err(CallError::Refused(response))));
        } else {
            self.interrupt(topic, Interruption::Refused(response), now);
        }
    }

    fn pushed(&mut self, topic: &str, join_ref: Option<&str>, event: String, payload: Payload, now: Instant) {
        let Some(ChannelState { state: JoinState::Joined { join_ref: current }, .. }) = self.channels.get(topic) else {
            return;
        };
        if join_ref.is_some_and(|join_ref| join_ref.parse() != Ok(*current)) {
            return;
        }
        match event.as_str() {
            CLOSE => {
                self.channels.remove(topic);
                self.fail_calls(topic, &CallError::NotJoined);
                self.actions.push_back(Action::Deliver(topic.to_owned(), Event::Ended));
            }
            ERROR => {
                self.fail_calls(topic, &CallError::Crashed);
                self.interrupt(topic, Interruption::Crashed, now);
            }
            _ => self.actions.push_back(Action::Deliver(topic.to_owned(), Event::Message { event, payload })),
        }
    }

    /// Handles all deadlines that have passed. `reading` is `false` while the driver does not read the socket. Then a missing heartbeat
    /// reply does not mean that the server is gone.
    pub(crate) fn tick(&mut self, now: Instant, reading: bool) {
        if self.next_deadline.is_none_or(|next_deadline| next_deadline > now) {
            return;
        }
        self.check_heartbeat(now, reading);
        self.fail_overdue(now);
        let due = |channel: &ChannelState| match channel.state {
            JoinState::Waiting { until } => until.is_some_and(|until| until <= now),
            _ => false,
        };
        let topics: Vec<String> =
            self.channels.iter().filter(|(_, channel)| due(channel)).map(|(topic, _)| topic.clone()).collect();
        for topic in topics {
            self.send_join(&topic, now);
        }
        self.next_deadline = self.earliest_deadline();
    }

    fn check_heartbeat(&mut self, now: Instant, reading: bool) {
        let msg_ref = self.last_ref + 1;
        let Some(heartbeat) = self.heartbeat.as_mut().filter(|heartbeat| heartbeat.next <= now) else { return };
        if heartbeat.unanswered.is_some() && reading {
            return self.actions.push_back(Action::Drop(Disconnect::Silent));
        }
        heartbeat.next = now + self.settings.heartbeat;
        heartbeat.unanswered = Some(msg_ref);
        self.last_ref = msg_ref;
        self.actions.push_back(Action::Send(Outgoing::heartbeat(msg_ref)));
    }

    /// Fails all calls and joins without a reply in time.
    fn fail_overdue(&mut self, now: Instant) {
        let late: Vec<u64> =
            self.pending.iter().filter(|(_, pending)| pending.deadline <= now).map(|(msg_ref, _)| *msg_ref).collect();
        for msg_ref in late {
            let Some(Pending { topic, kind, .. }) = self.pending.remove(&msg_ref) else { continue };
            match kind {
                PendingKind::Call(call) => self.actions.push_back(Action::Answer(call, Err(CallError::TimedOut))),
                PendingKind::Join => {
                    // Leave the topic, because the server may still complete the join.
                    self.send_leave(&topic, msg_ref);
                    if self.channels.get(&topic).is_some_and(|channel| channel.first_join.is_none()) {
                        self.interrupt(&topic, Interruption::TimedOut, now);
                    }
                }
            }
        }
        let too_late = |channel: &mut ChannelState| channel.first_join.is_some_and(|(_, deadline)| deadline <= now);
        let given_up: Vec<_> = self.channels.extract_if(|_, channel| too_late(channel)).collect();
        for (topic, ChannelState { state, first_join, .. }) in given_up {
            // The join was sent later than its call began, so its own deadline has not passed yet.
            if let JoinState::Joining { join_ref } = state
                && self.pending.contains_key(&join_ref)
            {
                self.send_leave(&topic, join_ref);
            }
            if let Some((call, _)) = first_join {
                self.actions.push_back(Action::Answer(call, Err(CallError::TimedOut)));
            }
        }
    }

    /// A channel is no longer joined. It is joined again after a pause.
    fn interrupt(&mut self, topic: &str, why: Interruption, now: Instant) {
        let Some(channel) = self.channels.get_mut(topic) else { return };
        let until = now + self.settings.rejoin.delay(channel.failures, &mut self.random);
        channel.failures = channel.failures.saturating_add(1);
        channel.state = JoinState::Waiting { until: Some(until) };
        self.wake_at(until);
        self.actions.push_back(Action::Deliver(topic.to_owned(), Event::Interrupted(why)));
    }

    fn send_join(&mut self, topic: &str, now: Instant) {
        let join_ref = self.next_ref();
        let Some(channel) = self.channels.get_mut(topic) else { return };
        channel.state = JoinState::Joining { join_ref };
        let payload = (channel.params.0)();
        let message = Outgoing { join_ref: Some(join_ref), msg_ref: join_ref, topic, event: JOIN, payload: &payload };
        self.actions.push_back(Action::Send(message.encode()));
        self.expect_reply(join_ref, topic, PendingKind::Join, now);
    }

    /// Leaves a topic. The reply is ignored.
    fn send_leave(&mut self, topic: &str, join_ref: u64) {
        let msg_ref = self.next_ref();
        let payload = Value::Object(serde_json::Map::new());
        let message = Outgoing { join_ref: Some(join_ref), msg_ref, topic, event: LEAVE, payload: &payload };
        self.actions.push_back(Action::Send(message.encode()));
        self.pending.remove(&join_ref);
    }

    fn fail_calls(&mut self, topic: &str, error: &CallError) {
        let of_topic = |pending: &Pending| pending.topic == topic && pending.kind != PendingKind::Join;
        for (_, pending) in self.pending.extract_if(|_, pending| of_topic(pending)) {
            if let PendingKind::Call(call) = pending.kind {
                self.actions.push_back(Action::Answer(call, Err(error.clone())));
            }
        }
    }

    fn expect_reply(&mut self, msg_ref: u64, topic: &str, kind: PendingKind, now: Instant) {
        let deadline = now + self.settings.timeout;
        self.wake_at(deadline);
        self.pending.insert(msg_ref, Pending { topic: topic.to_owned(), kind, deadline });
    }

    fn next_ref(&mut self) -> u64 {
        self.last_ref += 1;
        self.last_ref
    }

    fn wake_at(&mut self, at: Instant) {
        self.next_deadline = Some(self.next_deadline.map_or(at, |next_deadline| next_deadline.min(at)));
    }

    fn earliest_deadline(&self) -> Option<Instant> {
        let heartbeat = self.heartbeat.iter().map(|heartbeat| heartbeat.next);
        let replies = self.pending.values().map(|pending| pending.deadline);
        let channels = self.channels.values().flat_map(|channel| {
            let rejoin = match channel.state {
                JoinState::Waiting { until } => until,
                _ => None,
            };
            [rejoin, channel.first_join.map(|(_, deadline)| deadline)].into_iter().flatten()
        });
        heartbeat.chain(replies).chain(channels).min()
    }
}
