//! Connections: DTLS, and TCP and TLS with their signals (RFC 8323, section 5).

use std::collections::BTreeMap;

use smallvec::SmallVec;
use tickwire_broker::Credential;

use super::{
    Server, Settings,
    clients::ClientRef,
    observer::UNWRITTEN_QUOTES_MAX,
    record::{Login, SavedObservation, SessionToken},
};
use crate::{
    Peer, Refusal, RefusalKind, Transport,
    packet::{Code, Outgoing, Packet, Token, option},
};

/// The longest frame that each client accepts before it has sent its settings.
const FRAME_BYTES_DEFAULT: usize = 1_152;
/// A client must accept frames of this length, or it cannot get a block.
const FRAME_BYTES_MIN: usize = 128;
/// The bytes of a frame without its payload.
const FRAME_HEAD_BYTES: usize = 4_096;

/// So many of the longest frames may wait for a connection.
const UNREAD_FRAMES_MAX: usize = 8;

/// One connection.
#[derive(Debug)]
pub(super) struct Link {
    /// The owner of its certificate or pre-shared key.
    pub(super) identity: Option<Credential>,
    /// The token of the last login on this connection, which later requests may omit.
    pub(super) login: Option<SessionToken>,
    /// The clients that have sent requests on it, by their indexes.
    clients: BTreeMap<usize, ClientRef>,
    /// The longest frame that the other side accepts.
    pub(super) frame_max: usize,
    /// The bytes that wait for the connection.
    pub(super) unwritten: usize,
    /// The observations of the last client that has stopped answering on it. They continue only on this connection.
    pub(super) paused: Option<Box<(Login, Vec<SavedObservation>)>>,
}

impl Settings {
    /// The longest frame that a client may send.
    #[must_use]
    pub fn frame_max(&self) -> usize {
        self.payload_bytes + FRAME_HEAD_BYTES
    }
}

impl Server {
    /// A client has connected, with the credential of its certificate or pre-shared key.
    pub fn link_opened(&mut self, peer: Peer, identity: Option<Credential>) {
        let link = Link {
            identity,
            login: None,
            clients: BTreeMap::new(),
            frame_max: FRAME_BYTES_DEFAULT,
            unwritten: 0,
            paused: None,
        };
        self.sender.links.insert(peer, link);
        if peer.transport.is_reliable() {
            let mut settings = Outgoing::new(None, Code::SETTINGS, Token::default());
            settings.number(option::MAX_MESSAGE_SIZE, self.settings.frame_max().try_into().unwrap_or(u32::MAX));
            settings.bytes(option::BLOCK_WISE_TRANSFER, &[]).write(&[], &mut self.sender.buffer);
            self.sender.send(peer);
        }
    }

    /// A TCP or TLS connection has taken so many bytes of its frames.
    pub fn link_written(&mut self, peer: Peer, bytes: usize) {
        self.begin_turn();
        let Some(link) = self.sender.links.get_mut(&peer) else { return };
        let before = link.unwritten;
        link.unwritten = before.saturating_sub(bytes);
        // Below this limit, no message was held back for the connection.
        if before >= UNWRITTEN_QUOTES_MAX {
            self.clients_of(peer).into_iter().for_each(|index| self.send_waiting(index));
        }
    }

    /// A connection has ended. Its observations end with it.
    pub fn link_closed(&mut self, peer: Peer) {
        self.begin_turn();
        let indexes = self.clients_of(peer);
        self.sender.links.remove(&peer);
        for index in indexes {
            self.endpoint_closed(index, peer);
        }
    }

    /// Tells the client of a TCP or TLS connection why it is closed.
    pub fn abort_link(&mut self, peer: Peer, refusal: &Refusal) {
        self.host.refused(peer.address, refusal);
        Outgoing::new(None, Code::ABORT, Token::default())
            .write(refusal.to_string().as_bytes(), &mut self.sender.buffer);
        self.sender.send(peer);
        self.close_link(peer);
    }

