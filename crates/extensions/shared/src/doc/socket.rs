//! WebSockets of `y-websocket` and `@hocuspocus/provider`.

use std::{
    collections::{HashMap, HashSet},
    future::poll_fn,
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    FutureExt as _, SinkExt as _, StreamExt as _,
    future::BoxFuture,
    stream::{FuturesOrdered, FuturesUnordered},
};
use tickwire_access::{
    gate,
    permissions::{Action, Actor},
    revocations::{Revocation, RevocationWatch},
    sessions::{SESSION_LIMIT, SESSION_LIMIT_CLOSE, SessionOrigin, UserSession, UserSessions},
    settings::SettingsHandle,
};
use tickwire_auth::Principal;
use tickwire_channels::SocketInfo;
use tickwire_market::Answer;
use tickwire_pubsub::{Delivery, OriginId, Payload, ReaderEnd, ReaderHub, ReaderQueue, Topic};
use tickwire_runtime::telemetry;
use tickwire_timing::RateLimit;
use tickwire_yjs::{
    Message, SyncMessage, hocuspocus,
    hocuspocus::{Frame, Scope},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::watch,
    time::Instant,
};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{Error as WebSocketError, Message as WebSocketMessage},
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{DocProblem, DocSession, Documents, Reaction, SocketEnd, library::Library};
use crate::settings::DocConfig;

/// The prefix of a document's topic. The libraries send only the rest of the name.
const PREFIX: &str = "doc:";

/// The number of messages that may wait for a client.
const MESSAGES_MAX: usize = 4_096;

/// The size limit of a document's name, including the session id that Hocuspocus may append.
const NAME_BYTES_MAX: usize = 1_024;

/// The most confirmations for one edit. Hocuspocus needs one message for each change that it has counted, and refused
/// changes would add up without a limit.
const CONFIRMATIONS_MAX: usize = 100_000;

/// How long a client may take to accept a message.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// Both libraries reconnect after 30 seconds without a message.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// How long a client waits for its document. The nodes may not agree about its leader at first.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause before a Hocuspocus client is asked for the edits that a document lacks. It sends all of them each time,
/// so it must not be asked at every keystroke.
const QUESTION_DELAY: Duration = Duration::from_secs(1);

/// Serves the document sockets of a node.
#[derive(Debug)]
pub(crate) struct DocSockets {
    pub(crate) documents: Arc<Documents>,
    pub(crate) settings: SettingsHandle,
    pub(crate) readers: ReaderHub,
    pub(crate) user_sessions: Arc<UserSessions>,
}

/// An edit that a client has sent.
struct SentEdit {
    /// The document as the client names it.
    name: String,
    /// How many of the changes that Hocuspocus counts it contains.
    changes: usize,
}

/// The result of an edit.
type Changed = BoxFuture<'static, (SentEdit, Result<(), DocProblem>)>;

/// An event that is rare in comparison with messages.
enum RareEvent {
    /// This time has come.
    Timer(Instant),
    /// It is time to ask for the edits that this document lacks.
    Question(String),
    /// The client's credential was revoked. `None` if it is no longer watched.
    Revoked(Option<Revocation>),
    /// The settings have been replaced.
    Reloaded(watch::Receiver<()>),
    /// The user has too many sessions.
    SessionLimit,
    /// The node stops.
    Shutdown,
}

/// A document that a client has opened.
struct OpenDocument {
    session: DocSession,
    principal: Principal,
    permissions: Option<DropGuard>,
    /// When the token for this document expires.
    expires_at: Option<std::time::Instant>,
    /// How many changes Hocuspocus counts as unsaved, without those that are being applied. Its next sync step 2
    /// contains them all.
    unsaved: usize,
}

impl OpenDocument {
    /// Mirrors the count of unsaved changes that Hocuspocus keeps. Returns how many of them a message contains.
    fn count(&mut self, message: &SyncMessage<'_>) -> usize {
        match message {
            SyncMessage::Step1(_) => {
                // With a step 1, the client resets its count to 1, for the step 2 that it will send.
                self.unsaved = 1;
                0
            }
            SyncMessage::Step2(_) => std::mem::take(&mut self.unsaved),
            SyncMessage::Update(_) => 1,
        }
    }
}

