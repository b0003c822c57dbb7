//! The CoAP gateway. It takes the messages of all clients of a node, calls the broker, and returns the messages to
//! send.
//!
//! [`request`] reads a request, [`resources`] and [`publish`] serve it, and [`respond`] writes the response. [`login`]
//! finds the client by its login [`record`], which all nodes have. [`clients`] connects clients to their sessions,
//! [`observe`] manages their observations, and [`notify`] sends the notifications. [`addresses`] limits the bytes for
//! unverified addresses.

mod addresses;
mod blocks;
mod clients;
mod content;
mod discovery;
mod format;
mod ignored;
mod inbox;
mod links;
mod login;
mod notify;
mod observe;
mod observer;
mod progress;
mod publish;
mod recent;
mod record;
mod request;
mod resources;
mod respond;
mod retransmit;
mod timers;
mod transfers;
mod uploads;
mod used_ids;
mod wire;

use std::{
    collections::BTreeSet,
    fmt,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use ::metrics::gauge;
use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use hashbrown::HashMap;
use ring::hmac;
use slab::Slab;
use tickwire_broker::Broker;

use self::{
    clients::Client, content::Content, inbox::Inbox, publish::Outcome, recent::Recent, record::LoginKey,
    respond::Sender, transfers::Transfers, uploads::Uploads,
};
pub use self::{clients::ClientReport, record::end_logins};
use crate::{
    Host, Peer, RefusalKind, metrics,
    packet::{Header, Kind, Packet},
};

/// How many requests may wait for other nodes or the store.
const PENDING_MAX: usize = 16_384;

/// How many publications are remembered at least. This many just fit into a hash table of 2^20 entries.
const PUBLICATIONS_REMEMBERED: usize = 900_000;
/// How many whole responses are remembered at least.
const RESPONSES_REMEMBERED: usize = 16_384;

/// How often old entries are forgotten, and the gauges are set.
const SWEEP_MS: u64 = 1_000;

/// The settings of the gateway.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Whether credentials may travel without encryption outside of loopback.
    pub is_insecure: bool,
    /// How long a client may be silent before it counts as disconnected.
    pub silent_after: Duration,
    /// The first wait for an acknowledgement.
    pub ack_timeout: Duration,
    /// The largest payload of a client.
    pub payload_bytes: usize,
    /// The memory of all uploads. Downloads may have as much again.
    pub transfer_bytes: usize,
    /// The most clients that a node knows.
    pub clients: usize,
    /// The limit for anonymous observers with unverified addresses and their tickers and rooms, counted together.
    pub unverified_observations: usize,
    /// The longest silence for which a login can be kept, in seconds.
    pub expiry_max: u32,
}

/// Something that the owner of the sockets must do.
#[derive(Debug, Clone, Copy)]
pub enum Output<'a> {
    /// Send a datagram or a frame.
    Send(Peer, &'a [u8]),
    /// Close a connection after its last frame.
    Close(Peer),
}

/// The rest of a request, which runs when its work has ended.
type Step = Box<dyn FnOnce(&mut Server) + Send>;

/// The CoAP clients of a node. Give it their messages, then [`poll`](Self::poll) it and [take its
/// output](Self::take_output).
pub struct Server {
    broker: Arc<Broker>,
    host: Arc<dyn Host>,
    settings: Settings,
    sender: Sender,
    inbox: Arc<Inbox>,
    pending: FuturesUnordered<BoxFuture<'static, Step>>,
    clients: Slab<Client>,
    by_login: HashMap<LoginKey, usize>,
    anonymous: HashMap<Peer, usize>,
    /// When each client has something to do, with its index. A timer may be early.
    timers: BTreeSet<(u64, usize)>,
    last_number: u64,
    /// The results of recent publications, for their retransmissions.
    publications: Recent<Outcome>,
    /// The responses to requests that must not run twice, for their retransmissions. An empty one means that the
    /// request is still running.
    responses: Recent<Bytes>,
    uploads: Uploads,
    /// Anybody can start a login, so these uploads have their own limit and cannot displace the others.
    login_uploads: Uploads,
    downloads: Transfers<Content>,
    echo_key: hmac::Key,
    counts: Counts,
    sweep_at: u64,
    /// The node stops.
    is_draining: bool,
}

/// Counters that work by reference counting: each counted thing holds a clone of a field.
#[derive(Debug, Default)]
struct Counts {
    clients: Counted,
    unverified: Counted,
    observations: Counted,
}

#[derive(Debug, Default, Clone)]
struct Counted(Arc<()>);

impl Counted {
    fn count(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }
}

impl Server {
    /// A gateway without clients.
    #[must_use]
    pub fn new(broker: Arc<Broker>, host: Arc<dyn Host>, settings: Settings) -> Self {
        let mut echo_key = [0; 32];
        host.fill_random(&mut echo_key);
        Self {
            sender: Sender::new(Arc::clone(&host), settings.ack_timeout),
            inbox: Arc::default(),
            pending: FuturesUnordered::new(),
            clients: Slab::new(),
            by_login: HashMap::new(),
            anonymous: HashMap::new(),
            timers: BTreeSet::new(),
            last_number: 0,
            publications: Recent::new(PUBLICATIONS_REMEMBERED),
            responses: Recent::new(RESPONSES_REMEMBERED),
            uploads: Uploads::new(settings.transfer_bytes),
            login_uploads: Uploads::new(settings.transfer_bytes / 16),
            downloads: Transfers::new(settings.transfer_bytes),
            echo_key: hmac::Key::new(hmac::HMAC_SHA256, &echo_key),
            counts: Counts::default(),
            sweep_at: 0,
            is_draining: false,
            broker,
            host,
            settings,
        }
    }

