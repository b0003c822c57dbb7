//! DTLS 1.2 with pre-shared keys, for all clients of one port. No other module knows the library.
//!
//! A handshake and a connection of the same address exist side by side. So a forged or late ClientHello does not end a
//! connection, and a client that has restarted gets a new one (RFC 6347, section 4.2.8).

mod failure;
mod hello;
mod last_flight;
mod provider;
mod record;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    net::SocketAddr,
    panic::AssertUnwindSafe,
    sync::Arc,
    time::{Duration, Instant},
};

use ::metrics::gauge;
use dimpl::{Config, ConfigBuilder, Dtls, Output, PskResolver};
use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_broker::Credential;

use self::{failure::Failure, hello::ClientHello, last_flight::LastFlight};
use crate::{AMPLIFICATION_MAX, Peer, Refusal, RefusalKind, Transport, metrics};

/// How long a client may take for its handshake. That needs two round trips, and each can take a minute in a narrowband
/// network.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(300);

/// How often a flight is retransmitted. The pauses double from one second, so the retransmissions outlast
/// [`HANDSHAKE_TIMEOUT`].
const FLIGHT_RETRIES: usize = 10;

/// The longest record with its header.
const RECORD_BYTES_MAX: usize = 18 * 1024;

/// Finds the secret and the credential for the identity of a pre-shared key.
pub type FindKey = Box<dyn Fn(&str) -> Option<(Vec<u8>, Credential)> + Send + Sync>;

/// The bounds of a port.
#[derive(Debug, Clone, Copy)]
pub struct DtlsLimits {
    /// Handshakes that have not ended. A further one replaces the oldest.
    pub handshakes: usize,
    /// Open connections. Further ones are closed after their handshake.
    pub connections: usize,
    /// A connection ends after so much silence.
    pub silent_after: Duration,
}

/// Something that the owner of the port must do.
#[derive(Debug)]
pub enum DtlsEvent {
    /// Send this datagram.
    Send(Peer, Vec<u8>),
    /// A client has proved that it has the key of this credential.
    Opened(Peer, Credential),
    /// A client has sent this message.
    Received(Peer, Vec<u8>),
    /// A connection has ended.
    Closed(Peer),
    /// Count and log this.
    Refused(SocketAddr, Refusal),
}

/// The handshakes and connections of a port.
pub struct DtlsListener {
    config: Arc<Config>,
    keys: Arc<Keys>,
    limits: DtlsLimits,
    handshakes: HashMap<SocketAddr, Box<Handshake>>,
    /// The addresses of the handshakes, the oldest first.
    handshake_order: BTreeMap<u64, SocketAddr>,
    connections: HashMap<SocketAddr, Box<Association>>,
    last_number: u64,
    swept_at: Instant,
    outputs: Outputs,
}

struct Association {
    dtls: Dtls,
    peer: Peer,
    heard_at: Instant,
}

struct Handshake {
    association: Association,
    number: u64,
    began_at: Instant,
    client_random: [u8; 32],
    /// How many more bytes may be sent to the address, which the handshake has not verified yet.
    credit: usize,
    claim: Option<Claim>,
    last_flight: LastFlight,
}

/// The key that a client says it has.
struct Claim {
    identity: String,
    /// `None` if there is no such key.
    credential: Option<Credential>,
}

/// Looks up pre-shared keys, and remembers the last one, because the library does not report which key a handshake
/// used.
struct Keys {
    find: AssertUnwindSafe<FindKey>,
    last_claim: AssertUnwindSafe<Mutex<Option<Claim>>>,
}

struct Outputs {
    events: VecDeque<DtlsEvent>,
    buffer: Vec<u8>,
}

/// The effect of the last input on an association.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    None,
    Connected,
    Closed,
}

impl Claim {
    /// Why the client could not prove the key.
    fn failure(&self) -> Failure {
        match self.credential {
            Some(_) => Failure::WrongSecret(self.identity.clone()),
            None => Failure::UnknownName(self.identity.clone()),
        }
    }
}

