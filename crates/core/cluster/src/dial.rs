//! Outgoing connections to other nodes.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tickwire_proto::mesh::v1::{Refusal, link_client::LinkClient};
use tickwire_pubsub::NodeId;
use tickwire_trust::is_this_machine;
use tokio::{sync::SemaphorePermit, time::Instant};
use tonic::transport::Endpoint;
use tower::service_fn;

use crate::{
    encryption::{Encryption, ProtectedStream},
    handshake::{self, AuthenticatedPeer, Connection, HANDSHAKE_TIMEOUT, HandshakeError, PeerStream},
    last_release::clear_links,
    link,
    membership_task::Event,
    mesh::{DialReservation, Executor, TaskContext},
    network::Duplex,
    proof::Role,
    sending::Outgoing,
    tls,
    wire::PACKET_BYTES_MAX,
};

/// An attempt that takes longer than this waits for the network or for its peer, so it gives up its permit. If this process itself is late, it keeps
/// the permit: more handshakes would make it even later.
const TURN: Duration = Duration::from_millis(100);

/// A timer that fires later than this shows that the process is busy.
const LATENESS_MAX: Duration = Duration::from_millis(20);

/// Advice for the operator if connections fail before the handshake.
const FIX_PORT_CLOSED: &str =
    "start the node there, or correct the address: it must match listen.mesh and cluster.advertise of that node";
const FIX_UNREACHABLE: &str = "allow TCP to this port in the firewall, or set cluster.advertise of that node to an address that its peers can reach";
const FIX_NO_SECRET: &str = "set cluster.secret on every node, or list only loopback addresses";
const FIX_LEADS_BACK: &str = "discovery must list the nodes themselves, not a load balancer: in Kubernetes, name a headless service (clusterIP: None)";

/// The result of an attempt to dial an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DialOutcome {
    /// A link was established.
    Linked(NodeId),
    /// There is a link to that peer already, or another attempt is about to open one.
    AlreadyLinked(NodeId),
    /// The address leads to this node.
    ThisNode,
    /// The peer knows another living node with the name of this one. After a restart, that is the previous incarnation, for a moment.
    NameInUse,
    /// The connection was refused: no process listens on the port.
    PortClosed,
    /// The address is unreachable, or the other side does not speak this protocol.
    Failed,
    /// One of the two nodes rejects the other one.
    Refused,
}

/// Both streams of a link that is about to begin.
struct OpenedLink {
    peer: AuthenticatedPeer,
    urgent: PeerStream,
    bulk: PeerStream,
    /// Prevents a second attempt to dial the same peer.
    reservation: DialReservation,
}

/// Dials an address. If that opens a link, the link runs in another task.
pub(crate) async fn dial(context: &TaskContext, address: SocketAddr) -> DialOutcome {
    let outcome = match context.cancel.run_until_cancelled(dial_in_turn(context, address)).await {
        None => return DialOutcome::Failed,
        Some(Ok(opened)) => start_link(context, opened),
        Some(Err(DialOutcome::PortClosed | DialOutcome::Failed)) if context.mesh.is_further_own(address) => {
            DialOutcome::ThisNode
        }
        Some(Err(outcome)) => outcome,
    };
    let mesh = &context.mesh;
    match outcome {
        DialOutcome::Linked(_) | DialOutcome::AlreadyLinked(_) => mesh.link_failures.lock().remove(address),
        DialOutcome::ThisNode => {
            mesh.discovery.add_own(address);
            if mesh.may_hide_peers(address) {
                mesh.report_no_link(address, "the address leads back to this node".to_owned(), FIX_LEADS_BACK);
            } else {
                mesh.link_failures.lock().remove(address);
            }
        }
        _ => {}
    }
    outcome
}

fn start_link(context: &TaskContext, OpenedLink { peer, urgent, bulk, reservation }: OpenedLink) -> DialOutcome {
    let node = peer.info.node.clone();
    let task = context.clone();
    // Cancellation must not drop this task, because the link has to report its end.
    context.tasks.spawn(async move {
        link::run(&task, peer, urgent, bulk).await;
        drop(reservation);
    });
    DialOutcome::Linked(node)
}

/// Waits for its turn and dials the address, unless the peer has opened the link meanwhile. Peers that do not answer must not hold up the others, so
/// their attempts go on without a permit.
async fn dial_in_turn(context: &TaskContext, address: SocketAddr) -> Result<OpenedLink, DialOutcome> {
    let handshakes = &context.mesh.handshakes;
    let mut permit = handshakes.acquire().await.ok();
    if let Some(peer) = context.mesh.linked_at(address) {
        return Err(DialOutcome::AlreadyLinked(peer));
    }
    let reaching = tokio::time::timeout(HANDSHAKE_TIMEOUT, reach(context, address));
    let reached = keep_for(&mut permit, reaching).await;
    if matches!(reached, Ok(Ok(_))) {
        context.report(Event::PortOpen { address }).await;
        if permit.is_none() {
            permit = handshakes.acquire().await.ok();
        }
    }
    let connecting = async {
        let connection = reached.unwrap_or(Err(HandshakeError::Timeout.into()))?;
        let opening = tokio::time::timeout(HANDSHAKE_TIMEOUT, start_first_stream(context, connection, address));
        opening.await.unwrap_or(Err(HandshakeError::Timeout.into()))
    };
    let shaking_hands = Box::pin(async { shake_hands(context, address, connecting.await).await });
    keep_for(&mut permit, shaking_hands).await
}

