//! Incoming connections from other nodes.

use std::{
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, ready};
use hyper::{
    body::{Body, Frame, Incoming},
    server::conn::http2,
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use tickwire_faults::{MeshMutation, mutated};
use tickwire_proto::mesh::v1::{
    Packet, Refusal,
    link_server::{Link, LinkServer},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};
use tower::ServiceExt as _;

use crate::{
    encryption::{ProtectedStream, Protection},
    handshake::{self, AuthenticatedPeer, Connection, HANDSHAKE_TIMEOUT, HandshakeError, PeerStream},
    link::{self, LinkEnd},
    mesh::{Executor, TaskContext},
    network::{Duplex, Listener},
    proof::{Role, Transcript},
    sending::Outgoing,
    wire::PACKET_BYTES_MAX,
};

/// Connections that may be in their handshake at the same time. Further ones wait in the system's accept queue.
const HANDSHAKES_MAX: usize = 512;

/// Bytes that a peer may send before it is authenticated. A hello and a few proofs fit.
const HANDSHAKE_BYTES_MAX: usize = 16 << 10;

/// An accepted connection.
struct AcceptedConnection {
    from: SocketAddr,
    /// Closes the connection.
    cancel: CancellationToken,
    /// Cancelled when the connection belongs to a link. The time limit for the handshake no longer applies.
    is_linked: CancellationToken,
    /// The peer has proved that it knows the secret. The limit on its bytes no longer applies.
    is_authenticated: AtomicBool,
    has_stream: AtomicBool,
}

/// Accepts connections until cancelled.
pub(crate) async fn run(context: TaskContext, listener: Box<dyn Listener>) {
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    let accepting = async {
        loop {
            let Ok(permit) = Arc::clone(&handshakes).acquire_owned().await else { return };
            match listener.accept().await {
                Ok((stream, from)) => {
                    context.tasks.spawn(handle_connection(context.clone(), stream, from, permit));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept connections from other nodes");
                    // Most likely, the process has no file descriptors left.
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    };
    context.cancel.run_until_cancelled(accepting).await;
}

/// Serves one connection during its handshake and for as long as it belongs to a link.
async fn handle_connection(
    context: TaskContext,
    stream: Box<dyn Duplex>,
    from: SocketAddr,
    permit: OwnedSemaphorePermit,
) {
    let accepted = Arc::new(AcceptedConnection {
        from,
        cancel: context.cancel.child_token(),
        is_linked: CancellationToken::new(),
        is_authenticated: AtomicBool::new(false),
        has_stream: AtomicBool::new(false),
    });
    let serving = async {
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, context.mesh.encryption.accept(stream)).await {
            Ok(Ok(stream)) => serve(&context, &accepted, stream, permit).await,
            Ok(Err(failure)) => context.mesh.report_rejected(&failure, from),
            Err(_) => context.mesh.report_rejected(&HandshakeError::Timeout, from),
        }
    };
    accepted.cancel.run_until_cancelled(serving).await;
}

async fn serve(
    context: &TaskContext,
    accepted: &Arc<AcceptedConnection>,
    ProtectedStream { stream, protection }: ProtectedStream,
    permit: OwnedSemaphorePermit,
) {
    let service_impl = LinkService { context: context.clone(), accepted: Arc::clone(accepted), protection };
    let service = LinkServer::new(service_impl).max_decoding_message_size(PACKET_BYTES_MAX);
    let accepted_for_body = Arc::clone(accepted);
    let service = service.map_request(move |request: hyper::Request<Incoming>| {
        request.map(|body| LimitedBody { body, left: HANDSHAKE_BYTES_MAX, accepted: Arc::clone(&accepted_for_body) })
    });
    let executor = Executor { tasks: context.tasks.clone(), cancel: accepted.cancel.clone() };
    let connection = http2::Builder::new(executor)
        .timer(TokioTimer::new())
        .max_concurrent_streams(1)
        .max_frame_size(64 << 10)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(service));
    let mut connection = std::pin::pin!(connection);
    let failure = tokio::select! {
        served = &mut connection => match served {
            Ok(()) => return,
            Err(error) => HandshakeError::Broken(error.to_string()),
        },
        () = accepted.is_linked.cancelled() => {
            drop(permit);
            // The link reports why it has ended.
            let _ = connection.await;
            return;
        }
        () = tokio::time::sleep(HANDSHAKE_TIMEOUT * 2) => HandshakeError::Timeout,
    };
    context.mesh.report_rejected(&failure, accepted.from);
}

/// Handles the only stream of a connection.
struct LinkService {
    context: TaskContext,
    accepted: Arc<AcceptedConnection>,
    protection: Protection,
}

/// A request body that is limited in size until the peer is authenticated.
struct LimitedBody {
    body: Incoming,
    left: usize,
    accepted: Arc<AcceptedConnection>,
}

impl Body for LimitedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame
            && !self.accepted.is_authenticated.load(Ordering::Acquire)
        {
            let length = frame.data_ref().map_or(0, Bytes::len);
            let Some(left) = self.left.checked_sub(length) else {
                return Poll::Ready(Some(Err(Status::resource_exhausted("too many bytes before authentication"))));
            };
            self.left = left;
        }
        Poll::Ready(frame.map(|frame| frame.map_err(|error| Status::unavailable(error.to_string()))))
    }
}

