//! Opens WebSocket connections.

use std::{io, time::Duration};

use http::Response;
use tokio::net::TcpStream;
use tokio_tungstenite::{
    Connector, MaybeTlsStream, WebSocketStream, connect_async_tls_with_config,
    tungstenite::{Error, client::IntoClientRequest as _, protocol::WebSocketConfig},
};

use crate::Options;

pub(crate) type Socket = WebSocketStream<MaybeTlsStream<TcpStream>>;

/// Largest part of a response body that is repeated in an error, in bytes.
const REFUSAL_MAX: usize = 300;

/// The expected address, for errors about a wrong one.
const EXPECTED: &str =
    "expected the port of listen.http, by default 4000, and the path of a socket, such as ws://127.0.0.1:4000/socket";

/// Why a connection could not be opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// The server cannot be reached.
    #[error("cannot connect to {address}: {problem}; is the server running?")]
    Unreachable {
        /// The address.
        address: String,
        /// The error of the system.
        problem: String,
    },
    /// The server refused the connection.
    #[error("{address} refused the connection: {status}{reason}{body}")]
    Refused {
        /// The address.
        address: String,
        /// The HTTP status.
        status: http::StatusCode,
        /// The code of the refusal in parentheses, if there is one.
        reason: String,
        /// The response body after a colon, if there is one.
        body: String,
    },
    /// The TLS handshake failed.
    #[error("{address}: TLS failed: {problem}")]
    Tls {
        /// The address.
        address: String,
        /// What went wrong.
        problem: String,
    },
    /// The server does not support WebSocket at this address.
    #[error("{address} is not a WebSocket: {problem}; {}", EXPECTED)]
    NotWebSocket {
        /// The address.
        address: String,
        /// The response of the server.
        problem: String,
    },
    /// The server did not respond in time.
    #[error("{address} did not answer within {timeout:?}")]
    TimedOut {
        /// The address.
        address: String,
        /// The time limit.
        timeout: Duration,
    },
}

impl ConnectError {
    /// Whether another attempt with the same token and parameters cannot succeed.
    #[must_use]
    pub fn is_final(&self) -> bool {
        use http::StatusCode as Status;
        match self {
            Self::Refused { status, .. } => {
                status.is_client_error() && ![Status::TOO_MANY_REQUESTS, Status::REQUEST_TIMEOUT].contains(status)
            }
            _ => false,
        }
    }
}

/// Opens a connection.
pub(crate) async fn open(options: &Options) -> Result<Socket, ConnectError> {
    let config = WebSocketConfig::default()
        .read_buffer_size(16 << 10)
        .max_message_size(Some(options.max_message))
        .max_frame_size(Some(options.max_message));
    let tls = options.tls.clone().map(Connector::Rustls);
    let mut request =
        options.request_uri().into_client_request().map_err(|error| connect_error(options.address(), error))?;
    request.headers_mut().extend(options.headers.clone());
    let connect = Box::pin(connect_async_tls_with_config(request, Some(config), true, tls));
    let address = options.address();
    match tokio::time::timeout(options.timeout, connect).await {
        Ok(Ok((socket, _))) => Ok(socket),
        Ok(Err(error)) => Err(connect_error(address, error)),
        Err(_) => Err(ConnectError::TimedOut { address, timeout: options.timeout }),
    }
}

/// Converts an error. The request is never part of it, because it can contain a token.
fn connect_error(address: String, error: Error) -> ConnectError {
    match error {
        Error::Http(response) => unexpected_response(address, &response),
        Error::Io(error) if error.kind() == io::ErrorKind::InvalidData => tls_error(address, &error.to_string()),
        Error::Io(error) => ConnectError::Unreachable { address, problem: error.to_string() },
        Error::Url(error) => ConnectError::Unreachable { address, problem: error.to_string() },
        Error::Tls(error) => tls_error(address, &error.to_string()),
        other => ConnectError::NotWebSocket { address, problem: other.to_string() },
    }
}