/// Waits for a future, and gives up the permit if that takes long although this process is on time.
async fn keep_for<T>(permit: &mut Option<SemaphorePermit<'_>>, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    while permit.is_some() {
        let began = Instant::now();
        if let Ok(done) = tokio::time::timeout(TURN, &mut work).await {
            return done;
        }
        if began.elapsed() < TURN + LATENESS_MAX {
            *permit = None;
        }
    }
    work.await
}

async fn shake_hands(
    context: &TaskContext,
    address: SocketAddr,
    connected: Result<PeerStream, ConnectError>,
) -> Result<OpenedLink, DialOutcome> {
    let mut stream = match connected {
        Ok(stream) => stream,
        Err(cause @ ConnectError::PortClosed) => {
            context.mesh.report_no_link(address, cause.to_string(), FIX_PORT_CLOSED);
            return Err(DialOutcome::PortClosed);
        }
        Err(cause @ ConnectError::NoSecret) => {
            context.mesh.report_no_link(address, cause.to_string(), FIX_NO_SECRET);
            return Err(DialOutcome::Refused);
        }
        Err(ConnectError::Unreachable(cause)) => {
            context.mesh.report_no_link(address, cause.to_string(), FIX_UNREACHABLE);
            return Err(DialOutcome::Failed);
        }
        // Replaced pods leave addresses at which nothing answers.
        Err(ConnectError::Handshake(HandshakeError::Timeout)) if !context.mesh.is_known(address) => {
            tracing::debug!(%address, "no answer from an old address");
            return Err(DialOutcome::Failed);
        }
        Err(ConnectError::Handshake(failure)) => return Err(failed(context, &failure, address)),
    };
    let handshake =
        tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake::initiate(&context.mesh, &mut stream, address)).await;
    let handshake = handshake.unwrap_or(Err(HandshakeError::Timeout));
    if let Some(peer) = handshake.as_ref().ok().filter(|peer| peer.info.address != address) {
        context.mesh.discovery.remove_own(address);
        context.report(Event::AddressAdvertised { address: peer.info.address }).await;
    }
    match handshake {
        Ok(peer) if context.mesh.is_directly_linked(&peer.info.node) => {
            stream.refuse(Refusal::Linked).await;
            Err(DialOutcome::AlreadyLinked(peer.info.node))
        }
        Ok(peer) => open_link(context, stream, peer, address).await,
        Err(failure) => {
            let outcome = failed(context, &failure, address);
            handshake::abort(context, stream, failure).await;
            Err(outcome)
        }
    }
}

fn failed(context: &TaskContext, failure: &HandshakeError, address: SocketAddr) -> DialOutcome {
    context.mesh.report_failed_dial(failure, address);
    outcome_of(failure)
}

fn outcome_of(failure: &HandshakeError) -> DialOutcome {
    match failure {
        HandshakeError::Refused(Refusal::Oneself) | HandshakeError::RefusedByPeer(Refusal::Oneself) => {
            DialOutcome::ThisNode
        }
        HandshakeError::RefusedByPeer(Refusal::Name | Refusal::Incarnation) => DialOutcome::NameInUse,
        // The later incarnation may have crashed, which this node notices within seconds.
        HandshakeError::Refused(Refusal::Incarnation) => DialOutcome::Failed,
        // The goodbye may be lost. One of the next attempts finds the port closed.
        HandshakeError::RefusedByPeer(Refusal::Leaving) => DialOutcome::Failed,
        // A restart of the peer can break TLS, and its next process then answers the attempt in clear text.
        HandshakeError::Unencrypted => DialOutcome::Failed,
        HandshakeError::Refused(_)
        | HandshakeError::RefusedByPeer(_)
        | HandshakeError::TooOld(_)
        | HandshakeError::Certificate(_) => DialOutcome::Refused,
        HandshakeError::Broken(_) | HandshakeError::Timeout => DialOutcome::Failed,
    }
}

