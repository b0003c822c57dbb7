//! The clients that this node knows, and their connections to their broker sessions.
//!
//! Any node serves a client's requests, but only one, its *holder*, has its session and sends its notifications. The
//! session moves when the client logs in or observes at another node, or when a node hears from a client that has no
//! holder.

use std::{net::SocketAddr, num::NonZeroU64, time::Duration};

use slab::Slab;
use tickwire_broker::{CloseCause, Connection, Credential, Filter, Signal};

use super::{
    Counted, Server,
    inbox::Wake,
    login::login_ended,
    millis,
    observer::Observer,
    progress::Progress,
    publish::Publisher,
    record::{Login, LoginKey, LoginRecord, SessionToken},
};
use crate::{Peer, Permit, Refusal, RefusalKind, Transport};

/// How many requests of a client may wait for its session.
const WAITING_MAX: usize = 1_024;

/// How long a node waits before it takes back a session that another node has taken. Until then, the login record may
/// still name this node.
const TAKEN_PAUSE_MS: u64 = 5_000;

/// How long changes of the observations are gathered before the record is written.
const RECORD_DELAY_MS: u64 = 100;

/// With up to this many observations, a login record is written at once. With more, changes are batched, because each
/// write contains all of them.
const SAVED_AT_ONCE: usize = 8;

/// How long after the release of a client its record is looked at again.
const RELEASE_CHECK_MS: u64 = 1_000;

/// Continues a request when its client has its session, with the index of the client.
pub(super) type Waiter = Box<dyn FnOnce(&mut Server, Result<usize, Refusal>) + Send>;

/// A client with a login, or an anonymous observer.
pub(super) struct Client {
    number: u64,
    pub(super) credential: Credential,
    pub(super) login: Option<ClientLogin>,
    attachment: Attachment,
    /// The endpoints that observe. Most clients have one or none.
    pub(super) observers: Vec<Observer>,
    /// The progress of ended observations, which the client may still renew or continue. The oldest is first.
    pub(super) ended: Vec<Progress>,
    pub(super) heard_from: Peer,
    pub(super) heard_at: u64,
    began_at: u64,
    /// When its credential expires.
    pub(super) expires_at: u64,
    /// When to check whether the client's holder has given it up.
    pub(super) check_holder_at: u64,
    /// The time of its entry in the timers.
    pub(super) timer_at: u64,
    pub(super) rate_used_until: Duration,
    pub(super) publisher: Publisher,
    /// Counts an anonymous client until its address is verified.
    pub(super) unverified: Option<Counted>,
    /// Counts the client in `tickwire observe` and the metrics, while its session is here.
    listed: Option<Counted>,
}

/// The login of a client, and the state of its record.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClientLogin {
    pub(super) key: LoginKey,
    pub(super) login: Login,
    /// When the record says that the client was heard.
    pub(super) recorded_at: u64,
    /// When the record must be written, because the observations have changed.
    pub(super) write_at: u64,
    /// A cheap digest of the secret, cached after a request has proved it.
    known_secret: Option<NonZeroU64>,
}

enum Attachment {
    /// The session is at another node, or has no connection. Before this time, the node takes it only on request.
    Detached(u64),
    Connecting(Vec<Waiter>),
    Open(Connection, Option<Permit>),
}

/// Refers to a client across an await. Unlike a plain index, it notices if the slot was reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ClientRef {
    index: usize,
    number: u64,
}

/// A client, as operators see it.
#[derive(Debug, Clone)]
pub struct ClientReport<'a> {
    /// Where it was heard last.
    pub address: SocketAddr,
    /// How it was heard last.
    pub transport: Transport,
    /// The name of its credential.
    pub user: Option<&'a str>,
    /// The identifier of its session.
    pub id: Option<&'a str>,
    /// The topics that it observes.
    pub filters: Vec<&'a Filter>,
    /// The time since it was heard.
    pub idle: Duration,
    /// The time since this node has known it.
    pub age: Duration,
}

fn replaced() -> Refusal {
    RefusalKind::Replaced.because("the client has logged in or observes elsewhere")
}

impl ClientRef {
    fn is_in(self, clients: &Slab<Client>) -> bool {
        clients.get(self.index).is_some_and(|client| client.number == self.number)
    }
}

impl Client {
    pub(super) fn connection(&self) -> Option<&Connection> {
        if let Attachment::Open(connection, _) = &self.attachment { Some(connection) } else { None }
    }