/// One socket.
struct DocSocket<'a, S> {
    parts: Arc<DocSockets>,
    socket: &'a mut WebSocketStream<S>,
    library: Library,
    client: SocketInfo,
    /// Begins with the first document that a user opens, because Hocuspocus sends its token only then.
    user_session: Option<UserSession>,
    queue: ReaderQueue,
    /// The rare events share one set, because `select!` would otherwise register each of them again for every message.
    rare: FuturesUnordered<BoxFuture<'static, RareEvent>>,
    /// The next [`RareEvent::Timer`].
    timer_at: Option<Instant>,
    /// The documents by their names as the client writes them.
    sessions: HashMap<String, OpenDocument>,
    /// Documents that were refused. Only a new token can open them, not their other messages.
    refused: HashSet<String>,
    /// Documents with a [`RareEvent::Question`].
    questions: HashSet<String>,
    changes: FuturesOrdered<Changed>,
    sent_at: Instant,
    received_at: Instant,
    /// The state of the rate limit.
    rate_used_until: std::time::Instant,
}

impl DocSockets {
    /// The size of the largest document that the configuration allows.
    pub(crate) fn bytes_max(&self) -> usize {
        let settings = self.settings.load();
        let sizes = settings.channels.iter().filter_map(|it| Some(it.rule.settings.get::<DocConfig>()?.bytes));
        sizes.max().unwrap_or_default()
    }

