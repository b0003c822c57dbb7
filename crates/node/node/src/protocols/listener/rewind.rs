//! A connection that takes bytes back, so that the next reader gets them again.

use std::{
    io,
    io::IoSlice,
    mem::MaybeUninit,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, Bytes};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf},
    net::TcpStream,
};

/// A connection that returns the bytes that were put back, then the rest. With TLS, these are decrypted bytes.
#[derive(Debug)]
pub(super) struct RewindStream<T> {
    unread: Bytes,
    inner: T,
    /// Whether the end is reported one poll later. The HTTP server drops the current request if it reads the end before
    /// it has the answer, but a client that closes its side right after the request, such as `nc -N`, still waits for
    /// that answer.
    delays_end: bool,
}

impl RewindStream<TcpStream> {
    /// A new connection without TLS, with the bytes that have already been read.
    pub(super) async fn of_tcp(read: Bytes, inner: TcpStream) -> Self {
        if !read.is_empty() {
            // The runtime does not know yet that the new connection is writable, so the first write would have to wait.
            // The HTTP server loses a response that has to wait if it closes the connection afterwards. An error occurs
            // again with that write.
            let _ = std::future::poll_fn(|cx| inner.poll_write_ready(cx)).await;
        }
        Self { unread: read, inner, delays_end: true }
    }
}

impl<T: AsyncRead + Unpin> RewindStream<T> {
    pub(super) fn new(inner: T) -> Self {
        Self { unread: Bytes::new(), inner, delays_end: false }
    }

    /// Puts bytes back. They are copied, so that the buffer of their reader can be freed.
    pub(super) fn rewind(&mut self, read: &[u8]) {
        self.unread = [read, &self.unread[..]].concat().into();
    }

    /// The bytes that were put back and not read again, and the connection.
    pub(super) fn into_parts(self) -> (Bytes, T) {
        (self.unread, self.inner)
    }

    pub(super) fn has_unread(&self, start: &[u8]) -> bool {
        self.unread.starts_with(start)
    }

    /// Whether these bytes come next. It waits only until the first byte differs, and consumes nothing.
    pub(super) async fn starts_with(&mut self, expected: &[u8]) -> io::Result<bool> {
        let mut bytes = vec![0_u8; expected.len()];
        let mut len = 0;
        while len < expected.len() && expected.starts_with(&bytes[..len]) {
            match self.read(&mut bytes[len..]).await? {
                0 => break,
                read => len += read,
            }
        }
        self.rewind(&bytes[..len]);
        Ok(bytes[..len] == *expected)
    }

    /// Waits until the client closes its side, and consumes nothing. Once the client has sent more bytes, this reads no
    /// further and waits forever, which bounds their memory.
    pub(super) fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        if !self.unread.is_empty() {
            return Poll::Pending;
        }
        let mut bytes = [MaybeUninit::<u8>::uninit(); 1024];
        let mut read = ReadBuf::uninit(&mut bytes);
        match ready!(self.poll_inner(cx, &mut read)) {
            Err(error) => Poll::Ready(error),
            Ok(()) if read.filled().is_empty() => Poll::Ready(io::ErrorKind::UnexpectedEof.into()),
            Ok(()) => {
                self.rewind(read.filled());
                Poll::Pending
            }
        }
    }

    fn poll_inner(&mut self, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let room = into.remaining();
        ready!(Pin::new(&mut self.inner).poll_read(cx, into))?;
        let is_end = room > 0 && into.remaining() == room;
        if is_end && std::mem::take(&mut self.delays_end) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for RewindStream<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            return self.poll_inner(cx, into);
        }
        let len = self.unread.len().min(into.remaining());
        into.put_slice(&self.unread[..len]);
        self.unread.advance(len);
        if self.unread.is_empty() {
            // An empty slice would still keep its buffer in memory.
            self.unread = Bytes::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for RewindStream<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt as _},
        net::{TcpListener, TcpStream},
    };

    use super::RewindStream;

    #[tokio::test]
    async fn start_is_compared_across_reads_and_not_consumed() {
        for (first, second, expected) in [("P", "RI *", true), ("P", "OST /", false), ("PR", "", false)] {
            let mut stream = RewindStream::new(AsyncReadExt::chain(first.as_bytes(), second.as_bytes()));
            assert_eq!(stream.starts_with(b"PRI").await.unwrap(), expected, "{first}{second}");
            let mut all = String::new();
            stream.read_to_string(&mut all).await.unwrap();
            assert_eq!(all, format!("{first}{second}"));
        }
    }

    #[tokio::test]
    async fn bytes_that_arrive_while_waiting_for_the_close_are_kept_in_order() {
        let mut stream = RewindStream::new("next".as_bytes());
        for _ in 0..2 {
            assert!(stream.poll_closed(&mut std::task::Context::from_waker(Waker::noop())).is_pending());
        }
        stream.rewind(b"the ");
        let mut all = String::new();
        stream.read_to_string(&mut all).await.unwrap();
        assert_eq!(all, "the next");
    }

    #[tokio::test]
    async fn prefix_is_read_first_and_once() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        client.write_all(b"world").await.unwrap();
        client.shutdown().await.unwrap();
        let mut stream = RewindStream::of_tcp("hello, ".into(), accepted).await;
        let mut first = [0; 3];
        stream.read_exact(&mut first).await.unwrap();
        assert_eq!(&first, b"hel");
        let mut rest = Vec::new();
        stream.read_to_end(&mut rest).await.unwrap();
        assert_eq!(rest, b"lo, world");
        assert!(stream.into_parts().0.is_empty());
    }
}
