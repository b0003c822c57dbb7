//! Sends and receives chitchat's messages on the UDP port of the mesh, sealed.
//!
//! Chitchat accepts other transports, but its functions to encode and decode messages are private. So each message passes through a pair of
//! loopback sockets. Chitchat's own socket encodes and decodes it, and the bytes are available at the other socket.

use std::{
    collections::HashMap,
    fmt, io,
    net::{Ipv4Addr, SocketAddr},
    ops::Range,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use chitchat::{
    ChitchatEnvelope,
    transport::{self, RecvOutcome, SendOutcome, Socket, Transport},
};
use parking_lot::Mutex;
use tickwire_timing::ThrottleByCode;
use tokio::{net::UdpSocket, time::timeout};
use tracing::{debug, warn};

use super::{
    metrics,
    seal::{Rejection, Seal, SessionId},
};
use crate::{Datagrams, Secrets};

/// The largest possible UDP datagram.
const DATAGRAM_MAX: usize = 65_535;
/// How long a message may take over loopback. Chitchat silently drops messages that it cannot decode, so a timeout means that the message
/// was unreadable.
const LOOPBACK_TIMEOUT: Duration = Duration::from_millis(50);
/// The same reason for a rejection is logged at most this often.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The most addresses for which the key in use is remembered.
const ADDRESSES_MAX: usize = 1024;

/// The UDP port of the mesh. It outlives each chitchat that uses it.
pub(super) struct GossipSocket {
    socket: Box<dyn Datagrams>,
    seals: Mutex<SealState>,
    /// Makes the next receive fail.
    #[cfg(test)]
    pub(super) fault: std::sync::atomic::AtomicBool,
}

impl fmt::Debug for GossipSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GossipSocket").field("address", &self.socket.local_addr()).finish_non_exhaustive()
    }
}

struct SealState {
    seal: Seal,
    /// The key that each address uses. During a rotation, nodes that do not have the new secret are answered with the old one.
    key_of_address: HashMap<SocketAddr, usize>,
    rejections_logged: ThrottleByCode,
}

impl GossipSocket {
    pub(super) fn new(socket: Box<dyn Datagrams>, secrets: &Secrets, session_id: SessionId) -> Arc<Self> {
        let seal = Seal::new(secrets, session_id);
        let seals =
            SealState { seal, key_of_address: HashMap::new(), rejections_logged: ThrottleByCode::new(LOG_INTERVAL) };
        Arc::new(Self {
            socket,
            seals: Mutex::new(seals),
            #[cfg(test)]
            fault: false.into(),
        })
    }

    pub(super) fn session_id(&self) -> SessionId {
        self.seals.lock().seal.session_id()
    }

    pub(super) fn trust_session(&self, session_id: SessionId) {
        self.seals.lock().seal.trust_session(session_id);
    }

    async fn send(&self, to: SocketAddr, payload: &[u8], sealed: &mut Vec<u8>) {
        let keys = self.seals.lock().keys_for(to);
        for key in keys {
            self.seals.lock().seal.seal(key, payload, now(), sealed);
            match self.socket.send_to(sealed, to).await {
                Ok(bytes) => metrics::sent(bytes),
                // There may be no node, no route or no buffer. The next round repeats the information.
                Err(error) => {
                    metrics::unsent();
                    debug!(%to, %error, "cannot send gossip");
                }
            }
        }
    }
}

impl SealState {
    /// The keys for datagrams to an address. A node that was not heard yet may know only one of the secrets, so it gets one datagram for
    /// each.
    fn keys_for(&self, to: SocketAddr) -> Range<usize> {
        self.key_of_address.get(&to).map_or(0..self.seal.keys(), |key| *key..key + 1)
    }

    /// Opens a datagram. A rejection is counted, and logged from time to time.
    fn open<'a>(&mut self, datagram: &'a mut [u8], from: SocketAddr) -> Option<&'a [u8]> {
        match self.seal.open(datagram, now()) {
            Ok(opened) => {
                if self.key_of_address.len() >= ADDRESSES_MAX && !self.key_of_address.contains_key(&from) {
                    self.key_of_address.clear();
                }
                self.key_of_address.insert(from, opened.key);
                Some(opened.payload)
            }
            Err(Rejection::Own) => None,
            Err(rejection) => {
                self.report_rejected(from, rejection.label(), &rejection);
                None
            }
        }
    }

    fn report_rejected(&self, from: SocketAddr, reason: &'static str, why: &dyn fmt::Display) {
        metrics::rejected(reason);
        if let Some(repeated) = self.rejections_logged.pass(reason, Instant::now()) {
            warn!(%from, reason, repeated, "gossip rejected: {why}");
        }
    }
}