impl PskResolver for Keys {
    fn resolve(&self, identity: &[u8]) -> Option<Vec<u8>> {
        let identity = String::from_utf8_lossy(identity);
        let (secret, credential) = (self.find.0)(&identity).unzip();
        *self.last_claim.lock() = Some(Claim { identity: identity.chars().take(100).collect(), credential });
        secret
    }
}

/// The settings of clients and servers.
fn config() -> ConfigBuilder {
    Config::builder()
        .with_crypto_provider(provider::provider())
        .dtls13_cipher_suites(&[])
        .require_client_certificate(false)
        .handshake_timeout(HANDSHAKE_TIMEOUT)
        .flight_retries(FLIGHT_RETRIES)
        // A block of 1,024 bytes with its options fits into one record.
        .mtu(2_400)
}

impl DtlsListener {
    /// A port without clients.
    #[must_use]
    pub fn new(limits: DtlsLimits, find: FindKey, now: Instant) -> Self {
        let keys = Arc::new(Keys { find: AssertUnwindSafe(find), last_claim: AssertUnwindSafe(Mutex::default()) });
        let config = config().with_psk_server(None, Arc::clone(&keys) as _).build();
        Self {
            config: Arc::new(config.expect("the provider passes the checks of the library")),
            keys,
            limits,
            handshakes: HashMap::new(),
            handshake_order: BTreeMap::new(),
            connections: HashMap::new(),
            last_number: 0,
            swept_at: now,
            outputs: Outputs { events: VecDeque::new(), buffer: vec![0; RECORD_BYTES_MAX] },
        }
    }

    /// The next thing to do.
    pub fn next_event(&mut self) -> Option<DtlsEvent> {
        self.outputs.events.pop_front()
    }

    /// Takes a datagram. `local` becomes part of the peer.
    pub fn receive(&mut self, address: SocketAddr, local: u8, datagram: &[u8], now: Instant) {
        let sender = Peer { address, transport: Transport::Dtls, link: 0, local };
        if let Some(hello) = ClientHello::read(datagram) {
            if let Err(failure) = self.receive_hello(sender, &hello, datagram, now) {
                self.outputs.fail(sender, &failure, datagram.len());
            }
            return;
        }
        if !self.connections.contains_key(&address) && !self.handshakes.contains_key(&address) {
            if hello::is_key_exchange(datagram) {
                return self.outputs.fail(sender, &Failure::UnknownHandshake, datagram.len());
            }
            let detail = "the datagram is not a ClientHello, and its address has no DTLS connection";
            return self.outputs.refuse(address, RefusalKind::Malformed.because(detail));
        }
        // The address can have both a connection and a handshake. Each ignores the records that it cannot decrypt.
        self.drive_connection(address, now, |dtls| dtls.handle_packet(datagram));
        self.continue_handshake(address, Some(datagram), now);
    }

    /// Sends a message on a connection, if that still exists.
    pub fn send(&mut self, peer: Peer, message: &[u8], now: Instant) {
        if self.connections.get(&peer.address).is_some_and(|known| known.peer == peer) {
            self.drive_connection(peer.address, now, |dtls| dtls.send_application_data(message).map(drop));
        }
    }

    /// Repeats the flights of handshakes, and ends silent connections. Call it a few times in a second.
    pub fn tick(&mut self, now: Instant) {
        for address in self.handshake_order.values().copied().collect::<Vec<_>>() {
            self.continue_handshake(address, None, now);
        }
        if now >= self.swept_at + self.limits.silent_after / 16 {
            self.swept_at = now;
            let silent_after = self.limits.silent_after;
            self.close_where(now, |connection| now >= connection.heard_at + silent_after);
        }
        gauge!(metrics::DTLS_HANDSHAKES).set(self.handshakes.len() as f64);
        gauge!(metrics::DTLS_CONNECTIONS).set(self.connections.len() as f64);
    }

    /// Tells all clients that their connections end.
    pub fn close_all(&mut self, now: Instant) {
        self.close_where(now, |_| true);
    }

    /// Tells one client that its connection ends.
    pub fn close(&mut self, peer: Peer, now: Instant) {
        if self.connections.get(&peer.address).is_some_and(|connection| connection.peer == peer)
            && let Some(mut connection) = self.connections.remove(&peer.address)
        {
            self.outputs.say_goodbye(&mut connection, now);
            self.outputs.events.push_back(DtlsEvent::Closed(peer));
        }
    }

