//! The task of a client. It does the I/O that the state machine decides on.

use std::{
    collections::{HashMap, VecDeque},
    future::{self, Future},
    time::{Duration, Instant},
};

use futures_util::{SinkExt, StreamExt};
use serde_json::Value;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};
use tokio_tungstenite::tungstenite::{
    Error, Message,
    protocol::{CloseFrame, frame::coding::CloseCode},
};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::{Answer, CallError, Link};
use crate::{
    Disconnect, Event, Options, Params,
    state_machine::{Action, CallId, Settings, StateMachine},
    transport::{self, Socket},
    wire,
};

/// How long the closing handshake may take.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A connection that ends sooner counts as a failed attempt. This prevents fast reconnects to a server that accepts and closes at once.
const STABLE_AFTER: Duration = Duration::from_secs(5);

/// Requests of [`Client`](super::Client) and [`Channel`](super::Channel).
#[derive(Debug)]
pub(super) enum Command {
    Join { topic: String, params: Params, events: mpsc::Sender<Event>, answer: oneshot::Sender<Answer> },
    Push { topic: String, event: String, payload: Value, answer: oneshot::Sender<Answer> },
    Leave { topic: String },
}

#[derive(Debug)]
struct PendingCall {
    answer: oneshot::Sender<Answer>,
    /// The topic of a join. It is left if the join fails.
    joins: Option<String>,
}

pub(super) struct Driver {
    options: Options,
    state_machine: StateMachine,
    random: fastrand::Rng,
    commands: mpsc::Receiver<Command>,
    link: watch::Sender<Link>,
    cancel: CancellationToken,
    last_call: u64,
    pending_calls: HashMap<CallId, PendingCall>,
    consumers: HashMap<String, mpsc::Sender<Event>>,
    /// Messages to send, in order.
    outbox: VecDeque<String>,
    /// Events for consumers whose queue is full. While there are any, the socket is not read. So the list only grows by the events of one
    /// message and of one disconnect.
    undelivered: VecDeque<(String, Event)>,
}

impl Driver {
    pub(super) fn new(
        options: Options,
        commands: mpsc::Receiver<Command>,
        link: watch::Sender<Link>,
        cancel: CancellationToken,
    ) -> Self {
        let rejoin = options.reconnect.unwrap_or_default();
        let settings = Settings { heartbeat: options.heartbeat, timeout: options.timeout, rejoin };
        Self {
            state_machine: StateMachine::new(settings, fastrand::Rng::new()),
            random: fastrand::Rng::new(),
            options,
            commands,
            link,
            cancel,
            last_call: 0,
            pending_calls: HashMap::new(),
            consumers: HashMap::new(),
            outbox: VecDeque::new(),
            undelivered: VecDeque::new(),
        }
    }

    /// Runs the connection, and reconnects until the connection is closed for good.
    pub(super) async fn run(mut self, socket: Socket) {
        let mut socket = socket;
        let mut failures = 0;
        loop {
            let opened_at = now();
            self.state_machine.connected(opened_at);
            let why = self.run_connection(socket).await;
            debug!(%why, "connection ended");
            self.state_machine.disconnected(&why);
            self.outbox.clear();
            if now().duration_since(opened_at) > STABLE_AFTER {
                failures = 0;
            }
            match self.reconnect(why, &mut failures).await {
                Ok(next) => socket = next,
                Err(why) => {
                    self.state_machine.ended(&why);
                    self.run_actions();
                    self.link.send_replace(Link::Closed(why));
                    return;
                }
            }
            self.link.send_replace(Link::Up);
        }
    }

    /// Reconnects. Returns `Err` if there will be no further connection.
    async fn reconnect(&mut self, mut why: Disconnect, failures: &mut u32) -> Result<Socket, Disconnect> {
        // Two devices that reconnected after the session limit would keep displacing each other.
        let is_limited = matches!(&why, Disconnect::Closed { reason, .. } if reason == "session_limit");
        let Some(backoff) = self.options.reconnect.filter(|_| why != Disconnect::Local && !is_limited) else {
            return Err(why);
        };
        loop {
            let retry_in = backoff.delay(*failures, &mut self.random);
            self.link.send_replace(Link::Down { why: why.clone(), attempt: *failures, retry_in });
            *failures = failures.saturating_add(1);
            let options = self.options.clone();
            let attempt = async move {
                tokio::time::sleep(retry_in).await;
                transport::open(&options).await
            };
            match self.run_offline(Box::pin(attempt)).await {
                Some(Ok(socket)) => return Ok(socket),
                Some(Err(error)) if error.is_final() => return Err(Disconnect::Refused(error.to_string())),
                Some(Err(error)) => why = Disconnect::Lost(error.to_string()),
                None => return Err(Disconnect::Local),
            }
        }
    }

