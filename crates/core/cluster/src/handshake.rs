//! The handshake between two nodes. Each node sends its hello, proves that it knows the cluster's secret, and checks whether it may be
//! linked with the other one.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use tickwire_proto::mesh::v1::{Packet, Refusal};
use tokio_util::sync::DropGuard;
use tonic::{Streaming, transport::Channel};

use crate::{
    encryption::Protection,
    last_release::clear_links,
    membership::NodeInfo,
    membership_task::Event,
    mesh::{Mesh, TaskContext},
    proof::{Role, Transcript, transcript},
    sending::Outgoing,
    wire,
};

/// The time limit for each step of a handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// One stream of a link, as either end has it. Dropping it closes the connection.
#[derive(Debug)]
pub(crate) struct PeerStream {
    pub(crate) incoming: Streaming<Packet>,
    pub(crate) outgoing: Outgoing,
    pub(crate) connection: Connection,
    pub(crate) protection: Protection,
}

/// Keeps a connection open until it is dropped.
#[derive(Debug)]
pub(crate) struct Connection {
    /// Ends the tasks of the connection.
    pub(crate) _end: DropGuard,
    /// A tonic client closes its connection when the last clone of its channel is dropped.
    pub(crate) _channel: Option<Channel>,
}

/// A peer that has proved that it knows the secret.
#[derive(Debug, Clone)]
pub(crate) struct AuthenticatedPeer {
    pub(crate) info: NodeInfo,
    /// Identifies the link.
    pub(crate) transcript: Transcript,
}

/// Why a handshake has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HandshakeError {
    /// This node rejects the peer.
    #[error("rejected by this node: {}", wire::reason(*.0))]
    Refused(Refusal),
    /// This node rejects the peer for its version.
    #[error("node {} runs version {}, but this node needs peers of 0.7.0 or later", .0.node.name, .0.version)]
    TooOld(Box<NodeInfo>),
    /// The peer rejects this node.
    #[error("rejected by the peer: {}", wire::reason(*.0))]
    RefusedByPeer(Refusal),
    /// The connection is in clear text, although both nodes can encrypt.
    #[error("TLS has failed, and the peer is too new for a link in clear text")]
    Unencrypted,
    /// A certificate was rejected.
    #[error("TLS: {0}")]
    Certificate(String),
    /// The connection has ended, or the other side is not a Tickwire node.
    #[error("{0}")]
    Broken(String),
    /// The peer did not answer in time.
    #[error("the peer did not answer in time")]
    Timeout,
}

impl HandshakeError {
    /// The reason as a metric label and in the log. These values must not change.
    pub(crate) const fn reason(&self) -> &'static str {
        match self {
            Self::Refused(refusal) | Self::RefusedByPeer(refusal) => wire::reason(*refusal),
            Self::TooOld(_) => wire::reason(Refusal::Version),
            Self::Unencrypted => "unencrypted",
            Self::Certificate(_) => "certificate",
            Self::Broken(_) => "broken",
            Self::Timeout => "silent",
        }
    }

    /// Whether this also happens in a healthy cluster, and needs no warning.
    pub(crate) const fn is_routine(&self) -> bool {
        let (Self::Refused(refusal) | Self::RefusedByPeer(refusal)) = self else { return false };
        matches!(refusal, Refusal::Oneself | Refusal::Linked | Refusal::Leaving)
    }
}

impl PeerStream {
    pub(crate) async fn send(&self, packet: Packet) -> Result<(), HandshakeError> {
        self.outgoing
            .handshake
            .send(packet)
            .await
            .map_err(|_| HandshakeError::Broken("the connection is closed".to_owned()))
    }

    /// Waits for the next packet. A refusal is an error.
    pub(crate) async fn receive(&mut self) -> Result<Packet, HandshakeError> {
        let packet =
            self.incoming.message().await.map_err(|status| HandshakeError::Broken(status.message().to_owned()))?;
        let packet = packet.ok_or_else(|| HandshakeError::Broken("the peer has closed the connection".to_owned()))?;
        match packet.refusal() {
            Refusal::Unspecified if packet.refusal == 0 => Ok(packet),
            refusal => Err(HandshakeError::RefusedByPeer(refusal)),
        }
    }

    /// Sends the reason why there will be no link, and waits until the peer has received it.
    pub(crate) async fn refuse(self, refusal: Refusal) {
        let _ = self.send(Packet { refusal: refusal.into(), ..Packet::default() }).await;
        self.finish().await;
    }

    /// Closes this end and waits a moment for the peer to close its end, so that the last packet is not lost.
    pub(crate) async fn finish(self) {
        const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
        let Self { mut incoming, outgoing, connection, .. } = self;
        drop(outgoing);
        let ended = async { while let Ok(Some(_)) = incoming.message().await {} };
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, ended).await;
        drop(connection);
    }
}

