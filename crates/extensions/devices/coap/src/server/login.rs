//! Logins and logouts, and the client of each request.

use std::{num::NonZeroU32, sync::Arc, time::Duration};

use futures_util::TryFutureExt as _;
use tickwire_broker::{Connecting, Connection, Credential, Published, SessionId};
use tickwire_timing::RateLimit;

use super::{
    Server,
    clients::ClientRef,
    publish::check_size,
    record::{Login, LoginKey, LoginRecord, SessionToken},
    request::Request,
    respond::Reply,
    uploads::UploadBlock,
};
use crate::{Peer, Permit, Refusal, RefusalKind, Transport, packet::Code};

/// The seconds of silence after which a login ends, if the client says nothing else.
const EXPIRY_DEFAULT: u32 = 24 * 3_600;

/// The longest API key or token.
const SECRET_BYTES_MAX: usize = 16 * 1024;

/// The bytes of the response with a session token, without the token of its request.
const TOKEN_RESPONSE_BYTES: usize = 4 + 4 + 1 + 32;

/// The client identifier of a device that has a certificate or a pre-shared key, and does not log in.
const IMPLICIT_CLIENT_ID: &str = "coap";

/// How many unacknowledged messages a client can have. Each of its endpoints has at most one.
const WINDOW: u16 = 100;

/// The sender of a request.
#[derive(Debug)]
pub(super) struct Caller {
    pub(super) credential: Credential,
    /// The index of the client. `None` if it has not logged in.
    pub(super) client: Option<usize>,
    /// The client, if no node holds its session.
    pub(super) unheld: Option<ClientRef>,
}

/// A login between the check of its credential and its response.
struct NewLogin {
    reply: Reply,
    client_id: String,
    expiry: u32,
}

impl Caller {
    /// Tells an anonymous client to log in, instead of only refusing the permission.
    pub(super) fn explain(&self, refusal: Refusal) -> Refusal {
        Self::explain_to(self.client.is_none(), refusal)
    }

    pub(super) fn explain_to(is_anonymous: bool, refusal: Refusal) -> Refusal {
        if is_anonymous && refusal.kind == RefusalKind::Forbidden { not_logged_in() } else { refusal }
    }
}

fn not_logged_in() -> Refusal {
    RefusalKind::Unauthorized.because("log in with POST /login, and add ?t=TOKEN")
}

fn not_a_token() -> Refusal {
    RefusalKind::Unauthorized.because("t must be the 32 characters that POST /login has returned")
}

pub(super) fn login_ended() -> Refusal {
    RefusalKind::Unauthorized.because("the token is unknown or has expired; log in again")
}

/// The credential in the payload of a login, twice: without its line ending, and also without the quotes, `Bearer`
/// prefix and padding that a file, a shell or a C string may have added.
fn secret_of(payload: &[u8]) -> Result<(&str, &str), Refusal> {
    let text =
        std::str::from_utf8(payload).map_err(|_| RefusalKind::Unauthorized.because("the payload is not UTF-8"))?;
    let line = text.trim_end_matches(['\r', '\n']);
    let bare = text.trim_start_matches('\u{feff}').trim_end_matches('\0').trim().trim_matches(['"', '\'']);
    Ok((line, bare.strip_prefix("Bearer ").unwrap_or(bare)))
}

impl Server {
    /// Finds the client of a request, and notes that it was heard.
    pub(super) fn authenticate(&mut self, request: &Request<'_>, reply: &mut Reply) -> Result<Caller, Refusal> {
        let peer = reply.peer;
        let link = (peer.transport != Transport::Udp).then(|| self.sender.links.get(&peer)).flatten();
        let token = match request.query.token {
            Some(text) => Some(SessionToken::parse(text.as_bytes()).ok_or_else(not_a_token)?),
            None => link.and_then(|link| link.login),
        };
        let (index, record) = match (token, link.and_then(|link| link.identity.clone())) {
            (Some(token), _) => self.client_of_token(token, peer)?,
            (None, Some(identity)) => self.client_of_identity(identity, peer)?,
            (None, None) => {
                let credential = self.host.anonymous().ok_or_else(not_logged_in)?;
                return Ok(Caller { credential, client: None, unheld: None });
            }
        };
        reply.client = Some(self.client_ref(index));
        let is_unheld = record.as_ref().is_some_and(|record| !self.is_held_elsewhere(record));
        if peer.transport == Transport::Udp && record.is_some_and(|it| !is_unheld && !it.observations.is_empty()) {
            self.check_holder_later(index);
        }
        if !self.hear(index, peer) {
            return Err(login_ended());
        }
        let unheld = is_unheld.then(|| self.client_ref(index));
        Ok(Caller { credential: Arc::clone(&self.clients[index].credential), client: Some(index), unheld })
    }

