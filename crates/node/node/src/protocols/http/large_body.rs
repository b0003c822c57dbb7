//! The body of a response with many bars, which takes much memory.

use std::{
    convert::Infallible,
    pin::Pin,
    task::{Context, Poll},
};

use axum::body::{Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};
use tickwire_bars::BarRecords;
use tokio::sync::SemaphorePermit;

/// Keeps its permit until the client has read the response, because the memory is needed until then.
pub(super) struct LargeBody {
    pub(super) rest: BarRecords,
    pub(super) _permit: SemaphorePermit<'static>,
}

impl HttpBody for LargeBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.rest.next().map(|part| Ok(Frame::data(Bytes::from(part)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.bytes_left() == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.bytes_left() as u64)
    }
}