    fn close_where(&mut self, now: Instant, is_meant: impl Fn(&Association) -> bool) {
        for (_, mut connection) in self.connections.extract_if(|_, connection| is_meant(connection)) {
            self.outputs.say_goodbye(&mut connection, now);
            self.outputs.events.push_back(DtlsEvent::Closed(connection.peer));
        }
    }

    fn receive_hello(
        &mut self,
        sender: Peer,
        hello: &ClientHello<'_>,
        datagram: &[u8],
        now: Instant,
    ) -> Result<(), Failure> {
        let address = sender.address;
        if self.handshakes.get(&address).is_some_and(|known| known.client_random == hello.random) {
            self.continue_handshake(address, Some(datagram), now);
            return Ok(());
        }
        hello.check()?;
        if hello.is_answer {
            // With a connection, this is a late retransmission. An alert would end a client that still waits for the
            // last flight.
            return if self.connections.contains_key(&address) { Ok(()) } else { Err(Failure::UnknownHandshake) };
        }
        self.begin_handshake(sender, hello.random, now);
        let event_count = self.outputs.events.len();
        self.continue_handshake(address, Some(datagram), now);
        // The library ignores a message that it cannot read.
        if self.outputs.events.len() == event_count && !hello.is_fragment {
            self.remove_handshake(address);
            return Err(Failure::Malformed);
        }
        Ok(())
    }

    fn begin_handshake(&mut self, sender: Peer, client_random: [u8; 32], now: Instant) {
        let address = sender.address;
        self.remove_handshake(address);
        if self.handshakes.len() >= self.limits.handshakes
            && let Some(&oldest) = self.handshake_order.values().next()
        {
            self.remove_handshake(oldest);
            let detail = "newer DTLS handshakes have replaced this one; see coap.handshakes";
            self.outputs.refuse(oldest, RefusalKind::Busy.because(detail));
        }
        self.last_number += 1;
        let number = self.last_number;
        let link = u32::try_from(number % u64::from(u32::MAX)).unwrap_or_default();
        let peer = Peer { link, ..sender };
        let association = Association { dtls: Dtls::new_12_psk(Arc::clone(&self.config), now), peer, heard_at: now };
        let handshake = Handshake {
            association,
            number,
            began_at: now,
            client_random,
            credit: 0,
            claim: None,
            last_flight: LastFlight::default(),
        };
        self.handshakes.insert(address, Box::new(handshake));
        self.handshake_order.insert(number, address);
    }

    fn remove_handshake(&mut self, address: SocketAddr) -> Option<Box<Handshake>> {
        let handshake = self.handshakes.remove(&address)?;
        self.handshake_order.remove(&handshake.number);
        Some(handshake)
    }

    fn continue_handshake(&mut self, address: SocketAddr, datagram: Option<&[u8]>, now: Instant) {
        let Some(handshake) = self.handshakes.get_mut(&address) else { return };
        let dtls = &mut handshake.association.dtls;
        let handled = dtls.handle_timeout(now).and_then(|()| datagram.map_or(Ok(()), |it| dtls.handle_packet(it)));
        handshake.claim = self.keys.last_claim.lock().take().or(handshake.claim.take());
        if handshake.claim.is_some() {
            handshake.last_flight = handshake.last_flight.after(datagram.unwrap_or_default());
        }
        handshake.credit += AMPLIFICATION_MAX * datagram.map_or(0, <[u8]>::len);
        let first_event = self.outputs.events.len();
        let progress = self.outputs.take(&mut handshake.association, &mut handshake.credit, now);
        let failure = match (&handshake.claim, handled.map_err(Failure::from)) {
            (Some(Claim { credential: Some(_), .. }), Ok(())) if progress == Progress::Connected => {
                return self.open_connection(address, first_event, now);
            }
            // An unknown name fails at the same message as a wrong secret, so the client cannot tell them apart.
            (Some(claim), Ok(())) if handshake.last_flight == LastFlight::Finished => claim.failure(),
            (_, Ok(())) if progress == Progress::None && now < handshake.began_at + HANDSHAKE_TIMEOUT => return,
            (_, Ok(())) => Failure::Timeout,
            (Some(claim), Err(Failure::Other(_))) => claim.failure(),
            (_, Err(failure)) => failure,
        };
        self.outputs.fail(handshake.association.peer, &failure, handshake.credit);
        self.remove_handshake(address);
    }

