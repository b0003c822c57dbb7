//! Reads the messages of a client with limits of size and time.
//!
//! A refused body is still read and discarded, up to a limit. Many clients read the response only after they have sent
//! the whole body, and closing a connection with unread bytes resets it, so that the client loses the response.

use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;

/// The maximum length of a body in bytes, as in Phoenix. `limits.body_bytes` can lower it.
pub(super) const LEN_MAX: usize = 8_000_000;

/// How many bytes of a refused body are discarded.
const DISCARDED_MAX: usize = 4 * LEN_MAX;

/// How long a client may take to send a body.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A body could not be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum BadBody {
    #[error("the body has more than {max} bytes; send less at once, or raise limits.body_bytes up to {LEN_MAX}")]
    TooLarge { max: usize },
    #[error("the body ended too early")]
    Incomplete,
    #[error("the body was not complete in time")]
    Timeout,
}

impl BadBody {
    pub(super) fn code(self) -> &'static str {
        match self {
            Self::TooLarge { .. } => "body_too_large",
            Self::Incomplete => "body_incomplete",
            Self::Timeout => "body_timeout",
        }
    }
}

/// How to read a body.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReadOptions {
    /// Whether to return the body. Otherwise it is discarded.
    pub(super) keep: bool,
    /// Whether the client waits for `100 Continue` before it sends the body.
    pub(super) expects_continue: bool,
    /// `limits.body_bytes`.
    pub(super) configured_max: usize,
}

/// Reads all of a body.
pub(super) async fn read(
    body: Body,
    ReadOptions { keep, expects_continue, configured_max }: ReadOptions,
) -> Result<Bytes, BadBody> {
    let max = configured_max.min(LEN_MAX);
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    if announced > DISCARDED_MAX || (announced > max && expects_continue) {
        return Err(BadBody::TooLarge { max });
    }
    let reading = collect(body, keep && announced <= max, max);
    tokio::time::timeout(TIMEOUT, reading).await.unwrap_or(Err(BadBody::Timeout))
}

async fn collect(mut body: Body, mut keep: bool, max: usize) -> Result<Bytes, BadBody> {
    let (mut kept, mut len) = (BytesMut::new(), 0_usize);
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(|_| BadBody::Incomplete)?.into_data() else { continue };
        len += data.len();
        if len > DISCARDED_MAX {
            return Err(BadBody::TooLarge { max });
        }
        if len > max {
            keep = false;
            kept = BytesMut::new();
        }
        if keep {
            kept.extend_from_slice(&data);
        }
    }
    if len > max { Err(BadBody::TooLarge { max }) } else { Ok(kept.freeze()) }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::stream;

    use super::*;

    const TOO_LARGE: BadBody = BadBody::TooLarge { max: LEN_MAX };

    fn check(body: Body, keep: bool, expects_continue: bool, expected: Result<usize, BadBody>) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let options = ReadOptions { keep, expects_continue, configured_max: 8 << 20 };
        assert_eq!(runtime.block_on(read(body, options)).map(|body| body.len()), expected);
    }

    /// A body with this many pieces of 100,000 bytes, without an announced length.
    fn chunked(pieces: usize) -> Body {
        let piece = Bytes::from(vec![b'x'; 100_000]);
        Body::from_stream(stream::iter((0..pieces).map(move |_| Ok::<_, Infallible>(piece.clone()))))
    }

    #[test]
    fn body_is_read_up_to_the_limit() {
        check(Body::empty(), true, false, Ok(0));
        check(Body::from(vec![b'x'; LEN_MAX]), true, false, Ok(LEN_MAX));
        check(chunked(80), true, false, Ok(LEN_MAX));
        check(chunked(80), false, false, Ok(0));
        check(Body::from(vec![b'x'; LEN_MAX + 1]), true, false, Err(TOO_LARGE));
        check(Body::from(vec![b'x'; LEN_MAX + 1]), true, true, Err(TOO_LARGE));
        check(chunked(81), true, false, Err(TOO_LARGE));
        check(chunked(1_000), true, false, Err(TOO_LARGE));
        let broken = stream::iter([Ok(Bytes::from_static(b"x")), Err(std::io::Error::other("cut"))]);
        check(Body::from_stream(broken), true, false, Err(BadBody::Incomplete));
    }

    #[test]
    fn endless_body_is_refused() {
        let piece = Bytes::from(vec![b'x'; 100_000]);
        let endless = stream::repeat_with(move || Ok::<_, Infallible>(piece.clone()));
        check(Body::from_stream(endless), true, false, Err(TOO_LARGE));
    }

    #[tokio::test]
    async fn configuration_can_lower_the_limit() {
        let options = ReadOptions { keep: true, expects_continue: false, configured_max: 1_000 };
        assert_eq!(read(Body::from(vec![b'x'; 1_000]), options).await.map(|body| body.len()), Ok(1_000));
        assert_eq!(read(Body::from(vec![b'x'; 1_001]), options).await, Err(BadBody::TooLarge { max: 1_000 }));
    }
}