/// The first half of the dialler's side: exchanges hellos and authenticates the peer. The peer does not know yet whether there will be a
/// link.
pub(crate) async fn initiate(
    mesh: &Mesh,
    stream: &mut PeerStream,
    dialled: SocketAddr,
) -> Result<AuthenticatedPeer, HandshakeError> {
    let own = hello(mesh)?;
    stream.send(Packet { hello: own.clone(), ..Packet::default() }).await?;
    let reply = stream.receive().await?;
    let info = wire::read_hello(&reply.hello, mesh.cluster(), dialled).map_err(HandshakeError::Refused)?;
    let transcript = transcript(&own, &reply.hello);
    if !mesh.proof_keys.verify(Role::Responder, &transcript, stream.protection, &reply.proofs) {
        return Err(HandshakeError::Refused(Refusal::Secret));
    }
    mesh.trust_session(&reply.hello);
    admit(mesh, stream.protection, info, transcript)
}

/// The second half of the dialler's side. For the second stream of a link, this is the whole handshake.
pub(crate) async fn prove(
    mesh: &Mesh,
    stream: &mut PeerStream,
    role: Role,
    transcript: &Transcript,
) -> Result<(), HandshakeError> {
    let proofs = mesh.proof_keys.prove(role, transcript, stream.protection);
    let bulk_of = if matches!(role, Role::Bulk) { Bytes::copy_from_slice(transcript) } else { Bytes::new() };
    stream.send(Packet { proofs, bulk_of, ..Packet::default() }).await?;

    let reply = stream.receive().await?;
    if !reply.welcome {
        return Err(HandshakeError::Refused(Refusal::Nonsense));
    }

    // On the second stream, nothing else shows that TLS ends at the peer.
    let needs_proof = stream.protection.binding().is_some();
    if needs_proof && !mesh.proof_keys.verify(Role::Welcome, transcript, stream.protection, &reply.proofs) {
        return Err(HandshakeError::Refused(Refusal::Secret));
    }
    Ok(())
}

/// The side of the node that was dialled, except for the final [`welcome`].
pub(crate) async fn respond(
    mesh: &Mesh,
    stream: &mut PeerStream,
    first: Packet,
    from: SocketAddr,
) -> Result<AuthenticatedPeer, HandshakeError> {
    let info = wire::read_hello(&first.hello, mesh.cluster(), from).map_err(HandshakeError::Refused)?;
    let own = hello(mesh)?;
    let transcript = transcript(&first.hello, &own);
    let proofs = mesh.proof_keys.prove(Role::Responder, &transcript, stream.protection);
    stream.send(Packet { hello: own, proofs, ..Packet::default() }).await?;
    let reply = stream.receive().await?;
    if !mesh.proof_keys.verify(Role::Dialler, &transcript, stream.protection, &reply.proofs) {
        return Err(HandshakeError::Refused(Refusal::Secret));
    }
    mesh.trust_session(&first.hello);
    admit(mesh, stream.protection, info, transcript)
}

fn admit(
    mesh: &Mesh,
    connection: Protection,
    info: NodeInfo,
    transcript: Transcript,
) -> Result<AuthenticatedPeer, HandshakeError> {
    match mesh.check_peer(&info) {
        Ok(()) if !clear_links::allows_link(&mesh.encryption, connection, &info) => Err(HandshakeError::Unencrypted),
        Ok(()) => Ok(AuthenticatedPeer { info, transcript }),
        Err(Refusal::Version) => Err(HandshakeError::TooOld(Box::new(info))),
        Err(refusal) => Err(HandshakeError::Refused(refusal)),
    }
}

/// Ends a failed handshake. A peer that this node rejects learns the reason.
pub(crate) async fn abort(context: &TaskContext, stream: PeerStream, failure: HandshakeError) {
    match failure {
        HandshakeError::Refused(refusal) => stream.refuse(refusal).await,
        HandshakeError::TooOld(peer) => {
            context.report(Event::PeerTooOld { peer: *peer }).await;
            stream.refuse(Refusal::Version).await;
        }
        _ => {}
    }
}

/// Confirms the handshake.
pub(crate) async fn welcome(mesh: &Mesh, stream: &PeerStream, transcript: &Transcript) -> Result<(), HandshakeError> {
    let proofs = mesh.proof_keys.prove(Role::Welcome, transcript, stream.protection);
    stream.send(Packet { welcome: true, proofs, ..Packet::default() }).await
}

/// The hello of this node.
pub(crate) fn hello(mesh: &Mesh) -> Result<Bytes, HandshakeError> {
    let nonce = mesh
        .proof_keys
        .nonce()
        .ok_or_else(|| HandshakeError::Broken("the system's random number generator failed".to_owned()))?;
    Ok(wire::write_hello(mesh.cluster(), &mesh.node_info(), mesh.gossip().map(|gossip| gossip.session_id()), &nonce))
}