    /// Serves a client until one side ends the connection. Returns `None` if the client has ended it.
    pub(crate) async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
        self: Arc<Self>,
        socket: &mut WebSocketStream<S>,
        library: Library,
        client: SocketInfo,
        cancelled: CancellationToken,
    ) -> Option<SocketEnd> {
        let queue = self.readers.queue(MESSAGES_MAX, None);
        let rare = FuturesUnordered::new();
        let permissions = gate::owner(&client).and_then(|owner| self.settings.watch_revocation(&owner.principal()));
        rare.push(next_reload(self.settings.reloads()));
        rare.push(cancelled.cancelled_owned().map(|()| RareEvent::Shutdown).boxed());
        let (sessions, changes) = (HashMap::new(), FuturesOrdered::new());
        let now = Instant::now();
        let mut socket = DocSocket {
            parts: self,
            socket,
            library,
            client,
            queue,
            rare,
            timer_at: None,
            user_session: None,
            sessions,
            refused: HashSet::new(),
            questions: HashSet::new(),
            changes,
            sent_at: now,
            received_at: now,
            rate_used_until: now.into_std(),
        };
        let _permissions = permissions.map(|permissions| socket.watch(permissions));
        let end = socket.run().await;
        if let Some((session, end)) = socket.user_session.as_ref().zip(end.as_ref()) {
            session.end(&end.reason);
        }
        end
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> DocSocket<'_, S> {
    async fn run(&mut self) -> Option<SocketEnd> {
        if let Library::YWebsocket(name) = self.library.clone()
            && let Err(problem) = self.open(&name, None).await
        {
            return Some(problem.into());
        }
        self.set_timer();
        loop {
            let step = tokio::select! {
                received = self.socket.next() => match received {
                    Some(Ok(WebSocketMessage::Binary(bytes))) => match self.count_message() {
                        Ok(()) => self.receive(&bytes).await,
                        Err(end) => Err(end),
                    },
                    Some(Err(WebSocketError::Capacity(error))) => Err(self.too_big(&error)),
                    Some(Ok(WebSocketMessage::Close(_)) | Err(_)) | None => return None,
                    Some(Ok(_)) => Ok(()),
                },
                Some((edit, result)) = self.changes.next() => self.answer_edit(edit, result).await,
                news = self.queue.next() => match news {
                    Ok(news) => self.forward(news).await,
                    Err(ReaderEnd::SlowReader) => Err(SocketEnd::refusal(1013, "slow_consumer")),
                    Err(ReaderEnd::Closed) => Err(SocketEnd::new(1012, "shutdown")),
                },
                Some(event) = self.rare.next() => self.handle_rare_event(event).await,
            };
            if let Err(end) = step {
                return Some(end);
            }
        }
    }

    async fn handle_rare_event(&mut self, event: RareEvent) -> Result<(), SocketEnd> {
        match event {
            RareEvent::Timer(at) if self.timer_at != Some(at) => Ok(()),
            RareEvent::Timer(at) => {
                self.timer_at = None;
                let result = match self.next_due() {
                    // Messages have postponed the deadline since the timer was set.
                    (due_at, _) if due_at > at => Ok(()),
                    (_, None) => self.keep_alive().await,
                    (_, Some((code, reason))) => Err(SocketEnd::new(code, reason)),
                };
                self.set_timer();
                result
            }
            RareEvent::Question(name) => {
                self.questions.remove(&name);
                let question = self.sessions.get(&name).map(|open| open.session.question());
                self.send_about(&name, question.into_iter().collect()).await
            }
            RareEvent::Revoked(Some(Revocation::TokenOutdated)) => Err(SocketEnd::new(1012, "token_expired")),
            RareEvent::Revoked(end) => end.map_or(Ok(()), |_| Err(SocketEnd::new(1001, "disconnected"))),
            RareEvent::Reloaded(reloads) => {
                self.rare.push(next_reload(reloads));
                self.reauthorize().await
            }
            RareEvent::SessionLimit => Err(SocketEnd::refusal(SESSION_LIMIT_CLOSE, SESSION_LIMIT)),
            RareEvent::Shutdown => Err(SocketEnd::new(1012, "shutdown")),
        }
    }

    /// Closes the documents that the client could not open now.
    async fn reauthorize(&mut self) -> Result<(), SocketEnd> {
        let settings = self.parts.settings.load();
        let is_refused = |open: &OpenDocument| {
            let topic = &open.session.guard.topic().name;
            DocConfig::of(&settings, topic).is_none()
                || settings.authorize(Actor::Client(&open.principal), Action::Read, topic).is_err()
        };

        let refused = self.sessions.iter().filter(|(_, open)| is_refused(open));
        for name in Vec::from_iter(refused.map(|(name, _)| name.clone())) {
            self.refuse_document(&name, unauthorized(&"a reload has withdrawn the permission")).await?;
        }
        Ok(())
    }

    /// Closes the socket if this credential is revoked, until the returned guard is dropped.
    fn watch(&self, permissions: RevocationWatch) -> DropGuard {
        let dropped = CancellationToken::new();
        let ended = dropped.clone().run_until_cancelled_owned(poll_fn(move |context| permissions.poll_end(context)));
        self.rare.push(ended.map(RareEvent::Revoked).boxed());
        dropped.drop_guard()
    }

    /// Sets a timer for [`Self::next_due`]. Messages can only postpone that time, so they need not call this.
    fn set_timer(&mut self) {
        let (at, _) = self.next_due();
        if self.timer_at.is_none_or(|earlier| at < earlier) {
            self.timer_at = Some(at);
            self.rare.push(tokio::time::sleep_until(at).map(move |()| RareEvent::Timer(at)).boxed());
        }
    }

    /// The next deadline. It comes with a close code and a reason, or with `None` if only a keep-alive is due.
    fn next_due(&self) -> (Instant, Option<(u16, &'static str)>) {
        let idle_at = self.received_at + self.client.limits.idle_timeout;
        let document_expires_at = self.sessions.values().filter_map(|open| open.expires_at).min();
        let ends = [
            // After the code 1012, the libraries reconnect with the application's newest token.
            (self.client.expires_at, 1012, "token_expired"),
            (document_expires_at, 1012, "token_expired"),
            (self.client.retires_at, 1012, "max_connection_age"),
        ];
        let ends = ends.into_iter().filter_map(|(at, code, reason)| Some((at?.into(), Some((code, reason)))));
        let first = (idle_at, Some((1002, "idle_timeout")));
        ends.chain([(self.sent_at + KEEP_ALIVE, None)])
            .fold(first, |first, next| if next.0 < first.0 { next } else { first })
    }

    /// Applies the limits of the mount to a message.
    fn count_message(&mut self) -> Result<(), SocketEnd> {
        self.received_at = Instant::now();
        let Some(rate) = self.client.limits.messages_per_second else { return Ok(()) };
        let now = self.received_at.into_std();
        self.rate_used_until = RateLimit::per_second(rate).take(self.rate_used_until, now, 1).map_err(|_| {
            telemetry::refused("message_rate", "document socket closed", &"the client sends too many messages");
            SocketEnd::refusal(1008, "message_rate")
        })?;
        Ok(())
    }

    /// A message is larger than any document may be. The rest of the connection cannot be read.
    fn too_big(&self, cause: &dyn std::fmt::Display) -> SocketEnd {
        telemetry::refused("message_too_big", "document socket closed", cause);
        // The two libraries need different close codes to stop resending the message.
        SocketEnd::refusal(if self.library == Library::Hocuspocus { 1009 } else { 4413 }, "message_too_big")
    }

    /// Opens a document for the client.
    async fn open(&mut self, name: &str, token: Option<&str>) -> Result<Scope, DocProblem> {
        let settings = self.parts.settings.load();
        let principal = match token.filter(|token| !token.is_empty()) {
            Some(token) => {
                settings.identify_token(token, self.client.peer.ip()).await.map_err(|error| unauthorized(&error))?
            }
            None => match gate::owner(&self.client) {
                Some(owner) => (*owner.principal()).clone(),
                None => return Err(unauthorized(&"the connection has no owner")),
            },
        };
        if !self.sessions.contains_key(name) && self.sessions.len() >= self.client.limits.channels_max {
            let message = "the connection has as many documents as max_channels allows".to_owned();
            return Err(DocProblem { code: "too_many_documents".to_owned(), message });
        }
        let document = hocuspocus::document_name(name);
        let topic = format!("{PREFIX}{document}");
        let unmatched = |message: String| DocProblem { code: "unmatched_topic".to_owned(), message };
        if settings.is_edge() {
            let message = "an edge node has no documents; connect to the core cluster".to_owned();
            return Err(DocProblem { code: "not_at_edge".to_owned(), message });
        }
        settings.channel_of(&topic).ok_or_else(|| unmatched(format!("{topic:?} matches no [[channel]]")))?;
        let rule = DocConfig::of(&settings, &topic).ok_or_else(|| unmatched(format!("{topic:?} is not a document")))?;
        let client = Actor::Client(&principal);
        settings.authorize(client, Action::Read, &topic).map_err(|error| unauthorized(&error))?;
        let scope = match settings.authorize(client, Action::Send, &topic) {
            Ok(()) => Scope::ReadWrite,
            Err(_) => Scope::ReadOnly,
        };
        let expires_at = gate::expiry(&principal);
        let permissions = self.parts.settings.watch_revocation(&principal).map(|permissions| self.watch(permissions));
        let user = principal.user().map(|user| user.to_string());
        if let Some(open) =
            self.sessions.get_mut(name).filter(|open| open.session.writer.user.as_deref() == user.as_deref())
        {
            // The client has a newer token.
            open.principal = principal;
            open.permissions = permissions;
            open.expires_at = expires_at;
            self.set_timer();
            return Ok(scope);
        }
        let topic = Topic::new(&topic).map_err(|error| unmatched(error.to_string()))?;
        let full = || DocProblem { code: "too_many_documents".to_owned(), message: "the node is full".to_owned() };
        let guard = self.parts.documents.enter(&topic).ok_or_else(full)?;
        let ready = self.parts.documents.ready(guard.topic()).wait();
        if tokio::time::timeout(OPEN_TIMEOUT, ready).await.is_err() {
            return Err(DocProblem { code: "busy".to_owned(), message: "the document cannot be read yet".to_owned() });
        }
        if let Some(subscription) = self.queue.subscribe(&topic) {
            subscription.start(None);
        }
        if self.user_session.is_none() {
            let origin = SessionOrigin::connection("yjs", Some(self.client.peer.ip()));
            self.user_session = self.parts.user_sessions.start(&principal, origin);
            let limited = self.user_session.as_ref().map(|session| session.limited.clone().cancelled_owned());
            self.rare.extend(limited.map(|limited| limited.map(|()| RareEvent::SessionLimit).boxed()));
        }
        // The high bit keeps this from colliding with Phoenix channels, which count from zero.
        let number = fastrand::u64(..) | 1 << 63;
        let writer = self.parts.documents.writer(number, user.as_deref());
        if let Library::YWebsocket(_) = self.library {
            self.queue.set_origin(OriginId(number));
        }
        let session =
            DocSession { guard, rule: Arc::new(rule), writer, has_cursors: false, lacks_edits: Arc::default() };
        self.sessions.insert(name.to_owned(), OpenDocument { session, principal, permissions, expires_at, unsaved: 1 });
        self.set_timer();
        Ok(scope)
    }

    async fn receive(&mut self, bytes: &Bytes) -> Result<(), SocketEnd> {
        if let Library::YWebsocket(name) = &self.library {
            let name = name.clone();
            let message = Message::decode(bytes).map_err(DocProblem::from)?;
            return self.handle(&name, message).await;
        }
        let (name, message) = match Frame::decode(bytes).map_err(DocProblem::from)? {
            Frame::Ping => return self.send(vec![Frame::Pong.encode().into()]).await,
            Frame::Pong => return Ok(()),
            Frame::Message { name, message } => (name, message),
        };
        if name.len() > NAME_BYTES_MAX {
            let message = format!("the name of a document has {} bytes, expected at most {NAME_BYTES_MAX}", name.len());
            return Err(DocProblem { code: "invalid_message".to_owned(), message }.into());
        }
        if let hocuspocus::Message::Token(token) = message {
            return match self.open(name, Some(token)).await {
                Ok(scope) => {
                    self.refused.remove(name);
                    self.send_frame(name, hocuspocus::Message::Authenticated(scope)).await
                }
                Err(problem) => self.refuse_document(name, problem).await,
            };
        }
        let is_new = !self.sessions.contains_key(name) && !self.refused.contains(name);
        // A client without a token sends no authentication message, so its first message opens the document.
        if is_new
            && matches!(message, hocuspocus::Message::Shared(_))
            && let Err(problem) = self.open(name, None).await
        {
            return self.refuse_document(name, problem).await;
        }
        match message {
            hocuspocus::Message::Shared(message) => self.handle(name, message).await,
            hocuspocus::Message::Close(_) => {
                self.sessions.remove(name);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    async fn handle(&mut self, name: &str, message: Message<'_>) -> Result<(), SocketEnd> {
        let Some(open) = self.sessions.get_mut(name) else { return Ok(()) };
        let topic = &open.session.guard.topic().name;
        let settings = self.parts.settings.load();
        let may_write = settings.authorize(Actor::Client(&open.principal), Action::Send, topic).is_ok();
        let changes = if let Message::Sync(message) = &message { open.count(message) } else { 0 };
        let is_update = matches!(message, Message::Sync(SyncMessage::Update(_)));
        if is_update && self.library == Library::Hocuspocus && open.session.lacks_edits.load(Ordering::Relaxed) {
            open.unsaved += changes;
            self.ask_later(name);
            return Ok(());
        }
        let is_edit = is_update || matches!(message, Message::Sync(SyncMessage::Step2(_)));
        let edit = || SentEdit { name: name.to_owned(), changes };
        match open.session.handle(message, may_write) {
            Ok(Reaction::Send(messages)) => self.send_about(name, messages).await,
            Ok(Reaction::SendLater(messages)) => {
                let messages = messages.await;
                self.send_about(name, messages).await
            }
            Ok(Reaction::Ignored) => match self.library {
                Library::YWebsocket(_) => Ok(()),
                Library::Hocuspocus => self.send_frame(name, hocuspocus::Message::SyncStatus(false)).await,
            },
            // Nobody waits for the result of a cursor.
            Ok(Reaction::Changed(_)) if !is_edit => Ok(()),
            Ok(Reaction::Changed(Answer::Ready(result))) => self.answer_edit(edit(), result).await,
            Ok(Reaction::Changed(Answer::Waiting(result))) => {
                let edit = edit();
                self.changes.push_back(Box::pin(async move { (edit, result.await) }));
                Ok(())
            }
            Err(problem) if is_edit => self.answer_edit(edit(), Err(problem)).await,
            Err(problem) => self.refuse_document(name, problem).await,
        }
    }

    /// Reports the result of an edit. Hocuspocus needs a confirmation for each change, and `y-websocket` only refusals.
    async fn answer_edit(&mut self, edit: SentEdit, result: Result<(), DocProblem>) -> Result<(), SocketEnd> {
        match (&self.library, result) {
            (Library::YWebsocket(_), result) => result.map_err(SocketEnd::from),
            (Library::Hocuspocus, Ok(())) => {
                let saved = Frame::Message { name: &edit.name, message: hocuspocus::Message::SyncStatus(true) };
                self.send(vec![saved.encode().into(); edit.changes.min(CONFIRMATIONS_MAX)]).await
            }
            (Library::Hocuspocus, Err(problem)) => self.refuse_edit(edit, problem).await,
        }
    }

    /// Refuses an edit of Hocuspocus. Its document stays open unless the edit is malformed: the client still reads, and
    /// the edit may fit later.
    async fn refuse_edit(
        &mut self,
        SentEdit { name, changes }: SentEdit,
        problem: DocProblem,
    ) -> Result<(), SocketEnd> {
        let Some(open) = self.sessions.get_mut(&name) else { return Ok(()) };
        open.unsaved += changes;
        if problem.is_temporary() {
            self.ask_later(&name);
        } else if !matches!(problem.code.as_str(), "read_only" | "document_full") {
            return self.refuse_document(&name, problem).await;
        }
        self.send_frame(&name, hocuspocus::Message::SyncStatus(false)).await?;
        let notice = serde_json::json!({"reason": problem.code, "message": problem.message}).to_string();
        self.send_frame(&name, hocuspocus::Message::Stateless(&notice)).await
    }

    /// Ends one document. The other documents of a Hocuspocus socket continue.
    async fn refuse_document(&mut self, name: &str, problem: DocProblem) -> Result<(), SocketEnd> {
        self.sessions.remove(name);
        // The libraries retry a document only on a new connection, so a temporary refusal closes the socket. That would
        // not help a client that has too many documents open.
        if problem.is_temporary() && self.sessions.len() < self.client.limits.channels_max {
            return Err(problem.into());
        }
        let has_room = self.refused.contains(name) || self.refused.len() < self.client.limits.channels_max;
        if self.library != Library::Hocuspocus || !has_room {
            return Err(problem.into());
        }
        self.refused.insert(name.to_owned());
        self.send_frame(name, hocuspocus::Message::PermissionDenied(&problem.code)).await
    }

    /// Asks the client for the edits that a document lacks, after [`QUESTION_DELAY`].
    fn ask_later(&mut self, name: &str) {
        if self.questions.insert(name.to_owned()) {
            let question = RareEvent::Question(name.to_owned());
            self.rare.push(tokio::time::sleep(QUESTION_DELAY).map(|()| question).boxed());
        }
    }

    /// Sends a message that only Hocuspocus knows.
    async fn send_frame(&mut self, name: &str, message: hocuspocus::Message<'_>) -> Result<(), SocketEnd> {
        self.send(vec![Frame::Message { name, message }.encode().into()]).await
    }

    /// Sends the changes of others.
    async fn forward(&mut self, news: Vec<Delivery>) -> Result<(), SocketEnd> {
        let mut messages = Vec::with_capacity(news.len());
        for Delivery { message, .. } in &news {
            let Payload::Binary(bytes) = &message.payload else { continue };
            for (name, OpenDocument { session, .. }) in &self.sessions {
                // Clients of Hocuspocus can open a document several times on one socket.
                let is_own = message.except == Some(OriginId(session.writer.channel));
                if is_own || session.guard.topic().name != message.topic {
                    continue;
                }
                messages.push(match self.library {
                    Library::YWebsocket(_) => bytes.clone(),
                    Library::Hocuspocus => hocuspocus::with_name(name, bytes).into(),
                });
            }
        }
        self.send(messages).await
    }

    async fn keep_alive(&mut self) -> Result<(), SocketEnd> {
        let names: Vec<_> = self.sessions.keys().cloned().collect();
        self.sent_at = Instant::now();
        for name in names {
            self.send_about(&name, vec![Message::KEEP_ALIVE.encode()]).await?;
        }
        Ok(())
    }

    async fn send_about(&mut self, name: &str, messages: Vec<Vec<u8>>) -> Result<(), SocketEnd> {
        let messages = messages.into_iter().map(|message| match self.library {
            Library::YWebsocket(_) => message.into(),
            Library::Hocuspocus => hocuspocus::with_name(name, &message).into(),
        });
        let messages = messages.collect();
        self.send(messages).await
    }

    async fn send(&mut self, messages: Vec<Bytes>) -> Result<(), SocketEnd> {
        if messages.is_empty() {
            return Ok(());
        }
        let sending = async {
            for message in messages {
                self.socket.feed(WebSocketMessage::Binary(message)).await?;
            }
            self.socket.flush().await
        };
        let sent = tokio::time::timeout(WRITE_TIMEOUT, sending).await;
        self.sent_at = Instant::now();
        match sent {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(SocketEnd::new(1006, io::Error::other(error).to_string())),
            Err(_) => Err(SocketEnd::new(1013, "write_timeout")),
        }
    }
}

fn next_reload(mut reloads: watch::Receiver<()>) -> BoxFuture<'static, RareEvent> {
    Box::pin(async move { reloads.changed().await.map_or(RareEvent::Shutdown, |()| RareEvent::Reloaded(reloads)) })
}

fn unauthorized(cause: &dyn std::fmt::Display) -> DocProblem {
    telemetry::refused("unauthorized", "document refused", cause);
    DocProblem { code: "unauthorized".to_owned(), message: cause.to_string() }
}
