//! Closes the sockets of `y-websocket` and `@hocuspocus/provider` without causing a storm of reconnects.
//!
//! Hocuspocus and `y-websocket` before 3.1 reconnect after almost every close code, sometimes at once, and are refused
//! again. They do wait until their socket has closed. So the server delays the close for a client that is refused
//! often, without affecting other clients at its address.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use futures_util::SinkExt as _;
use tickwire_access::admission::Admission;
use tickwire_timing::RateLimit;
use tickwire_yjs::Message;
use tokio::{
    io,
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _},
    time::{sleep, timeout},
};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Message as WebSocketMessage,
        protocol::{CloseFrame, frame::coding::CloseCode},
    },
};
use tokio_util::sync::CancellationToken;

use super::{DocProblem, library::Library};

/// How often a client can be refused without a delay. The interval is also the longest delay, and stays well below the
/// 30 s after which the libraries give up.
const REFUSALS: RateLimit = RateLimit::every(Duration::from_secs(5), 3);

/// How long a client may take to accept the last messages.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the server discards further data from a refused client.
const LINGER: Duration = Duration::from_secs(2);

/// How a socket ends.
#[derive(Debug)]
pub(crate) struct SocketEnd {
    code: u16,
    pub(super) reason: String,
    /// Whether the client's next socket would probably be closed for the same reason.
    is_refusal: bool,
    /// A description for humans, which `y-websocket` writes to the console.
    message: Option<String>,
}

/// What the server knows to recognise a client when it reconnects.
#[derive(Debug, Hash)]
pub(crate) struct ReturningClient {
    pub(crate) address: IpAddr,
    pub(crate) user: Option<String>,
    pub(crate) library: Library,
}

impl SocketEnd {
    /// An end after which the client should connect again at once.
    pub(super) fn new(code: u16, reason: impl Into<String>) -> Self {
        Self { code, reason: reason.into(), is_refusal: false, message: None }
    }

    /// An end that the client has caused, and may cause again.
    pub(super) fn refusal(code: u16, reason: impl Into<String>) -> Self {
        Self { is_refusal: true, ..Self::new(code, reason) }
    }

    /// The client's token or API key is refused. `may_pass` says whether a later attempt can succeed.
    pub(crate) fn credential_refused(code: &str, message: String, may_pass: bool) -> Self {
        // After 4401, `y-websocket` 3.1 and Hocuspocus 2 stop for good. After 1012, they come back with the newest
        // token of the application.
        let number = if may_pass { 1012 } else { 4401 };
        Self { message: Some(message), ..Self::refusal(number, code) }
    }
}

/// From version 3.1, `y-websocket` does not reconnect after codes from 4400 to 4499. So they are for errors that would
/// come again.
impl From<DocProblem> for SocketEnd {
    fn from(problem: DocProblem) -> Self {
        let number = match problem.code.as_str() {
            _ if problem.is_temporary() => 1013,
            "read_only" | "unauthorized" => 4403,
            "unmatched_topic" => 4404,
            "document_full" => 4413,
            _ => 4400,
        };
        Self { message: Some(problem.message), ..Self::refusal(number, problem.code) }
    }
}

impl ReturningClient {
    /// Closes the socket of the client. Without an end, the client has closed it or is gone.
    pub(crate) async fn close<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        socket: &mut WebSocketStream<S>,
        end: Option<SocketEnd>,
        admission: &Admission,
        cancelled: &CancellationToken,
    ) {
        // The client may be gone, so the results of writing do not matter.
        let Some(SocketEnd { code, reason, is_refusal, message }) = end.filter(|end| end.code != 1006) else {
            let _ = timeout(CLOSE_TIMEOUT, socket.close(None)).await;
            return;
        };
        if let (Library::YWebsocket(_), Some(message)) = (&self.library, message) {
            let denied = Message::PermissionDenied(&format!("{reason}: {message}")).encode();
            let _ = timeout(CLOSE_TIMEOUT, socket.send(WebSocketMessage::binary(denied))).await;
        }
        if is_refusal {
            cancelled.run_until_cancelled(self.wait_for_turn(admission)).await;
        }
        tracing::debug!(code, reason, "document socket closed");
        let frame = CloseFrame { code: CloseCode::from(code), reason: reason.into() };
        let _ = timeout(CLOSE_TIMEOUT, socket.close(Some(frame))).await;
        if is_refusal {
            cancelled.run_until_cancelled(timeout(LINGER, discard_rest(socket.get_mut()))).await;
        }
    }

    async fn wait_for_turn(&self, admission: &Admission) {
        if let Some(delay) = admission.refusal_delay(self, REFUSALS, Instant::now()) {
            sleep(delay).await;
            // Count the refusal now that it fits into the rate. Otherwise, the next one would pass without a delay.
            admission.refusal_delay(self, REFUSALS, Instant::now());
        }
    }
}

/// Closing a connection with unread bytes resets it, and the client may then lose the close code.
async fn discard_rest(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<u64> {
    stream.shutdown().await?;
    io::copy(stream, &mut io::sink()).await
}
