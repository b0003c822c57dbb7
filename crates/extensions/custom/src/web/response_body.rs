//! Reads the body of a response on the threads of custom code, because a stream can block or panic like a handler.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use axum::{
    body::{Body, HttpBody},
    response::Response,
};
use bytes::Bytes;
use http::header;
use http_body_util::BodyExt as _;
use hyper::body::{Frame, SizeHint};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use crate::{CustomCode, Error, function::Running};

/// The body that the connection reads. The reading task waits while one frame is unsent.
struct DetachedBody {
    /// `None` is the regular end. Without it, the client must see that the body is incomplete.
    frames: mpsc::Receiver<Option<Frame<Bytes>>>,
    bytes_left: Option<u64>,
    _reader: AbortOnDropHandle<()>,
}

impl CustomCode {
    /// Replaces the body with one that runs no code of the program.
    pub(super) fn detach_body(
        &self,
        response: Response,
        function: Running,
        access_ended: impl Future<Output = ()> + Send + 'static,
    ) -> Response {
        let (head, body) = response.into_parts();
        if body.is_end_stream() {
            return Response::from_parts(head, Body::empty());
        }

        let bytes_left = body.size_hint().exact();
        let media_type = head.headers.get(header::CONTENT_TYPE);
        let is_endless = media_type.is_some_and(|it| it.as_bytes().starts_with(b"text/event-stream"));
        let closing = self.core.lifecycle.frontend.cancelled().clone();

        let (sender, frames) = mpsc::channel(1);
        let reader = self.threads.spawn(async move {
            let read = tokio::select! {
                read = function.run(forward(body, &sender)) => read,
                () = closing.cancelled(), if is_endless => Ok(()),
                // A response of known length is not cut off, because the response to a logout must still arrive.
                () = access_ended, if bytes_left.is_none() => return,
            };
            match read {
                Ok(()) => drop(sender.send(None).await),
                Err(error) => function.failed(&error),
            }
        });
        Response::from_parts(
            head,
            Body::new(DetachedBody { frames, bytes_left, _reader: AbortOnDropHandle::new(reader) }),
        )
    }
}

async fn forward(mut body: Body, sender: &mpsc::Sender<Option<Frame<Bytes>>>) -> Result<(), Error> {
    while let Ok(place) = sender.reserve().await
        && let Some(frame) = body.frame().await
    {
        place.send(Some(frame?));
    }
    Ok(())
}

impl HttpBody for DetachedBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let Some(frame) = ready!(self.frames.poll_recv(context)) else {
            return Poll::Ready(Some(Err(io::Error::other("the response of custom code was cut off"))));
        };
        let len = frame.as_ref().and_then(Frame::data_ref).map_or(0, Bytes::len);
        self.bytes_left = self.bytes_left.map(|left| left.saturating_sub(len as u64));
        Poll::Ready(frame.map(Ok))
    }

    fn size_hint(&self) -> SizeHint {
        self.bytes_left.map(SizeHint::with_exact).unwrap_or_default()
    }
}