    fn close_link(&mut self, peer: Peer) {
        self.sender.close(peer);
        self.link_closed(peer);
    }

    fn clients_of(&self, peer: Peer) -> SmallVec<usize, 1> {
        let clients = self.sender.links.get(&peer).into_iter().flat_map(|link| link.clients.values());
        clients.filter_map(|client| self.index_of(*client)).collect()
    }

    /// Notes that a client uses a connection, if its peer is one.
    pub(super) fn note_link(&mut self, peer: Peer, index: usize) {
        let client = self.client_ref(index);
        if let Some(link) = self.sender.links.get_mut(&peer) {
            link.clients.insert(index, client);
        }
    }

    /// Keeps the observations of a vanished client with their DTLS connections.
    pub(super) fn pause_on_links(&mut self, index: usize) {
        let client = &self.clients[index];
        for observer in client.observers.iter().filter(|observer| observer.peer.transport == Transport::Dtls) {
            if let (Some(link), Some(own)) = (self.sender.links.get_mut(&observer.peer), client.login) {
                let observations = observer.observations.iter().map(|it| it.saved.clone()).collect();
                link.paused = Some(Box::new((own.login, observations)));
            }
        }
    }

    /// The observations that a client without its session can continue at an endpoint.
    pub(super) fn paused_observations(&self, index: usize, peer: Peer) -> Option<Vec<SavedObservation>> {
        let client = &self.clients[index];
        let own = client.login.filter(|_| client.connection().is_none() && !client.is_connecting())?;
        match self.sender.links.get(&peer) {
            Some(link) => Some(link.paused.as_deref().filter(|paused| paused.0 == own.login)?.1.clone()),
            None => Some(self.read_record(own.key).filter(|_| peer.transport == Transport::Udp)?.observations),
        }
    }

    pub(super) fn receive_frame(&mut self, peer: Peer, frame: &[u8]) {
        let Some(&Link { unwritten, .. }) = self.sender.links.get(&peer) else { return };
        let problem = match Packet::read_frame(frame) {
            // Responses wait in memory, so a client that does not read them could fill it with short requests.
            Ok(_) if unwritten > UNREAD_FRAMES_MAX * self.settings.frame_max() => {
                let refusal = RefusalKind::TooManyRequests.because("the client does not read its responses");
                return self.abort_link(peer, &refusal);
            }
            Ok(packet) if packet.code.is_request() => return self.serve(peer, &packet, frame),
            Ok(packet) if packet.code.class() == 7 => match self.receive_signal(peer, &packet) {
                Ok(()) => return,
                Err(problem) => problem,
            },
            // Empty messages keep a connection alive, and the server sends no request that could have a response.
            Ok(_) => return,
            Err(error) => error.0,
        };
        self.abort_link(peer, &RefusalKind::Malformed.because(problem));
    }

    fn receive_signal(&mut self, peer: Peer, signal: &Packet<'_>) -> Result<(), &'static str> {
        if signal.options.into_iter().any(|(number, _)| option::is_critical(number)) {
            return Err("a signal has a critical option that the server does not know");
        }
        match signal.code {
            Code::SETTINGS => {
                let size = signal.options.get(option::MAX_MESSAGE_SIZE).and_then(option::number);
                if let (Some(link), Some(size)) = (self.sender.links.get_mut(&peer), size) {
                    link.frame_max = FRAME_BYTES_MIN.max(size as usize);
                }
            }
            Code::PING | Code::PONG => {
                if signal.code == Code::PING {
                    Outgoing::new(None, Code::PONG, signal.token).write(&[], &mut self.sender.buffer);
                    self.sender.send(peer);
                }
                for index in self.clients_of(peer) {
                    self.hear(index, peer);
                }
            }
            Code::RELEASE | Code::ABORT => self.close_link(peer),
            _ => {}
        }
        Ok(())
    }
}