/// The error for a response other than an upgrade. The server refused the connection, or is not a Tickwire socket.
fn unexpected_response(address: String, response: &Response<Option<Vec<u8>>>) -> ConnectError {
    let (status, headers) = (response.status(), response.headers());
    let is_grpc =
        headers.get(http::header::CONTENT_TYPE).is_some_and(|media| media.as_bytes().starts_with(b"application/grpc"));
    if is_grpc {
        return ConnectError::NotWebSocket { address, problem: format!("the server responds with {status} and gRPC") };
    }
    if status.is_success() {
        return ConnectError::NotWebSocket {
            address,
            problem: format!("the server responds with {status} instead of an upgrade"),
        };
    }
    let mut body = match response_text(response.body().as_deref().unwrap_or_default()) {
        text if text.is_empty() => text,
        text => format!(": {text}"),
    };
    if status == http::StatusCode::NOT_FOUND {
        body.push_str("; ");
        body.push_str(EXPECTED);
    }
    ConnectError::Refused { address, status, reason: refusal_code(headers), body }
}

/// The explanation in a response body: the detail of problem JSON (RFC 9457), or the beginning of the body.
fn response_text(body: &[u8]) -> String {
    let problem: Option<serde_json::Value> = serde_json::from_slice(body).ok();
    let explanation = problem.as_ref().and_then(|problem| problem.get("detail").or(problem.get("title"))?.as_str());
    let text = explanation.map_or_else(|| String::from_utf8_lossy(&body[..body.len().min(REFUSAL_MAX)]), Into::into);
    text.trim().trim_end_matches('.').to_owned()
}

/// The error for a failed TLS handshake. The usual cause is a server without TLS. Then `rustls` only reports that it received a message of
/// an invalid type.
fn tls_error(address: String, error: &str) -> ConnectError {
    let problem = if error.contains("InvalidContentType") {
        "the server does not use TLS; write ws:// or http:// instead, or use a port that has TLS"
    } else if error.contains("HandshakeFailure") {
        // A port of Tickwire without TLS sends this alert. Other servers send it if they support none of the ciphers.
        "the server refused the handshake; if the port does not use TLS, write ws:// or http:// instead"
    } else {
        error
    };
    ConnectError::Tls { address, problem: problem.to_owned() }
}

/// The code of a refusal. As in Phoenix, a refused upgrade has no body, so the code is sent in a header.
fn refusal_code(headers: &http::HeaderMap) -> String {
    let code = headers.get("x-tickwire-reason").and_then(|code| code.to_str().ok());
    code.map(|code| format!(" ({})", code.escape_debug())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_contains_its_reason() {
        let refused = |code: Option<&str>, body: &str| {
            let mut response = http::Response::builder().status(403);
            if let Some(code) = code {
                response = response.header("x-tickwire-reason", code);
            }
            let body = Some(body.as_bytes().to_vec());
            connect_error("ws://a".to_owned(), Error::Http(Box::new(response.body(body).unwrap()))).to_string()
        };
        assert_eq!(refused(Some("token_expired"), ""), "ws://a refused the connection: 403 Forbidden (token_expired)");
        assert_eq!(refused(None, "go away"), "ws://a refused the connection: 403 Forbidden: go away");
    }

    #[test]
    fn error_for_a_wrong_port_names_the_expected_one() {
        let answer = |status: u16, media: &str, body: &str| {
            let response = Response::builder().status(status).header("content-type", media);
            let response = response.body(Some(body.as_bytes().to_vec())).unwrap();
            connect_error("ws://a".to_owned(), Error::Http(Box::new(response))).to_string()
        };
        let grpc = answer(200, "application/grpc", "");
        assert!(
            grpc.starts_with("ws://a is not a WebSocket: the server responds with 200 OK and gRPC; expected"),
            "{grpc}"
        );
        let page = answer(200, "text/html", "<html>");
        assert!(page.contains("instead of an upgrade") && page.contains("listen.http"), "{page}");
        let admin = answer(404, "application/problem+json", r#"{"title":"t","detail":"There is nothing."}"#);
        let expected = format!("ws://a refused the connection: 404 Not Found: There is nothing; {EXPECTED}");
        assert_eq!(admin, expected);
    }

    #[test]
    fn port_without_tls_is_not_reported_as_unreachable() {
        let plain = io::Error::new(io::ErrorKind::InvalidData, "received corrupt message of type InvalidContentType");
        let text = connect_error("wss://a".to_owned(), Error::Io(plain)).to_string();
        assert!(text.contains("ws://") && !text.contains("corrupt") && !text.contains("running"), "{text}");
    }
}