#[tonic::async_trait]
impl Link for LinkService {
    type CarryStream = Pin<Box<dyn Stream<Item = Result<Packet, Status>> + Send>>;

    async fn carry(&self, request: Request<Streaming<Packet>>) -> Result<Response<Self::CarryStream>, Status> {
        if self.accepted.has_stream.swap(true, Ordering::Relaxed) {
            return Err(Status::resource_exhausted("only one stream per connection"));
        }
        let (outgoing, packets) = Outgoing::new();
        let connection = Connection { _end: self.accepted.cancel.clone().drop_guard(), _channel: None };
        let stream = PeerStream { incoming: request.into_inner(), outgoing, connection, protection: self.protection };
        self.context.tasks.spawn(handle_stream(self.context.clone(), stream, Arc::clone(&self.accepted)));
        Ok(Response::new(Box::pin(packets.map(Ok))))
    }
}

/// Runs the handshake of a stream, then uses the stream for its purpose.
async fn handle_stream(context: TaskContext, mut stream: PeerStream, accepted: Arc<AcceptedConnection>) {
    let handshake = async {
        let first = stream.receive().await?;
        if let Ok(transcript) = Transcript::try_from(first.bulk_of.as_ref()) {
            return Ok(StreamPurpose::Bulk(transcript, first));
        }
        Ok(StreamPurpose::Link(handshake::respond(&context.mesh, &mut stream, first, accepted.from).await?))
    };
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await.unwrap_or(Err(HandshakeError::Timeout)) {
        Ok(StreamPurpose::Bulk(transcript, first)) => {
            accept_bulk(&context, stream, &transcript, &first, &accepted).await
        }
        Ok(StreamPurpose::Link(peer)) if !context.mesh.has_lower_name(&peer.info.node) => {
            accept_link(&context, stream, peer, &accepted).await;
        }
        // Both nodes may open a link at the same time. The one with the lower name decides which of the two links begins.
        Ok(StreamPurpose::Link(peer)) => match context.mesh.reserve_dial(&peer.info.node) {
            Some(_reservation) if !mutated(MeshMutation::OnlyLowerNameOpens) => {
                accept_link(&context, stream, peer, &accepted).await
            }
            _ => stream.refuse(Refusal::Linked).await,
        },
        Err(failure) => {
            context.mesh.report_rejected(&failure, accepted.from);
            handshake::abort(&context, stream, failure).await;
        }
    }
}

enum StreamPurpose {
    Link(AuthenticatedPeer),
    Bulk(Transcript, Packet),
}

/// The peer opens a link: waits for its second stream, then runs the link until it ends.
async fn accept_link(
    context: &TaskContext,
    stream: PeerStream,
    peer: AuthenticatedPeer,
    accepted: &AcceptedConnection,
) {
    accepted.is_authenticated.store(true, Ordering::Release);
    let second = context.mesh.await_bulk(peer.transcript);
    let welcomed = async {
        handshake::welcome(&context.mesh, &stream, &peer.transcript).await?;
        second.await.map_err(|_| HandshakeError::Timeout)
    };
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, welcomed).await.unwrap_or(Err(HandshakeError::Timeout)) {
        Ok(bulk) => {
            accepted.is_linked.cancel();
            let _: LinkEnd = link::run(context, peer, stream, bulk).await;
        }
        Err(failure) => context.mesh.report_rejected(&failure, accepted.from),
    }
}

/// Passes the second stream of a link to the task that waits for it.
async fn accept_bulk(
    context: &TaskContext,
    stream: PeerStream,
    transcript: &Transcript,
    first: &Packet,
    accepted: &AcceptedConnection,
) {
    if !context.mesh.proof_keys.verify(Role::Bulk, transcript, stream.protection, &first.proofs) {
        context.mesh.report_rejected(&HandshakeError::Refused(Refusal::Secret), accepted.from);
        return stream.refuse(Refusal::Secret).await;
    }
    let Some(receiver) = context.mesh.take_pending_bulk(transcript) else {
        // The handshake has timed out, or a load balancer has passed its first stream to another node.
        return stream.refuse(Refusal::Linked).await;
    };
    accepted.is_authenticated.store(true, Ordering::Release);
    if handshake::welcome(&context.mesh, &stream, transcript).await.is_ok() {
        accepted.is_linked.cancel();
        let _ = receiver.send(stream);
    }
}