    /// The connection, and the observers for changing them.
    pub(super) fn parts_mut(&mut self) -> (Option<&Connection>, &mut Vec<Observer>) {
        let connection = if let Attachment::Open(connection, _) = &self.attachment { Some(connection) } else { None };
        (connection, &mut self.observers)
    }

    pub(super) fn is_connecting(&self) -> bool {
        matches!(self.attachment, Attachment::Connecting(_))
    }

    pub(super) fn return_permit(&mut self) {
        if let Attachment::Open(_, permit) = &mut self.attachment {
            *permit = None;
        }
    }
}

impl Server {
    /// The clients that have their session here, and the anonymous observers.
    pub fn clients(&self) -> impl Iterator<Item = ClientReport<'_>> {
        let now = self.broker.after(0);
        self.clients.iter().filter(|(_, client)| client.listed.is_some()).map(move |(_, client)| ClientReport {
            address: client.heard_from.address,
            transport: client.heard_from.transport,
            user: self.host.name_of(&client.credential),
            id: client.connection().map(|connection| &*connection.id().client_id),
            filters: client.observers.iter().flat_map(|it| &it.observations).map(|it| &it.saved.filter).collect(),
            idle: Duration::from_millis(now.saturating_sub(client.heard_at)),
            age: Duration::from_millis(now.saturating_sub(client.began_at)),
        })
    }

    /// The ticker or room of each observation that has one.
    pub fn live_topics(&self) -> impl Iterator<Item = &Filter> {
        let observations =
            self.clients.iter().flat_map(|(_, client)| &client.observers).flat_map(|it| &it.observations);
        observations.filter(|it| it.live.is_some()).map(|it| &it.saved.filter)
    }

    pub(super) fn client_ref(&self, index: usize) -> ClientRef {
        ClientRef { index, number: self.clients[index].number }
    }

    pub(super) fn index_of(&self, client: ClientRef) -> Option<usize> {
        client.is_in(&self.clients).then_some(client.index)
    }

    /// The client with a login, if it has its session here.
    pub(super) fn attached_client(&self, key: LoginKey) -> Option<(usize, Login)> {
        let index = *self.by_login.get(&key)?;
        let client = &self.clients[index];
        Some((index, client.connection().and(client.login)?.login))
    }

    /// Like [`attached_client`](Self::attached_client), but also checks the token's secret. Only the first request pays
    /// for SHA-256, which would be a tenth of the instructions for a message.
    pub(super) fn attached_client_with(&mut self, token: SessionToken) -> Option<(usize, Login)> {
        let (index, login) = self.attached_client(token.key)?;
        let secret = NonZeroU64::MIN | self.sender.addresses.digest(token.secret);
        let known = &mut self.clients[index].login.as_mut()?.known_secret;
        if *known != Some(secret) && token.secret_digest() != login.secret_digest {
            return None;
        }
        *known = Some(secret);
        Some((index, login))
    }

    pub(super) fn check_room(&self) -> Result<(), Refusal> {
        if self.clients.len() >= self.settings.clients {
            return Err(RefusalKind::Busy.because("the node has too many clients; see mqtt.sessions"));
        }
        Ok(())
    }

    /// The client of a valid record.
    pub(super) fn client_of_record(
        &mut self,
        key: LoginKey,
        record: &LoginRecord,
        peer: Peer,
    ) -> Result<usize, Refusal> {
        match self.by_login.get(&key) {
            Some(&index) if self.clients[index].login.is_some_and(|it| it.login == record.login) => {
                self.sender.restore_ids(index, record);
                return Ok(index);
            }
            Some(_) => {}
            None => self.check_room()?,
        }
        let credential = self.host.restore(&record.credential).ok_or_else(login_ended)?;
        let index = self.insert_client(Some((key, record)), credential, peer);
        self.sender.restore_ids(index, record);
        Ok(index)
    }

    /// Adds a client. It replaces one with an earlier login of the same session.
    pub(super) fn insert_client(
        &mut self,
        login: Option<(LoginKey, &LoginRecord)>,
        credential: Credential,
        peer: Peer,
    ) -> usize {
        if let Some(&earlier) = login.and_then(|(key, _)| self.by_login.get(&key)) {
            self.remove_client(earlier, Some(&replaced()));
        }
        let now = self.now();
        let client = Client {
            number: self.next_number(),
            login: login.map(|(key, record)| ClientLogin {
                key,
                login: record.login,
                recorded_at: record.heard_at,
                write_at: u64::MAX,
                known_secret: None,
            }),
            attachment: Attachment::Detached(0),
            observers: Vec::new(),
            ended: Vec::new(),
            heard_from: peer,
            heard_at: now,
            began_at: now,
            expires_at: self.expiry_of(&credential),
            timer_at: u64::MAX,
            check_holder_at: u64::MAX,
            rate_used_until: Duration::ZERO,
            publisher: Publisher::default(),
            unverified: None,
            listed: login.is_none().then(|| self.counts.clients.clone()),
            credential,
        };
        let index = self.clients.insert(client);
        match login {
            Some((key, _)) => self.by_login.insert(key, index),
            None => self.anonymous.insert(peer, index),
        };
        self.note_link(peer, index);
        self.update_timer(index);
        index
    }

    fn expiry_of(&self, credential: &Credential) -> u64 {
        self.host.valid_for(credential).map_or(u64::MAX, |time| self.now().saturating_add(millis(time)))
    }

    /// Forgets a client. Its observers get the refusal. Its session stays, and so does its record.
    pub(super) fn remove_client(&mut self, index: usize, refusal: Option<&Refusal>) {
        self.end_observers(index, refusal);
        let client = self.clients.remove(index);
        self.timers.remove(&(client.timer_at, index));
        self.sender.used_ids.remove(&index);
        self.sender.unsaved.remove(&index);
        match client.login {
            Some(login) => self.by_login.remove(&login.key),
            None => self.anonymous.remove(&client.heard_from),
        };
        if let Attachment::Connecting(waiters) = client.attachment {
            let refusal = refusal.cloned().unwrap_or_else(login_ended);
            waiters.into_iter().for_each(|waiter| waiter(self, Err(refusal.clone())));
        }
    }

    /// Notes that a client is alive. `false`: its login has ended, and it is forgotten.
    pub(super) fn hear(&mut self, index: usize, peer: Peer) -> bool {
        let now = self.now();
        let client = &mut self.clients[index];
        let has_moved = std::mem::replace(&mut client.heard_from, peer) != peer;
        client.heard_at = now;
        for observer in &mut client.observers {
            if observer.peer == peer {
                observer.heard_at = now;
            } else {
                // The client's address may have changed, and only a confirmable notification can show that.
                observer.must_confirm |= has_moved;
            }
        }
        let is_expired = client.expires_at <= now;
        let is_due = client.login.is_some_and(|it| now >= it.recorded_at + self.renewal_interval(it.login));
        if is_expired || is_due && !self.update_record(index, |_| {}) {
            self.remove_client(index, Some(&login_ended()));
            return false;
        }
        if peer.transport != Transport::Udp {
            self.note_link(peer, index);
        }
        true
    }

    /// Writes the record of a client: when it was heard, and if it has its session here, its observations. `false`: its
    /// login has ended.
    pub(super) fn update_record(&mut self, index: usize, change: impl FnOnce(&mut LoginRecord)) -> bool {
        let client = &self.clients[index];
        let Some(own) = client.login else { return true };
        let Some(mut record) = self.read_record(own.key).filter(|record| record.login == own.login) else {
            return false;
        };
        // The settings may have changed the permissions of its key.
        let Some(credential) = self.host.restore(&record.credential) else { return false };
        record.heard_at = record.heard_at.max(client.heard_at);
        if client.connection().is_some() {
            let over_udp = client.observers.iter().filter(|observer| observer.peer.transport == Transport::Udp);
            record.observations = over_udp.flat_map(|it| &it.observations).map(|it| it.saved.clone()).collect();
            record.holder = (!client.is_overdue()).then(|| self.host.node());
            record.progress = client.progress().cloned().collect();
            record.id_ranges = self.sender.saved_ids(index);
            self.sender.unsaved.remove(&index);
        }
        change(&mut record);
        self.clients[index].expires_at = self.expiry_of(&credential);
        self.clients[index].credential = credential;
        self.clients[index].login = Some(ClientLogin { recorded_at: record.heard_at, write_at: u64::MAX, ..own });
        self.spread(self.write_record(own.key, &record));
        true
    }

    /// Has the session offer its messages again, and the record written soon.
    pub(super) fn observations_changed(&mut self, index: usize) {
        self.clients[index].connection().into_iter().for_each(Connection::offer_again);
        self.write_record_soon(index);
    }

    /// Writes the login records that lack something that a client's next holder would need.
    pub(super) fn save_records(&mut self) {
        while let Some(index) = self.sender.unsaved.pop_first() {
            let count: usize = self.clients[index].observers.iter().map(|it| it.observations.len()).sum();
            // If the login has ended, the client's timer will notice and remove it.
            if count > SAVED_AT_ONCE || count > 0 && !self.update_record(index, |_| {}) {
                self.write_record_soon(index);
            }
        }
    }

    fn write_record_soon(&mut self, index: usize) {
        let due_at = self.now() + RECORD_DELAY_MS;
        if let Some(login) = &mut self.clients[index].login {
            login.write_at = login.write_at.min(due_at);
        }
        self.update_timer(index);
    }

    /// Takes the session of a client that has no holder, and continues its observations at the address where it was
    /// heard.
    pub(super) fn attach_and_resume(&mut self, client: ClientRef) {
        let Some(index) = self.index_of(client) else { return };
        let Client { attachment: Attachment::Detached(paused_until), login: Some(_), heard_from: peer, .. } =
            self.clients[index]
        else {
            return;
        };
        if paused_until > self.now() || self.check_capacity().is_err() {
            return;
        }
        let observations = self.paused_observations(index, peer).unwrap_or_default();
        self.when_attached(
            index,
            Box::new(move |server, attached| match attached {
                Ok(_) => server.resume(client, peer, observations),
                Err(refusal) => server.host.refused(peer.address, &refusal),
            }),
        );
    }

    /// Continues when a client has its session at this node.
    pub(super) fn when_attached(&mut self, index: usize, waiter: Waiter) {
        match &mut self.clients[index].attachment {
            Attachment::Open(..) => waiter(self, Ok(index)),
            Attachment::Connecting(waiters) if waiters.len() < WAITING_MAX => waiters.push(waiter),
            Attachment::Connecting(_) => waiter(self, Err(RefusalKind::Busy.because("the session is on its way"))),
            detached @ Attachment::Detached(_) => {
                *detached = Attachment::Connecting(vec![waiter]);
                if let Err(refusal) = self.attach(index) {
                    self.end_attaching(index, Err(refusal));
                }
            }
        }
    }

    fn attach(&mut self, index: usize) -> Result<(), Refusal> {
        let Client { credential, login, heard_from, .. } = &self.clients[index];
        let (session, expiry) = match login {
            Some(login) => (self.read_record(login.key).ok_or_else(login_ended)?.session, login.login.expiry),
            None => (self.host.session_id(credential, &self.random_client_id()), 0),
        };
        let permit = self.host.admit(credential, *heard_from)?;
        let credential = credential.clone();
        let client = self.client_ref(index);
        self.connect(session, &credential, expiry, move |server, connected| {
            if let Some(index) = server.index_of(client) {
                server.end_attaching(index, connected.map(|(connection, _)| (connection, permit)));
            }
        });
        Ok(())
    }

    fn end_attaching(&mut self, index: usize, connected: Result<(Connection, Option<Permit>), Refusal>) {
        let paused = Attachment::Detached(self.now() + TAKEN_PAUSE_MS);
        let Attachment::Connecting(waiters) = std::mem::replace(&mut self.clients[index].attachment, paused) else {
            return;
        };
        let client = self.client_ref(index);
        let mut result = connected.and_then(|(connection, permit)| self.open(index, connection, permit));
        if result.is_ok() && !self.update_record(index, |_| {}) {
            self.remove_client(index, None);
            result = Err(login_ended());
        }
        for waiter in waiters {
            let index = result.clone().and_then(|()| self.index_of(client).ok_or_else(login_ended));
            waiter(self, index);
        }
        let Some(index) = self.index_of(client) else { return };
        self.update_timer(index);
        let peer = self.clients[index].heard_from;
        if peer.transport != Transport::Udp && !self.sender.links.contains_key(&peer) {
            // The connection has ended while the session was on its way.
            self.endpoint_closed(index, peer);
        }
    }

    /// Gives a client its connection.
    pub(super) fn open(&mut self, index: usize, connection: Connection, permit: Option<Permit>) -> Result<(), Refusal> {
        if !connection.open(self.inbox.clone(), index) {
            return Err(RefusalKind::Busy.because("the session has a newer connection"));
        }
        if let Some(record) = self.clients[index].login.and_then(|login| self.read_record(login.key)) {
            self.restore_progress(index, record);
        }
        let mut earlier = Vec::new();
        connection.subscriptions(|subscribed, _| earlier.push(subscribed.filter.clone()));
        let client = &mut self.clients[index];
        client.attachment = Attachment::Open(connection, permit);
        client.listed = Some(self.counts.clients.clone());
        earlier.iter().for_each(|filter| self.stop_commands(index, filter));
        self.update_timer(index);
        Ok(())
    }

    /// Unsubscribes from commands that nobody observes any more. Other messages can wait in the session, but the sender
    /// of a command must learn that the device is offline.
    pub(super) fn stop_commands(&self, index: usize, filter: &Filter) {
        let mut levels = filter.levels().split('/');
        let is_for_commands = levels.next() == Some("device") && levels.nth(1) == Some("commands");
        if let Some(connection) = self.clients[index].connection().filter(|_| is_for_commands) {
            // The result only says whether the subscription existed.
            let _ = connection.unsubscribe(filter);
        }
    }

    /// Gives up a client that has vanished. Its session waits without a connection. With `keeps_observations`, the next
    /// node that hears from the client continues them.
    pub(super) fn release(&mut self, index: usize, keeps_observations: bool) {
        let is_logged_in = self.clients[index].login.is_some();
        let give_up = |record: &mut LoginRecord| {
            record.holder = None;
            record.observations.retain(|_| keeps_observations);
        };
        if !is_logged_in || !self.update_record(index, give_up) {
            return self.remove_client(index, None);
        }
        self.pause_on_links(index);
        self.detach(index, None, 0);
        let check_at = self.now() + RELEASE_CHECK_MS;
        self.clients[index].login.iter_mut().for_each(|login| login.write_at = check_at);
        self.update_timer(index);
    }

    /// Writes a record whose time has come. `false`: the login has ended.
    pub(super) fn write_due_record(&mut self, index: usize) -> bool {
        let client = &mut self.clients[index];
        if client.connection().is_some() {
            return self.update_record(index, |_| {});
        }
        let Some(login) = &mut client.login else { return true };
        login.write_at = u64::MAX;
        let key = login.key;
        // Another node may have renewed the record before it knew of the release.
        let names_this_node = self.read_record(key).is_some_and(|record| record.holder == Some(self.host.node()));
        !names_this_node || self.update_record(index, |record| record.holder = None)
    }

    /// Disconnects a client from its session. The node remembers it for a while, to recognise its retransmissions.
    fn detach(&mut self, index: usize, refusal: Option<&Refusal>, paused_until: u64) {
        self.end_observers(index, refusal);
        let now = self.now();
        let client = &mut self.clients[index];
        if let (Some(connection), Some(own)) = (client.connection(), client.login) {
            // The time of the session counts from the last datagram.
            let silent = u32::try_from(now.saturating_sub(client.heard_at) / 1_000).unwrap_or(u32::MAX);
            let _ = connection.set_expiry(own.login.expiry.saturating_sub(silent).max(1));
        }
        client.login.iter_mut().for_each(|login| login.write_at = u64::MAX);
        client.attachment = Attachment::Detached(paused_until);
        client.listed = None;
        self.update_timer(index);
    }

    /// A connection that a client has used has ended.
    pub(super) fn endpoint_closed(&mut self, index: usize, peer: Peer) {
        if let Some(position) = self.clients[index].observers.iter().position(|observer| observer.peer == peer) {
            self.end_observer(index, position, None);
        }
        let client = &self.clients[index];
        let is_other_open = client.heard_from != peer
            && (client.heard_from.transport == Transport::Udp || self.sender.links.contains_key(&client.heard_from));
        if client.observers.is_empty() && !is_other_open && (client.login.is_none() || client.connection().is_some()) {
            self.release(index, false);
        }
    }

    pub(super) fn wake(&mut self, wake: Wake) {
        let (address, signal) = match wake {
            Wake::Live(index) if self.clients.contains(index) => return self.send_waiting(index),
            Wake::Live(_) => return,
            Wake::Signal(address, signal) => (address, signal),
        };
        let index = address.key;
        if self.clients.get(index).and_then(Client::connection).is_none_or(|it| it.number() != address.number) {
            return;
        }
        match (signal, self.clients[index].login) {
            (Signal::Flush, _) => self.send_waiting(index),
            (Signal::Close(CloseCause::TakenOver), Some(_)) => {
                self.detach(index, Some(&replaced()), self.now() + TAKEN_PAUSE_MS);
            }
            // `end_logins` removes its record.
            (Signal::Close(_), _) => {
                self.remove_client(index, Some(&RefusalKind::Unauthorized.because("an operator has ended the login")));
            }
            // Messages are published without the session, and tickers and rooms are not kept in it.
            (Signal::Published { .. } | Signal::Subscribed, _) => {}
        }
    }
}
