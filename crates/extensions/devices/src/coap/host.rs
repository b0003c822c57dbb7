//! Gives the CoAP gateway access to credentials, permissions and topics such as tickers and rooms.

use std::{
    future::ready,
    net::{IpAddr, SocketAddr},
    num::NonZeroU32,
    sync::{Arc, Weak},
    task::{Context, Poll},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hashbrown::HashMap;
use parking_lot::Mutex;
use ring::rand::{SecureRandom as _, SystemRandom};
use tickwire_access::{
    admission::LimitExceeded,
    gate::Denied,
    revocations::{Revocation, RevocationWatch},
    sessions::{SessionOrigin, UserSession},
    settings::RoomRule,
};
use tickwire_auth::{Auth, Identity, Principal, unix_now};
use tickwire_broker::{Credential, Filter, Message, Published, Route, SessionId, UserDelivery};
use tickwire_coap::{Followed, Host, LiveTopic, Peer, Permit, Refusal, RefusalKind};
use tickwire_market::Moment;
use tickwire_mqtt::Reason;
use tickwire_pubsub::{MemberState, NodeId, Topic};
use tickwire_runtime::telemetry;
use tickwire_topics::reading::{
    Form, ReadError, ReadParams, ReadPermit, Updates,
    streams::{StreamEnd, StreamSubscription},
};

use crate::messages::{
    Devices, FollowedTopic, GUARD_MISSING, RoomSender, ShownTopic, TopicRules, is_to_user, principal_of, room_event,
    route_of, session_id, with_sender,
};

/// The node, as its CoAP gateway sees it.
#[derive(Debug)]
pub(super) struct CoapHost {
    devices: Arc<Devices>,
    node: u64,
    /// The sessions of users, by their saved logins.
    user_sessions: Mutex<HashMap<Vec<u8>, Weak<UserSession>>>,
}

type Answer<T> = BoxFuture<'static, Result<T, Refusal>>;

/// Identifies one run of a node. The number changes with a restart, because the node then has none of its clients.
fn number_of(node: &NodeId) -> u64 {
    (node.fingerprint() ^ node.incarnation).max(1)
}

fn denied(reason: Reason, topic: &str) -> Refusal {
    let topic = ShownTopic(topic);
    match reason {
        Reason::NotAuthorized => RefusalKind::Forbidden.because(format!("the client has no permission for {topic}")),
        GUARD_MISSING => RefusalKind::Busy.because(format!("the node does not have the guard of {topic}")),
        _ => RefusalKind::BadRequest.because(format!("{topic} is not a topic such as \"ticker/EURUSD\"")),
    }
}

fn revoked(end: Revocation) -> Refusal {
    RefusalKind::Unauthorized.because(match end {
        Revocation::Disconnected => "an operator has ended the login",
        Revocation::KeyRevoked => "the API key was removed or has fewer permissions",
        Revocation::TokenOutdated => "the rules for tokens have changed; log in again",
    })
}

fn over_limit(exceeded: LimitExceeded) -> Refusal {
    RefusalKind::TooManyRequests.because(format!("{}; see {}", exceeded.code(), exceeded.key()))
}

fn not_followed(error: ReadError) -> Refusal {
    let kind = match error {
        ReadError::Denied { .. } | ReadError::NotAtEdge { .. } => RefusalKind::Forbidden,
        ReadError::Guard { ref cause, .. } if !cause.is_temporary() => RefusalKind::Forbidden,
        _ if error.wrong_name().is_some() => RefusalKind::NotFound,
        _ => RefusalKind::Busy,
    };
    kind.because(error.to_string())
}

fn credential_of(identified: Result<Principal, Denied>) -> Result<Credential, Refusal> {
    match identified {
        Ok(principal) => Ok(Arc::new(principal)),
        Err(error) if error.is_temporary() => Err(RefusalKind::Busy.because(error.to_string())),
        Err(error) => Err(RefusalKind::Unauthorized.because(error.to_string())),
    }
}

fn when_published(published: Published) -> Answer<()> {
    Box::pin(async move { Ok(published.result().await.map(drop)?) })
}

impl CoapHost {
    pub(super) fn new(devices: Arc<Devices>) -> Self {
        Self { node: number_of(devices.core.peers.local()), devices, user_sessions: Mutex::default() }
    }

    /// The secret and the owner of the API key with this name.
    pub(super) fn pre_shared_key(&self, name: &str) -> Option<(Vec<u8>, Credential)> {
        let settings = self.devices.settings();
        let (secret, principal) = settings.auth.pre_shared_key(name, unix_now())?;
        Some((settings.config.psk_encodings.decode(name, secret)?, Arc::new(principal)))
    }

    /// Asks the script for the permissions of a pre-shared key. `None` if no script limits them.
    pub(super) fn ask_for_permissions(&self, credential: &Credential, peer: Peer) -> Option<Answer<Credential>> {
        let principal = Some(principal_of(credential)).filter(|principal| principal.awaits_limit())?.clone();
        let settings = self.devices.settings();
        Some(Box::pin(
            async move { credential_of(settings.apply_permissions(principal, Some(peer.address.ip())).await) },
        ))
    }

    /// Reports when the script must be asked again for the permissions of a pre-shared key.
    pub(super) fn watch_permissions(&self, credential: &Credential) -> Option<RevocationWatch> {
        self.devices.core.settings.watch_revocation(principal_of(credential))
    }

    /// Asks the script again after an operator has disconnected the client. A revoked key gets no new permissions.
    pub(super) fn renew_permissions(&self, permissions: &RevocationWatch, peer: Peer) -> Option<Answer<Credential>> {
        let before = permissions.end().map(|_| permissions.principal())?;
        let is_valid = self.devices.settings().end_of(before) != Some(Revocation::KeyRevoked);
        let (_, key) = self.pre_shared_key(before.name().filter(|_| is_valid)?)?;
        Some(self.ask_for_permissions(&key, peer).unwrap_or_else(|| Box::pin(ready(Ok(key)))))
    }

    /// Checks that a credential is still valid. Each request needs this, because a client whose session is on another
    /// node has no connection here that a reload could close.
    fn client_of<'c>(&self, credential: &'c Credential) -> Result<&'c Principal, Refusal> {
        let principal = principal_of(credential);
        match self.devices.settings().end_of(principal) {
            Some(end @ (Revocation::KeyRevoked | Revocation::TokenOutdated)) => Err(revoked(end)),
            Some(Revocation::Disconnected) | None => Ok(principal),
        }
    }

    /// Checks that a client may read a filter. There is no permit if the messages come from the broker.
    fn permit(&self, credential: &Credential, filter: &Filter) -> Result<Option<ReadPermit>, Refusal> {
        let permit = self.devices.may_subscribe(self.client_of(credential)?, filter);
        let permit = permit.map_err(|reason| denied(reason, filter.as_str()))?;
        let is_live = permit.is_some() || filter.levels().starts_with("ticker/");
        if is_live && (filter.has_wildcard() || filter.group().is_some()) {
            return Err(RefusalKind::BadRequest.because("observe each ticker and room by its name"));
        }
        if TopicRules(&self.devices.settings()).is_topic_type_wildcard(filter) {
            return Err(RefusalKind::NotFound.because("wildcards select no topic with $; observe each by its name"));
        }
        Ok(permit)
    }

    fn new_stream(
        &self,
        credential: &Credential,
        filter: &Filter,
    ) -> Result<(StreamSubscription, ReadPermit), Refusal> {
        let permit = self.permit(credential, filter)?.ok_or_else(|| denied(Reason::NotAuthorized, filter.as_str()))?;
        let streams = &self.devices.core.streams;
        streams.catalog.check_symbol(&permit).map_err(not_followed)?;
        let stream = StreamSubscription::new(streams, Some(principal_of(credential)), "coap", None);
        Ok((
            stream.map_err(not_followed)?.without_max_age().in_session(self.user_session(principal_of(credential))),
            permit,
        ))
    }

    /// CoAP has no connection to count, so all observations with the same token share a session.
    fn user_session(&self, principal: &Principal) -> Option<Arc<UserSession>> {
        principal.user()?;
        let login = Auth::save_login(principal);
        let mut sessions = self.user_sessions.lock();
        if let Some(session) = sessions.get(&login).and_then(Weak::upgrade).filter(|it| !it.limited.is_cancelled()) {
            return Some(session);
        }
        if sessions.len() == sessions.capacity() {
            sessions.retain(|_, session| session.strong_count() > 0);
        }
        let origin = SessionOrigin { protocol: "coap", address: None, can_be_abandoned: true };
        let session = Arc::new(self.devices.core.user_sessions.start(principal, origin)?);
        sessions.insert(login, Arc::downgrade(&session));
        Some(session)
    }

    fn send(
        &self,
        credential: &Credential,
        mut message: Message,
        event: Option<&str>,
        address: IpAddr,
    ) -> Result<Answer<()>, Refusal> {
        let principal = self.client_of(credential)?;
        let topic = Arc::clone(&message.topic);
        let settings = self.devices.settings();
        let (name, room) =
            TopicRules(&settings).may_publish(principal, &topic).map_err(|reason| denied(reason, &topic))?;
        if let Some(rule) = room {
            return self.send_in_room(&rule, &name, &message, event, RoomSender { principal, address, origin: None });
        }
        if !is_to_user(&name) || message.retain && message.is_empty() {
            return Ok(when_published(self.devices.broker.publish(message)));
        }
        let invalid =
            || RefusalKind::BadRequest.because("a message to a user is JSON or text, from a client with a name");
        message.payload = with_sender(&message.payload, principal).ok_or_else(invalid)?;
        let sent = self.devices.broker.send_to_user(message);
        Ok(Box::pin(async move {
            match sent.await? {
                UserDelivery::Delivered | UserDelivery::Kept => Ok(()),
                UserDelivery::Offline => Err(RefusalKind::Offline.because("the user has no connection and no session")),
            }
        }))
    }

    fn send_in_room(
        &self,
        rule: &RoomRule,
        name: &str,
        message: &Message,
        event: Option<&str>,
        from: RoomSender<'_>,
    ) -> Result<Answer<()>, Refusal> {
        if message.retain {
            return Err(RefusalKind::BadRequest.because("a room retains nothing"));
        }
        let unknown = || RefusalKind::Forbidden.because(format!("the room sends only the events {:?}", rule.broadcast));
        let event = room_event(rule, event).ok_or_else(unknown)?;
        let room = Topic::new(name).map_err(|_| denied(Reason::InvalidTopic, &message.topic))?;
        Ok(when_published(self.devices.send_in_room(rule, &room, event, &message.payload, from)))
    }
}