    /// Takes a datagram, or a whole frame of an [open connection](Self::link_opened).
    pub fn receive(&mut self, peer: Peer, bytes: &[u8]) {
        self.begin_turn();
        if peer.transport.is_reliable() {
            return self.receive_frame(peer, bytes);
        }
        let problem = match Packet::read_datagram(bytes) {
            Ok(packet) => match self.receive_datagram(peer, &packet, bytes) {
                Ok(()) => return,
                Err(problem) => problem,
            },
            // The beginning of a DTLS handshake.
            Err(_) if bytes.starts_with(&[22, 0xfe]) => {
                "the client uses DTLS; it must send to the port of listen.coaps"
            }
            Err(error) => error.0,
        };
        self.host.refused(peer.address, &RefusalKind::Malformed.because(problem));
        if let Some(Header { kind: Kind::Confirmable, message_id }) = Header::read(bytes) {
            self.sender.send_empty(peer, Header { kind: Kind::Reset, message_id });
        }
    }

    /// Returns why the message must be rejected, if it must (RFC 7252, section 4.3).
    fn receive_datagram(&mut self, peer: Peer, packet: &Packet<'_>, bytes: &[u8]) -> Result<(), &'static str> {
        let Some(Header { kind, message_id }) = packet.header else { return Ok(()) };
        match (kind, packet.code.0) {
            (Kind::Confirmable | Kind::NonConfirmable, _) if packet.code.is_request() => {
                self.serve(peer, packet, bytes)
            }
            (Kind::Confirmable, 0) => self.sender.send_empty(peer, Header { kind: Kind::Reset, message_id }),
            (Kind::Acknowledgement | Kind::Reset, 0) => self.acknowledged(peer, message_id, kind == Kind::Reset),
            _ => return Err("the message is not a request, a ping, or an empty acknowledgement"),
        }
        Ok(())
    }

    /// Does everything that is due. Returns when to call it again. The waker is woken if there is work before that
    /// time.
    pub fn poll(&mut self, context: &mut Context<'_>) -> Duration {
        self.begin_turn();
        self.run_timers();
        self.run_steps(context);
        for wake in self.inbox.take() {
            self.wake(wake);
        }
        loop {
            self.save_records();
            // Saving records may have added steps, which must be polled once to register the waker.
            self.run_steps(context);
            if self.sender.unsaved.is_empty() {
                break;
            }
        }
        self.inbox.register(context.waker());
        if self.now() >= self.sweep_at {
            self.sweep();
        }
        let next = self.timers.first().map_or(self.sweep_at, |(at, _)| self.sweep_at.min(*at));
        Duration::from_millis(next.saturating_sub(self.now()))
    }

    /// Calls `each` with the output since the last call, in its order.
    pub fn take_output(&mut self, each: impl FnMut(Output<'_>)) {
        self.sender.take_output(each);
    }

    /// Refuses further requests, and ends up to `count` clients. Their observers are told to try again. Returns whether
    /// all work has ended.
    pub fn drain(&mut self, count: usize) -> bool {
        self.begin_turn();
        self.is_draining = true;
        let indexes: Vec<_> = self.clients.iter().rev().take(count).map(|(index, _)| index).collect();
        for index in indexes {
            if self.sender.unsaved.contains(&index)
                || self.clients[index].login.is_some_and(|it| it.write_at < u64::MAX)
            {
                self.write_due_record(index);
            }
            self.remove_client(index, Some(&RefusalKind::Busy.because("the node stops; observe again")));
        }
        self.clients.is_empty() && self.pending.is_empty()
    }

    /// The number of clients that have their session here, and of anonymous observers.
    #[must_use]
    pub fn client_count(&self) -> usize {
        self.counts.clients.count()
    }

    fn begin_turn(&mut self) {
        self.inbox.forget_waker();
        let now = self.broker.after(0);
        if now != self.sender.now {
            self.sender.now = now;
            self.sender.unix_us = self.host.unix_us();
        }
    }

    /// The time of the broker in milliseconds, when this turn began.
    fn now(&self) -> u64 {
        self.sender.now
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Continues with the result of some work, at once if it needs no time.
    fn later<T: Send + 'static>(
        &mut self,
        mut work: BoxFuture<'static, T>,
        then: impl FnOnce(&mut Self, T) + Send + 'static,
    ) {
        match (&mut work).now_or_never() {
            Some(result) => then(self, result),
            None => self.pending.push(Box::pin(async move {
                let result = work.await;
                Box::new(move |server: &mut Self| then(server, result)) as Step
            })),
        }
    }

    fn run_steps(&mut self, context: &mut Context<'_>) {
        while !self.pending.is_empty()
            && let Poll::Ready(Some(step)) = self.pending.poll_next_unpin(context)
        {
            step(self);
        }
    }

    fn sweep(&mut self) {
        let now = self.now();
        self.sweep_at = now + SWEEP_MS;
        metrics::dropped("repeats_full", self.publications.sweep(now));
        self.responses.sweep(now);
        self.sender.addresses.sweep(now);
        self.uploads.expire(now);
        self.login_uploads.expire(now);
        self.downloads.expire(now);
        for (name, value) in [
            (metrics::CLIENTS, self.client_count()),
            (metrics::OBSERVATIONS, self.counts.observations.count()),
            (metrics::PENDING, self.pending.len()),
            (metrics::TRANSFER_BYTES, self.uploads.bytes() + self.login_uploads.bytes() + self.downloads.bytes()),
        ] {
            gauge!(name).set(value as f64);
        }
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("clients", &self.clients.len()).finish_non_exhaustive()
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
