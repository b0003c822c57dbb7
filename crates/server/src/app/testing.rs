//! Makes private parsers public for the fuzz targets.

use std::{net::SocketAddr, sync::LazyLock, time::Duration};

use bytes::Bytes;
use tickwire_access::admission;
use tickwire_channels::PollId;
use tickwire_node::protocols::{grpc, http::longpoll::SessionTokens};
use tickwire_pubsub::NodeId;
use tickwire_topics::reading::params::read_max_rate;

static SESSION_TOKENS: LazyLock<SessionTokens> =
    LazyLock::new(|| SessionTokens::new([[7; 32]], NodeId::new("fuzz", 1)));

/// The mount that the session tokens belong to.
const MOUNT: &str = "/socket";

/// The session of a valid long-polling token.
#[must_use]
pub fn session_of(token: &str) -> Option<[u8; PollId::LEN]> {
    let session = SESSION_TOKENS.read(token, MOUNT, 1_000_000, Duration::from_secs(3_600));
    session.ok().map(|found| found.session.to_bytes())
}

/// A correctly signed token with any content, to test how the content is parsed.
#[must_use]
pub fn session_token(content: &[u8]) -> String {
    SESSION_TOKENS.sign(content.to_vec(), MOUNT)
}

/// The token of a session that was opened at a time in Unix milliseconds.
#[must_use]
pub fn issued_session_token(session: [u8; PollId::LEN], now_ms: u64) -> String {
    SESSION_TOKENS.issue(PollId::from_bytes(session), MOUNT, now_ms)
}

/// Whether contents are public keys in PEM, and whether they are a JSON Web Key Set.
#[must_use]
pub fn are_keys(contents: &[u8]) -> (bool, bool) {
    (tickwire_auth::check_pem(contents, None).is_ok(), tickwire_auth::check_jwks_file(contents).is_ok())
}

/// The number of quotes in a gRPC message.
///
/// # Errors
/// If the message is malformed or has more than `limit` quotes.
pub fn grpc_quotes(message: Bytes, limit: usize) -> Result<usize, String> {
    grpc::count_quotes(&message, limit)
}

/// The client of a request that came from a proxy in `10.0.0.0/8` or `fd00::/16` with these headers, if they name one.
#[must_use]
pub fn forwarded_for(values: &[&[u8]]) -> Option<SocketAddr> {
    admission::forwarded_for(values)
}

/// Parses the parameter `max_rate`, the interval between updates that a client asks for.
///
/// # Errors
/// If it is not a valid interval.
pub fn max_rate(text: &str) -> Result<Option<Duration>, String> {
    read_max_rate(text)
}