    /// Finds the client of a token, and its login record. The record is not read if the session is here, because a
    /// newer login or a logout would have closed that session.
    fn client_of_token(&mut self, token: SessionToken, peer: Peer) -> Result<(usize, Option<LoginRecord>), Refusal> {
        self.check_encryption(peer)?;
        let check = |login: Login| match login {
            Login { is_secure: true, .. } if !peer.transport.is_secure() => {
                Err(RefusalKind::Unauthorized.because("the token was issued over DTLS or TLS, and is only valid there"))
            }
            _ => Ok(()),
        };
        if let Some((index, login)) = self.attached_client_with(token) {
            return check(login).map(|()| (index, None));
        }
        let digest = token.secret_digest();
        let Some(record) = self.read_record(token.key).filter(|record| record.login.secret_digest == digest) else {
            let is_early = self.broker.is_reading_retained();
            return Err(if is_early {
                RefusalKind::Busy.because("the node does not know all logins yet")
            } else {
                login_ended()
            });
        };
        check(record.login)?;
        Ok((self.client_of_record(token.key, &record, peer)?, Some(record)))
    }

    /// The client of a certificate or a pre-shared key. Its first request is its login, and all its connections share
    /// it.
    fn client_of_identity(
        &mut self,
        identity: Credential,
        peer: Peer,
    ) -> Result<(usize, Option<LoginRecord>), Refusal> {
        let session = self.host.session_id(&identity, IMPLICIT_CLIENT_ID);
        let key = LoginKey::of(&session);
        if let Some((index, _)) = self.attached_client(key) {
            return Ok((index, None));
        }
        self.with_current_permissions(&identity)?;
        let record = match self.read_record(key).filter(|record| self.host.restore(&record.credential).is_some()) {
            Some(record) => record,
            None => {
                let expiry = EXPIRY_DEFAULT.min(self.settings.expiry_max);
                let record = self.new_record(self.new_token(key), session, &identity, peer, expiry);
                match self.write_record(key, &record) {
                    Published::Now(Err(refusal)) => return Err(refusal.into()),
                    published => self.spread(published),
                }
                record
            }
        };
        Ok((self.client_of_record(key, &record, peer)?, Some(record)))
    }

    /// Looks a credential up again, because a connection can outlive the key with which it began.
    fn with_current_permissions(&self, identity: &Credential) -> Result<Credential, Refusal> {
        self.host.restore(&self.host.save(identity)).ok_or_else(login_ended)
    }

    fn check_encryption(&self, peer: Peer) -> Result<(), Refusal> {
        if peer.transport.is_secure() || self.settings.is_insecure || peer.address.ip().to_canonical().is_loopback() {
            return Ok(());
        }
        Err(RefusalKind::Insecure.because("others could read the credential; use coaps, or set coap.insecure"))
    }

    /// Counts a request towards its client's rate limit.
    pub(super) fn check_request_rate(&mut self, caller: &Caller) -> Result<(), Refusal> {
        let (Some(index), Some(rate)) = (caller.client, self.host.requests_per_second()) else { return Ok(()) };
        let now = Duration::from_millis(self.now());
        let client = &mut self.clients[index];
        let too_fast = |rate: NonZeroU32| format!("more than {rate} requests a second; see limits.messages_per_second");
        let taken = RateLimit::per_second(rate).take(client.rate_used_until, now, 1);
        client.rate_used_until = taken.map_err(|_| RefusalKind::TooManyRequests.because(too_fast(rate)))?;
        Ok(())
    }