    /// Handles commands while `attempt` runs. Returns `None` if the client was closed or dropped.
    async fn run_offline<T>(&mut self, mut attempt: impl Future<Output = T> + Unpin) -> Option<T> {
        loop {
            self.run_actions();
            let (next_deadline, consumer_ready) = (self.next_deadline(), self.consumer_ready());
            tokio::select! {
                () = self.cancel.cancelled() => return None,
                result = &mut attempt => return Some(result),
                command = self.commands.recv() => self.handle_command(command?),
                () = next_deadline => self.state_machine.tick(now(), false),
                () = consumer_ready => self.deliver_waiting(),
            }
        }
    }

    /// Runs one connection until it ends. The socket is dropped with it.
    async fn run_connection(&mut self, mut socket: Socket) -> Disconnect {
        loop {
            if let Some(why) = self.run_actions() {
                return why;
            }
            if let Err(why) = self.flush(&mut socket).await {
                return why;
            }
            let reading = self.undelivered.is_empty();
            let (next_deadline, consumer_ready) = (self.next_deadline(), self.consumer_ready());
            tokio::select! {
                () = self.cancel.cancelled() => {
                    close_socket(socket).await;
                    return Disconnect::Local;
                }
                command = self.commands.recv() => match command {
                    Some(command) => self.handle_command(command),
                    None => return Disconnect::Local,
                },
                () = next_deadline => self.state_machine.tick(now(), reading),
                () = consumer_ready => self.deliver_waiting(),
                frame = socket.next(), if reading => {
                    if let Err(why) = self.receive(frame) {
                        // If the server sent a close frame, the library has prepared the answer. Send it.
                        let _ = timeout(CLOSE_TIMEOUT, socket.flush()).await;
                        return why;
                    }
                }
            }
        }
    }

    fn receive(&mut self, frame: Option<Result<Message, Error>>) -> Result<(), Disconnect> {
        let message = match frame {
            Some(Ok(Message::Text(text))) => wire::decode_text(text.as_str()),
            Some(Ok(Message::Binary(data))) => wire::decode_binary(&data),
            Some(Ok(Message::Close(frame))) => return Err(closed(frame)),
            // The library answers pings. It never returns raw frames.
            Some(Ok(Message::Ping(_) | Message::Pong(_) | Message::Frame(_))) => return Ok(()),
            Some(Err(error)) => return Err(Disconnect::Lost(error.to_string())),
            None => return Err(Disconnect::Lost("the connection ended without a close frame".to_owned())),
        };
        let message = message.map_err(|error| Disconnect::Garbled(error.to_string()))?;
        self.state_machine.received(message, now());
        Ok(())
    }

    async fn flush(&mut self, socket: &mut Socket) -> Result<(), Disconnect> {
        if self.outbox.is_empty() {
            return Ok(());
        }
        let send = async {
            while let Some(text) = self.outbox.pop_front() {
                socket.feed(Message::text(text)).await?;
            }
            socket.flush().await
        };
        match timeout(self.options.timeout, send).await {
            Ok(sent) => sent.map_err(|error| Disconnect::Lost(error.to_string())),
            Err(_) => Err(Disconnect::Lost("the server does not read what is sent".to_owned())),
        }
    }

    fn handle_command(&mut self, command: Command) {
        match command {
            Command::Join { topic, params, events, answer } => self.handle_join(topic, params, events, answer),
            Command::Push { topic, event, payload, answer } => {
                let call = self.register_call(answer, None);
                self.state_machine.push(call, &topic, &event, &payload, now());
            }
            Command::Leave { topic } => {
                self.consumers.remove(&topic);
                self.undelivered.retain(|(waiting, _)| *waiting != topic);
                self.state_machine.leave(&topic);
            }
        }
    }