/// Opens the link: this stream, and a second one on its own connection for the bulk lane.
async fn open_link(
    context: &TaskContext,
    mut stream: PeerStream,
    peer: AuthenticatedPeer,
    address: SocketAddr,
) -> Result<OpenedLink, DialOutcome> {
    let Some(reservation) = context.mesh.reserve_dial(&peer.info.node) else {
        stream.refuse(Refusal::Linked).await;
        return Err(DialOutcome::AlreadyLinked(peer.info.node));
    };
    let second = async {
        handshake::prove(&context.mesh, &mut stream, Role::Dialler, &peer.transcript).await?;
        let encryption = if stream.protection.is_encrypted() { &context.mesh.encryption } else { &Encryption::None };
        let mut bulk =
            connect(context, encryption, address).await.map_err(|error| HandshakeError::Broken(error.to_string()))?;
        handshake::prove(&context.mesh, &mut bulk, Role::Bulk, &peer.transcript).await?;
        Ok(bulk)
    };
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, second).await.unwrap_or(Err(HandshakeError::Timeout)) {
        Ok(bulk) => Ok(OpenedLink { peer, urgent: stream, bulk, reservation }),
        Err(HandshakeError::RefusedByPeer(Refusal::Linked)) => Err(DialOutcome::AlreadyLinked(peer.info.node)),
        Err(failure) => Err(failed(context, &failure, address)),
    }
}

#[derive(Debug, thiserror::Error)]
enum ConnectError {
    #[error("connection refused: no process listens on this port")]
    PortClosed,
    #[error("without cluster.secret, a node connects only to loopback addresses")]
    NoSecret,
    #[error("{0}")]
    Unreachable(io::Error),
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
}

async fn connect(
    context: &TaskContext,
    encryption: &Encryption,
    address: SocketAddr,
) -> Result<PeerStream, ConnectError> {
    start_stream(context, encryption, reach(context, address).await?, address).await
}

async fn reach(context: &TaskContext, address: SocketAddr) -> Result<Box<dyn Duplex>, ConnectError> {
    // Whoever answers there could join the cluster.
    if !context.mesh.config.secrets.is_secret() && !is_this_machine(&address.ip().to_string()) {
        return Err(ConnectError::NoSecret);
    }

    context.mesh.network.connect(address).await.map_err(|cause| match cause.kind() {
        io::ErrorKind::ConnectionRefused => ConnectError::PortClosed,
        _ => ConnectError::Unreachable(cause),
    })
}

async fn start_first_stream(
    context: &TaskContext,
    stream: Box<dyn Duplex>,
    address: SocketAddr,
) -> Result<PeerStream, ConnectError> {
    let encryption = &context.mesh.encryption;
    match start_stream(context, encryption, stream, address).await {
        Err(ConnectError::Handshake(failure)) if clear_links::is_worth_a_clear_attempt(encryption, &failure) => {
            Box::pin(connect(context, &Encryption::None, address)).await
        }
        started => started,
    }
}

async fn start_stream(
    context: &TaskContext,
    encryption: &Encryption,
    stream: Box<dyn Duplex>,
    address: SocketAddr,
) -> Result<PeerStream, ConnectError> {
    let stream = encryption.connect(stream, address.ip()).await?;
    Ok(open_stream(context, stream).await?)
}

/// Starts HTTP/2 on a connection and opens its only stream.
async fn open_stream(
    context: &TaskContext,
    ProtectedStream { stream, protection }: ProtectedStream,
) -> Result<PeerStream, HandshakeError> {
    /// Large enough for a good part of a full packet.
    const FRAME_BYTES: u32 = 64 << 10;
    let broken = |error: tonic::transport::Error| HandshakeError::Broken(error.to_string());
    let cancel = context.cancel.child_token();
    let executor = Executor { tasks: context.tasks.clone(), cancel: cancel.clone() };
    let stream = Arc::new(Mutex::new(Some(TokioIo::new(stream))));
    let connector = service_fn(move |_| {
        let stream = stream.lock().take().ok_or_else(|| io::Error::other("the connection was already used"));
        std::future::ready(stream)
    });
    // The connection exists already; this name is only used in the HTTP header.
    let endpoint = Endpoint::from_static("http://mesh").executor(executor).max_frame_size(FRAME_BYTES);
    let end = cancel.drop_guard();
    let channel = endpoint.connect_with_connector(connector).await.map_err(broken)?;
    let (outgoing, packets) = Outgoing::new();
    let mut client = LinkClient::new(channel.clone()).max_decoding_message_size(PACKET_BYTES_MAX);
    let answered = client.carry(packets).await;
    let incoming = answered.map_err(|status| refused_by_tls(&status))?.into_inner();
    Ok(PeerStream { incoming, outgoing, connection: Connection { _end: end, _channel: Some(channel) }, protection })
}

/// With TLS 1.3, a client learns from the first response, not from the TLS handshake, that its certificate was rejected.
fn refused_by_tls(status: &tonic::Status) -> HandshakeError {
    let mut cause: Option<&dyn std::error::Error> = Some(status);
    while let Some(error) = cause {
        if let Some(failure @ HandshakeError::Certificate(_)) = error.downcast_ref().map(tls::failure) {
            return failure;
        }
        cause = error.source();
    }
    HandshakeError::Broken(status.message().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaving_peer_is_dialled_again_without_the_pause_of_a_refusal() {
        assert_eq!(outcome_of(&HandshakeError::RefusedByPeer(Refusal::Leaving)), DialOutcome::Failed);
    }
}