    /// Serves `POST /login`.
    pub(super) fn login(&mut self, request: &Request<'_>, reply: &mut Reply) -> Result<(), Refusal> {
        let peer = reply.peer;
        self.check_capacity()?;
        self.check_encryption(peer)?;
        check_size(request, reply.block1, SECRET_BYTES_MAX, "")?;
        let payload = match reply.block1 {
            Some(block) => {
                let target = self.sender.addresses.digest((peer, &request.query, request.tag));
                self.login_uploads.add(UploadBlock { target, block, request, reply }, &self.sender)?
            }
            None => Some(request.whole_payload()),
        };
        self.remember_response(request, reply);
        let Some(payload) = payload else {
            self.answer(reply, Code::CONTINUE);
            return Ok(());
        };
        self.host.pace_login(peer.address)?;
        let identified =
            match (secret_of(&payload.body)?, self.sender.links.get(&peer).and_then(|it| it.identity.as_ref())) {
                ((_, ""), Some(identity)) => Box::pin(std::future::ready(self.with_current_permissions(identity))),
                ((_, ""), None) => return Err(RefusalKind::Unauthorized.because("send an API key or a token")),
                ((line, bare), _) if line == bare => self.host.identify(line, peer.address),
                ((line, bare), _) => {
                    let exact = self.host.identify(line, peer.address);
                    let cleaned = self.host.identify(bare, peer.address);
                    Box::pin(exact.or_else(|_| cleaned))
                }
            };
        self.check_room_for(reply, TOKEN_RESPONSE_BYTES)?;
        let login = NewLogin {
            reply: *reply,
            client_id: request.query.client_id.map_or_else(|| self.random_client_id(), str::to_owned),
            expiry: request.query.expiry.unwrap_or(EXPIRY_DEFAULT).min(self.settings.expiry_max),
        };
        self.later(identified, |server, identified| {
            let reply = login.reply;
            identified.and_then(|it| server.connect_login(login, it)).unwrap_or_else(|it| server.refuse(&reply, &it));
        });
        Ok(())
    }

    fn connect_login(&mut self, login: NewLogin, credential: Credential) -> Result<(), Refusal> {
        let session = self.host.session_id(&credential, &login.client_id);
        match self.by_login.get(&LoginKey::of(&session)) {
            // The new login takes the place of the one before.
            Some(&earlier) => self.clients[earlier].return_permit(),
            None => self.check_room()?,
        }
        let permit = self.host.admit(&credential, login.reply.peer)?;
        self.connect(session, &credential, login.expiry, move |server, connected| {
            let reply = login.reply;
            let finished = connected.and_then(|connection| server.finish_login(&login, connection, permit));
            finished.unwrap_or_else(|refusal| server.refuse(&reply, &refusal));
        });
        Ok(())
    }

    /// Gets the session of a client from any node. With the expiry 0, an earlier one ends.
    pub(super) fn connect(
        &mut self,
        id: SessionId,
        credential: &Credential,
        expiry: u32,
        then: impl FnOnce(&mut Self, Result<(Connection, Credential), Refusal>) + Send + 'static,
    ) {
        let credential = Arc::clone(credential);
        let connecting = Connecting {
            id,
            credential: Arc::clone(&credential),
            is_clean: expiry == 0,
            expiry,
            will: None,
            window: WINDOW,
        };
        let broker = Arc::clone(&self.broker);
        self.later(Box::pin(async move { broker.connect(connecting).await }), |server, connected| {
            let connected = connected.map(|(connection, _)| (connection, credential)).map_err(Refusal::from);
            let connected =
                connected.and_then(|it| if server.is_draining { server.check_capacity().map(|()| it) } else { Ok(it) });
            then(server, connected);
        });
    }