    fn handle_join(
        &mut self,
        topic: String,
        params: Params,
        events: mpsc::Sender<Event>,
        answer: oneshot::Sender<Answer>,
    ) {
        match self.consumers.get(&topic) {
            Some(consumer) if consumer.is_closed() => self.handle_command(Command::Leave { topic: topic.clone() }),
            Some(_) => {
                let _ = answer.send(Err(CallError::AlreadyJoined));
                return;
            }
            None => {}
        }
        self.consumers.insert(topic.clone(), events);
        let call = self.register_call(answer, Some(topic.clone()));
        self.state_machine.join(call, &topic, params, now());
    }

    fn register_call(&mut self, answer: oneshot::Sender<Answer>, joins: Option<String>) -> CallId {
        self.last_call += 1;
        let call = CallId(self.last_call);
        self.pending_calls.insert(call, PendingCall { answer, joins });
        call
    }

    /// Executes the actions of the state machine that need no waiting. Returns a reason if the connection must be dropped.
    fn run_actions(&mut self) -> Option<Disconnect> {
        while let Some(action) = self.state_machine.poll() {
            match action {
                Action::Send(text) => self.outbox.push_back(text),
                Action::Deliver(topic, event) => self.deliver(topic, event),
                Action::Answer(call, answer) => self.answer(call, answer),
                Action::Drop(why) => return Some(why),
            }
        }
        None
    }

    fn answer(&mut self, call: CallId, answer: Answer) {
        let Some(pending) = self.pending_calls.remove(&call) else { return };
        let failed = answer.is_err();
        // If the caller no longer waits for a join, there is no channel to read from, so the topic is left.
        let abandoned = pending.answer.send(answer).is_err();
        if let Some(topic) = pending.joins.filter(|_| failed || abandoned) {
            self.consumers.remove(&topic);
            self.state_machine.leave(&topic);
        }
    }

    fn deliver(&mut self, topic: String, event: Event) {
        if !self.undelivered.is_empty() {
            return self.undelivered.push_back((topic, event));
        }
        let last = event == Event::Ended;
        let Some(consumer) = self.consumers.get(&topic) else { return };
        match consumer.try_send(event) {
            Ok(()) if last => drop(self.consumers.remove(&topic)),
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(event)) => self.undelivered.push_back((topic, event)),
            Err(mpsc::error::TrySendError::Closed(_)) => {
                self.consumers.remove(&topic);
                self.state_machine.leave(&topic);
            }
        }
    }

    /// Delivers waiting events until a queue is full.
    fn deliver_waiting(&mut self) {
        let waiting = std::mem::take(&mut self.undelivered);
        for (topic, event) in waiting {
            self.deliver(topic, event);
        }
    }

    /// Waits until the first waiting event can be delivered. If there is none, it waits for ever.
    fn consumer_ready(&self) -> impl Future<Output = ()> + use<> {
        let waiting = self.undelivered.front().map(|(topic, _)| self.consumers.get(topic).cloned());
        async move {
            match waiting {
                Some(Some(consumer)) => drop(consumer.reserve().await),
                Some(None) => {}
                None => future::pending().await,
            }
        }
    }

    fn next_deadline(&self) -> impl Future<Output = ()> + use<> {
        let next_deadline = self.state_machine.next_deadline();
        async move {
            match next_deadline {
                Some(at) => tokio::time::sleep_until(at.into()).await,
                None => future::pending().await,
            }
        }
    }
}

/// The clock of the runtime, which tests can pause.
fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

fn closed(frame: Option<CloseFrame>) -> Disconnect {
    match frame {
        Some(frame) => Disconnect::Closed { code: frame.code.into(), reason: frame.reason.as_str().to_owned() },
        None => Disconnect::Closed { code: 1005, reason: String::new() },
    }
}

async fn close_socket(mut socket: Socket) {
    let handshake = async {
        let frame = CloseFrame { code: CloseCode::Normal, reason: "".into() };
        socket.close(Some(frame)).await?;
        while let Some(frame) = socket.next().await {
            frame?;
        }
        Ok::<_, Error>(())
    };
    if timeout(CLOSE_TIMEOUT, handshake).await.is_err() {
        debug!("the server did not complete the closing handshake");
    }
}