impl Host for CoapHost {
    fn fill_random(&self, bytes: &mut [u8]) {
        SystemRandom::new().fill(bytes).expect("the system has given random bytes at the start");
    }

    fn unix_us(&self) -> i64 {
        Moment::now().unix_us
    }

    fn node(&self) -> u64 {
        self.node
    }

    fn is_serving(&self, node: u64) -> bool {
        let view = self.devices.core.peers.view();
        view.members().iter().any(|it| number_of(&it.node) == node && it.linked && it.state != MemberState::Draining)
    }

    fn identify(&self, secret: &str, from: SocketAddr) -> Answer<Credential> {
        let settings = self.devices.settings();
        let secret = secret.to_owned();
        Box::pin(async move {
            let identified = async {
                settings.apply_permissions(settings.auth.identify_bearer(&secret).await?, Some(from.ip())).await
            };
            credential_of(identified.await)
        })
    }

    fn anonymous(&self) -> Option<Credential> {
        let settings = self.devices.settings();
        let permissions = settings.anonymous;
        (permissions.read || permissions.write).then(|| Arc::new(settings.auth.anonymous()) as _)
    }

    fn session_id(&self, credential: &Credential, client_id: &str) -> SessionId {
        session_id(principal_of(credential), client_id)
    }

    fn name_of<'a>(&self, credential: &'a Credential) -> Option<&'a str> {
        principal_of(credential).name().map(|name| &**name)
    }

    fn valid_for(&self, credential: &Credential) -> Option<Duration> {
        Some(Duration::from_secs(principal_of(credential).expires_at()?.saturating_sub(unix_now())))
    }

    fn save(&self, credential: &Credential) -> Vec<u8> {
        Auth::save_login(principal_of(credential))
    }

    fn restore(&self, saved: &[u8]) -> Option<Credential> {
        let settings = self.devices.settings();
        Some(Arc::new(settings.fixed.revocations.identified(settings.auth.restore_login(saved, unix_now())?)))
    }

    fn pace_login(&self, address: SocketAddr) -> Result<(), Refusal> {
        let admission = &self.devices.core.limiter.admission;
        if admission.is_direct(address.ip()) {
            admission.pace(address.ip(), Instant::now()).map_err(over_limit)
        } else {
            Ok(())
        }
    }

    fn admit(&self, credential: &Credential, peer: Peer) -> Result<Option<Permit>, Refusal> {
        let admission = &self.devices.core.limiter.admission;
        // The listener has already counted a TCP connection towards the limit of its address.
        let is_counted = peer.transport.is_reliable() || !admission.is_direct(peer.address.ip());
        let address = if is_counted { None } else { admission.request(peer.address.ip()).map_err(over_limit)? };
        let user = match principal_of(credential).identity() {
            Identity::User(Some(user)) => admission.user(user).map_err(over_limit)?,
            _ => None,
        };
        Ok((address.is_some() || user.is_some()).then(|| Box::new((address, user)) as _))
    }

    fn requests_per_second(&self) -> Option<NonZeroU32> {
        NonZeroU32::new(self.devices.settings().config.limits.messages_per_second)
    }

    fn route(&self, credential: &Credential, filter: &Filter) -> Result<Route, Refusal> {
        Ok(route_of(principal_of(credential), filter, self.permit(credential, filter)?.as_ref()))
    }

    fn newest(&self, credential: &Credential, filter: &Filter) -> Answer<Option<Bytes>> {
        let permit = self.permit(credential, filter);
        let credential = Arc::clone(credential);
        let sessions = Arc::clone(&self.devices.core.user_sessions);
        let catalog = Arc::clone(&self.devices.core.streams.catalog);
        let settings = self.devices.settings();
        Box::pin(async move {
            let Some(permit) = permit?.filter(|permit| catalog.check_symbol(permit).is_ok()) else { return Ok(None) };
            let opened = permit.read(&settings, Form::Value, ReadParams::default()).await;
            let opened = opened.map_err(|error| match error {
                ReadError::Unavailable { cause, .. } => RefusalKind::Busy.because(cause),
                other => not_followed(other),
            })?;

            sessions.record_request(principal_of(&credential), SessionOrigin::connection("coap_get", None));
            Ok(opened.first)
        })
    }

    fn follow(&self, credential: &Credential, filter: &Filter) -> Answer<Followed> {
        let created = self.new_stream(credential, filter);
        Box::pin(async move {
            let (stream, permit) = created?;
            let is_ticker = permit.topic_type().updates() == Updates::Quotes;
            let mut topic = FollowedTopic::open(stream, permit).await.map_err(not_followed)?;
            Ok(Followed { first: topic.payloads.pop_front(), is_ticker, topic: Box::new(topic) })
        })
    }

    fn may_publish(&self, credential: &Credential, topic: &str) -> Result<(), Refusal> {
        let settings = self.devices.settings();
        TopicRules(&settings)
            .may_publish(principal_of(credential), topic)
            .map(drop)
            .map_err(|reason| denied(reason, topic))
    }

    fn publish(&self, credential: &Credential, message: Message, event: Option<&str>, from: SocketAddr) -> Answer<()> {
        self.send(credential, message, event, from.ip()).unwrap_or_else(|refusal| Box::pin(ready(Err(refusal))))
    }

    fn refused(&self, address: SocketAddr, refusal: &Refusal) {
        telemetry::refused(
            refusal.kind.code(),
            "a CoAP client is refused",
            &format_args!("{address}: {}", refusal.detail),
        );
    }

    fn warn(&self, address: SocketAddr, reason: &'static str, what: &'static str) {
        telemetry::warn(reason, what, &address);
    }
}

impl LiveTopic for FollowedTopic {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, Refusal>> {
        Self::poll_next(self, context).map_err(|end| match end {
            StreamEnd::TokenExpired => RefusalKind::Unauthorized.because("the token has expired; log in again"),
            StreamEnd::Revoked(end) => revoked(end),
            StreamEnd::SessionLimit => RefusalKind::Forbidden.because("session_limit: the user has too many sessions"),
            end => RefusalKind::Busy.because(format!("{}; observe again", end.as_str())),
        })
    }
}