    fn finish_login(
        &mut self,
        NewLogin { reply, expiry, .. }: &NewLogin,
        (connection, credential): (Connection, Credential),
        permit: Option<Permit>,
    ) -> Result<(), Refusal> {
        let key = LoginKey::of(connection.id());
        let token = self.new_token(key);
        let record = self.new_record(token, connection.id().clone(), &credential, reply.peer, *expiry);
        let record = LoginRecord { holder: Some(self.host.node()), ..record };
        let index = self.insert_client(Some((key, &record)), credential, reply.peer);
        let client = self.client_ref(index);
        self.open(index, connection, permit).inspect_err(|_| self.remove_client(index, None))?;
        // A client that logs in may have restarted, and then needs all retained messages.
        self.clients[index].ended.iter_mut().for_each(|progress| progress.superseded.clear());
        let progress = self.clients[index].ended.clone();
        let record = LoginRecord { progress, id_ranges: self.sender.saved_ids(index), ..record };
        let reply = Reply { client: Some(client), ..*reply };
        self.replace_record(key, Some(record), move |server, written| {
            if let Some(link) = server.sender.links.get_mut(&reply.peer).filter(|_| written.is_ok()) {
                link.login = Some(token);
            }
            let sent = written.map(|()| server.answer_with(&reply, Code::CREATED, token.to_text().as_bytes()));
            if let Err(refusal) = sent {
                if let Some(index) = server.index_of(client) {
                    server.remove_client(index, None);
                }
                server.refuse(&reply, &refusal);
            }
        });
        Ok(())
    }

    pub(super) fn random_client_id(&self) -> String {
        let mut bytes = [0; 16];
        self.host.fill_random(&mut bytes);
        format!("auto-{:032x}", u128::from_le_bytes(bytes))
    }

    fn new_token(&self, key: LoginKey) -> SessionToken {
        let mut token = SessionToken { key, secret: Default::default() };
        self.host.fill_random(&mut token.secret);
        token
    }

    fn new_record(
        &self,
        token: SessionToken,
        session: SessionId,
        owner: &Credential,
        peer: Peer,
        expiry: u32,
    ) -> LoginRecord {
        LoginRecord {
            login: Login { secret_digest: token.secret_digest(), is_secure: peer.transport.is_secure(), expiry },
            session,
            credential: self.host.save(owner),
            holder: None,
            heard_at: self.now(),
            observations: Vec::new(),
            progress: Vec::new(),
            id_ranges: Vec::new(),
        }
    }

    /// Serves `GET /login`, with which a device keeps its login, its observations and its NAT mapping alive.
    pub(super) fn check_login(&mut self, request: &Request<'_>, reply: &mut Reply) -> Result<(), Refusal> {
        self.check_capacity()?;
        let caller = self.authenticate(request, reply)?;
        caller.client.ok_or_else(not_logged_in)?;
        self.answer(reply, Code::CONTENT);
        caller.unheld.into_iter().for_each(|client| self.attach_and_resume(client));
        Ok(())
    }

    /// Serves `DELETE /login`: the token ends at all nodes, and then the session with its messages.
    pub(super) fn logout(&mut self, request: &Request<'_>, reply: &mut Reply) -> Result<(), Refusal> {
        self.check_capacity()?;
        let Caller { credential, client, .. } = self.authenticate(request, reply)?;
        let index = client.ok_or_else(not_logged_in)?;
        let key = self.clients[index].login.as_ref().ok_or_else(not_logged_in)?.key;
        let session = self.read_record(key).ok_or_else(login_ended)?.session;
        self.remember_response(request, reply);
        self.remove_client(index, Some(&RefusalKind::Unauthorized.because("the client has logged out")));
        if let Some(link) = self.sender.links.get_mut(&reply.peer) {
            link.login = None;
        }
        let reply = *reply;
        self.replace_record(key, None, move |server, removed| {
            server.connect(session, &credential, 0, move |server, connected| {
                // The session ends with this connection.
                match removed.and(connected.map(drop)) {
                    Ok(()) => server.answer(&reply, Code::DELETED),
                    Err(refusal) => server.refuse(&reply, &refusal),
                }
            });
        });
        Ok(())
    }
}
