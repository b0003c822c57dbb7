//! Opens, writes and closes the socket of a live feed.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt, SinkExt};
use tickwire_trust::TlsError;
use tokio::net::TcpStream;
use tokio_tungstenite::{
    Connector, MaybeTlsStream, WebSocketStream,
    tungstenite::{
        self, Message,
        client::IntoClientRequest,
        http::{HeaderMap, StatusCode},
        protocol::{CloseFrame, WebSocketConfig},
    },
};

use super::Policy;
use crate::{credentials::stream_tls, http::FetchError, proxy::ProxyError};

/// The pause of all dials after a refusal. Venues ban an address that repeats a wrong login.
const REFUSAL_PAUSE: Duration = Duration::from_secs(60);

pub(super) type Socket = WebSocketStream<MaybeTlsStream<TcpStream>>;

/// Where a connection goes. Both fields can contain secrets.
#[derive(Clone, PartialEq, Default)]
pub(crate) struct Endpoint {
    pub(crate) url: String,
    pub(crate) headers: HeaderMap,
}

impl Endpoint {
    pub(super) async fn connect(&self, policy: &Policy) -> Result<Socket, Disconnect> {
        let timeout = policy.connect_timeout;
        tokio::time::timeout(timeout, Box::pin(self.dial(policy)))
            .await
            .map_err(|_| Disconnect::ConnectTimeout(timeout))?
    }

    async fn dial(&self, policy: &Policy) -> Result<Socket, Disconnect> {
        let failed = |error| Disconnect::Connect(Box::new(error));
        let mut request = self.url.as_str().into_client_request().map_err(failed)?;
        request.headers_mut().extend(self.headers.clone());
        let bytes_max = Some(policy.message_bytes_max);
        let limits = Some(WebSocketConfig::default().max_message_size(bytes_max).max_frame_size(bytes_max));

        let tls = match request.uri().scheme_str() {
            Some("wss") => Connector::Rustls(Arc::new(stream_tls(&policy.options.tls).await?)),
            _ => Connector::Plain,
        };
        let opened = match policy.options.proxy.current().await.route(&self.url)? {
            Some(route) => {
                tokio_tungstenite::client_async_tls_with_config(request, route.tunnel().await?, limits, Some(tls)).await
            }
            None => tokio_tungstenite::connect_async_tls_with_config(request, limits, true, Some(tls)).await,
        };
        opened.map(|(socket, _)| socket).map_err(failed)
    }
}

/// The reason why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Disconnect {
    #[error("cannot connect: {0}")]
    Connect(Box<tungstenite::Error>),
    #[error("cannot connect: {0}")]
    Proxy(#[from] ProxyError),
    #[error("cannot connect: {0}")]
    Tls(#[from] TlsError),
    #[error("cannot fetch a token: {0}")]
    Token(#[from] FetchError),
    #[error("connection timeout after {0:?}")]
    ConnectTimeout(Duration),
    #[error("no quote for {0:?}, and no answer to a ping")]
    Silent(Duration),
    #[error("no quote for {0:?}, although the venue answers")]
    Mute(Duration),
    #[error("the venue refused the feed: {0}")]
    Refused(String),
    #[error("the connection has reached its lifetime")]
    Expired,
    #[error("the messages arrive {} s late", .0.as_secs())]
    Late(Duration),
    #[error("only a new connection can restore a subscription")]
    Repair,
    #[error("the venue closed the connection{0}")]
    Closed(String),
    #[error("connection lost: {0}")]
    Lost(Box<tungstenite::Error>),
}

impl Disconnect {
    /// Turns a handshake that was answered with one of these statuses into a refusal.
    pub(crate) fn refused_by(self, statuses: &[StatusCode]) -> Self {
        let Self::Connect(error) = &self else { return self };
        match &**error {
            tungstenite::Error::Http(answer) if statuses.contains(&answer.status()) => Self::Refused(error.to_string()),
            _ => self,
        }
    }

    /// How long no connection of the feed may dial.
    pub(super) fn demanded_pause(&self) -> Option<Duration> {
        match self {
            Self::Refused(_) | Self::Token(FetchError::Status { status: StatusCode::UNAUTHORIZED, .. }) => {
                Some(REFUSAL_PAUSE)
            }
            Self::Token(FetchError::Limited { pause, .. }) => Some(*pause),
            _ => None,
        }
    }

    /// Venues explain refusals in the close frame.
    pub(super) fn closed(frame: Option<CloseFrame>) -> Self {
        let detail = frame.map(|frame| format!(": {} {}", u16::from(frame.code), frame.reason.as_str()));
        Self::Closed(detail.unwrap_or_default())
    }

    pub(super) fn label(&self) -> &'static str {
        match self {
            Self::Connect(_) | Self::Proxy(_) | Self::Tls(_) | Self::Token(_) => "connect",
            Self::ConnectTimeout(_) => "connect_timeout",
            Self::Silent(_) => "silent",
            Self::Mute(_) => "mute",
            Self::Refused(_) => "refused",
            Self::Late(_) => "late",
            Self::Repair => "repair",
            Self::Expired => "lifetime",
            Self::Closed(_) => "closed",
            Self::Lost(_) => "lost",
        }
    }
}

pub(super) async fn send(socket: &mut Socket, text: String, timeout: Duration) -> Result<(), Disconnect> {
    let sent = tokio::time::timeout(timeout, socket.send(Message::text(text))).await;
    sent.map_err(|_| Disconnect::Silent(timeout))?.map_err(|error| Disconnect::Lost(Box::new(error)))
}

/// Sends the close message without waiting for an answer, because the venue may be unresponsive.
pub(super) fn close(socket: &mut Socket) {
    let _ = socket.close(None).now_or_never();
}

/// The scheme and the host of a URL, for messages. The rest can have the key of a relay.
pub(crate) fn origin(url: &str) -> String {
    let (scheme, rest) = url.split_at(url.find("://").map_or(0, |colon| colon + 3));
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    format!("{scheme}{}", authority.rsplit('@').next().unwrap_or_default())
}
