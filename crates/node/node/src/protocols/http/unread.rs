//! Discards the unread bodies of HTTP/2 requests.
//!
//! A refusal is usually sent before the body has arrived. HTTP/2 then ends the stream with RST_STREAM and the code
//! `NO_ERROR` (RFC 9113, section 8.1), and some clients, such as curl 7.88, discard the response because of it. Reading
//! the rest of a short body avoids the reset. For HTTP/1 the HTTP server already does this.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use axum::{
    body::{Body, HttpBody},
    extract::Request,
    http::Version,
};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Frame, SizeHint};
use tickwire_runtime::lifecycle::Tasks;
use tokio::runtime::Handle;

/// How much of an unread body is discarded: the initial flow control window of a stream, which the client may send
/// without asking.
const BYTES_MAX: usize = 64 * 1024;

/// How long to wait for the rest of the body.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Wraps the body of an HTTP/2 request, so that the part that its handler does not read is discarded by one of `tasks`.
pub(super) fn discard_rest(request: Request, tasks: &Tasks) -> Request {
    if request.version() != Version::HTTP_2 || request.body().is_end_stream() {
        return request;
    }
    request.map(|body| Body::new(DiscardOnDrop { body: Some(body), tasks: tasks.clone() }))
}

struct DiscardOnDrop {
    /// `None` once the body has ended.
    body: Option<Body>,
    tasks: Tasks,
}

impl HttpBody for DiscardOnDrop {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let polled = Pin::new(body).poll_frame(context);
        if matches!(polled, Poll::Ready(None | Some(Err(_)))) {
            self.body = None;
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(HttpBody::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(|| SizeHint::with_exact(0), HttpBody::size_hint)
    }
}

impl Drop for DiscardOnDrop {
    fn drop(&mut self) {
        let Some(body) = self.body.take().filter(|body| !body.is_end_stream()) else { return };
        // Without a runtime the node has ended, and spawning would panic.
        if Handle::try_current().is_ok() {
            self.tasks.spawn("unread body", async {
                let _ = tokio::time::timeout(TIMEOUT, discard(body)).await;
            });
        }
    }
}

async fn discard(mut body: Body) {
    let mut read = 0;
    while let Some(Ok(frame)) = body.frame().await {
        read += frame.data_ref().map_or(0, Bytes::len);
        if read > BYTES_MAX {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        convert::Infallible,
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
        },
    };

    use futures_util::stream;

    use super::*;

    /// A request whose body has this many pieces of 1 KiB, and a count of the pieces that were read. The end of the
    /// body counts as one.
    fn request(version: Version, pieces: usize) -> (Request, Arc<AtomicUsize>) {
        let read = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&read);
        let pieces = stream::iter((0..=pieces).map(move |number| {
            count.fetch_add(1, Ordering::Relaxed);
            (number < pieces).then(|| Ok::<_, Infallible>(Bytes::from_static(&[0; 1024])))
        }));
        let body = Body::from_stream(futures_util::StreamExt::filter_map(pieces, std::future::ready));
        let mut request = Request::new(body);
        *request.version_mut() = version;
        (request, read)
    }

    async fn settled() {
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn short_unread_body_is_discarded_over_http2() {
        for (version, pieces, expected) in [
            (Version::HTTP_2, 10, 11),
            // One piece above the limit shows that the body is too long.
            (Version::HTTP_2, 1_000_000, 65),
            (Version::HTTP_11, 10, 0),
        ] {
            let (request, read) = request(version, pieces);
            drop(discard_rest(request, &Tasks::default()));
            settled().await;
            assert_eq!(read.load(Ordering::Relaxed), expected, "{version:?}, {pieces} pieces");
        }
    }

    #[tokio::test]
    async fn handler_can_read_the_whole_body() {
        let (request, read) = request(Version::HTTP_2, 200);
        let body = discard_rest(request, &Tasks::default()).into_body().collect().await.unwrap().to_bytes();
        assert_eq!((body.len(), read.load(Ordering::Relaxed)), (200 * 1024, 201));
    }
}