fn now() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

/// Lends the port to one chitchat after the other.
pub(super) struct SealedTransport(pub(super) Arc<GossipSocket>);

#[async_trait::async_trait]
impl Transport for SealedTransport {
    async fn open(&self, _: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let chitchat = transport::UdpSocket::open(loopback).await?;
        let shim = UdpSocket::bind(loopback).await?;
        shim.connect(chitchat.local_addr()?).await?;
        // tokio's `try_send` works only after the socket was reported as writable, and `recv` relies on it.
        shim.writable().await?;
        let address = shim.local_addr()?;
        let buffer = vec![0; DATAGRAM_MAX].into();
        Ok(Box::new(SealedSocket {
            socket: Arc::clone(&self.0),
            chitchat,
            shim,
            address,
            buffer,
            sealed: Vec::new(),
            from: None,
        }))
    }
}

struct SealedSocket {
    socket: Arc<GossipSocket>,
    /// Chitchat's own socket, which encodes and decodes messages.
    chitchat: transport::UdpSocket,
    /// The other end of the pair. It is connected, so that it receives nothing from other local processes.
    shim: UdpSocket,
    /// The address of `shim`. Chitchat's socket ignores datagrams from other addresses.
    address: SocketAddr,
    buffer: Box<[u8]>,
    sealed: Vec<u8>,
    /// The sender of the message that chitchat's socket has not decoded yet.
    from: Option<SocketAddr>,
}

impl SealedSocket {
    /// Encodes a message into the buffer. `None` if it did not arrive in time.
    async fn encode(&mut self, envelope: ChitchatEnvelope) -> anyhow::Result<Option<usize>> {
        // Discards late bytes of earlier messages.
        while self.shim.try_recv(&mut self.buffer).is_ok() {}
        self.chitchat.send(self.address, envelope).await?;
        match timeout(LOOPBACK_TIMEOUT, self.shim.recv(&mut self.buffer)).await {
            Ok(length) => Ok(Some(length?)),
            Err(_) => Ok(None),
        }
    }

    /// Waits for an acceptable datagram and passes it to chitchat's socket. Safe to cancel.
    async fn receive(&mut self) -> io::Result<SocketAddr> {
        loop {
            #[cfg(test)]
            if self.socket.fault.swap(false, std::sync::atomic::Ordering::Relaxed) {
                return Err(io::ErrorKind::BrokenPipe.into());
            }
            let (length, from) = self.socket.socket.recv_from(&mut self.buffer).await?;
            metrics::received(length);
            let mut seals = self.socket.seals.lock();
            let Some(payload) = seals.open(&mut self.buffer[..length], from) else { continue };
            match self.shim.try_send(payload) {
                Ok(_) => return Ok(from),
                Err(error) => debug!(%from, %error, "received gossip was lost on loopback"),
            }
        }
    }
}

#[async_trait::async_trait]
impl Socket for SealedSocket {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        Ok(self.socket.socket.local_addr()?)
    }

    async fn send(&mut self, to: SocketAddr, envelope: ChitchatEnvelope) -> anyhow::Result<SendOutcome> {
        let length = self.encode(envelope).await?;
        match length {
            Some(length) => self.socket.send(to, &self.buffer[..length], &mut self.sealed).await,
            None => metrics::unsent(),
        }
        Ok(SendOutcome { num_bytes_sent: length.unwrap_or(0) })
    }

    /// Safe to cancel, which chitchat does in each round.
    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        loop {
            let from = match self.from {
                Some(from) => from,
                None => self.receive().await?,
            };
            self.from = Some(from);
            match timeout(LOOPBACK_TIMEOUT, self.chitchat.recv()).await {
                Ok(outcome) => {
                    let outcome = outcome?;
                    if outcome.from_addr == self.address {
                        self.from = None;
                        return Ok(RecvOutcome { from_addr: from, ..outcome });
                    }
                }
                Err(_) => {
                    self.from = None;
                    self.socket.seals.lock().report_rejected(
                        from,
                        "unreadable",
                        &"chitchat cannot decode it: compare the versions of the nodes",
                    );
                }
            }
        }
    }
}