    /// Makes a connection of a handshake. Its first messages may be among the events from `first_event` on.
    fn open_connection(&mut self, address: SocketAddr, first_event: usize, now: Instant) {
        let Some(handshake) = self.remove_handshake(address) else { return };
        let Handshake { mut association, claim, .. } = *handshake;
        let Some(credential) = claim.and_then(|claim| claim.credential) else { return };
        if let Some(earlier) = self.connections.remove(&address) {
            self.outputs.events.push_back(DtlsEvent::Closed(earlier.peer));
        }
        if self.connections.len() >= self.limits.connections {
            self.outputs
                .events
                .retain(|event| !matches!(event, DtlsEvent::Received(peer, _) if *peer == association.peer));
            self.outputs.say_goodbye(&mut association, now);
            let detail = "the node has too many DTLS connections; see coap.dtls_connections";
            return self.outputs.refuse(address, RefusalKind::Busy.because(detail));
        }
        self.outputs.events.insert(first_event, DtlsEvent::Opened(association.peer, credential));
        association.heard_at = now;
        self.connections.insert(address, Box::new(association));
    }

    fn drive_connection(
        &mut self,
        address: SocketAddr,
        now: Instant,
        drive: impl FnOnce(&mut Dtls) -> Result<(), dimpl::Error>,
    ) {
        let Some(connection) = self.connections.get_mut(&address) else { return };
        let driven = connection.dtls.handle_timeout(now).and_then(|()| drive(&mut connection.dtls));
        let mut unlimited = usize::MAX;
        if self.outputs.take(connection, &mut unlimited, now) == Progress::Closed || driven.is_err() {
            self.outputs.events.push_back(DtlsEvent::Closed(connection.peer));
            self.connections.remove(&address);
        }
    }
}

impl Outputs {
    /// Takes everything that an association has for the client and for the gateway. Datagrams beyond `credit` are
    /// dropped.
    fn take(&mut self, association: &mut Association, credit: &mut usize, now: Instant) -> Progress {
        let mut progress = Progress::None;
        loop {
            match association.dtls.poll_output(&mut self.buffer) {
                Output::Packet(datagram) if datagram.len() <= *credit => {
                    *credit -= datagram.len();
                    self.events.push_back(DtlsEvent::Send(association.peer, datagram.to_vec()));
                }
                Output::ApplicationData(message) => {
                    association.heard_at = now;
                    self.events.push_back(DtlsEvent::Received(association.peer, message.to_vec()));
                }
                Output::BufferTooSmall { needed } => self.buffer.resize(needed, 0),
                Output::Connected => progress = Progress::Connected,
                Output::CloseNotify => progress = Progress::Closed,
                Output::Timeout(_) => return progress,
                _ => {}
            }
        }
    }

    fn say_goodbye(&mut self, association: &mut Association, now: Instant) {
        if association.dtls.close().is_ok() {
            let mut unlimited = usize::MAX;
            self.take(association, &mut unlimited, now);
        }
    }

    /// Reports a failed handshake, and sends its alert if that fits into `credit`.
    fn fail(&mut self, peer: Peer, failure: &Failure, credit: usize) {
        let alert = failure.alert().filter(|alert| alert.len() <= credit);
        self.events.extend(alert.map(|alert| DtlsEvent::Send(peer, alert)));
        self.refuse(peer.address, RefusalKind::Handshake.because(failure.to_string()));
    }

    fn refuse(&mut self, address: SocketAddr, refusal: Refusal) {
        self.events.push_back(DtlsEvent::Refused(address, refusal));
    }
}

impl fmt::Debug for DtlsListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DtlsListener").field("connections", &self.connections.len()).finish_non_exhaustive()
    }
}
