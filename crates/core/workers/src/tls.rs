//! Sockets with TLS.
//!
//! The worker encrypts its own connections. A separate task for TLS would be a second queue, in which newer messages could not replace older
//! ones, and a second thread to wake for every message.

use std::{
    io::{self, IoSlice, Read, Write},
    net::Shutdown,
};

use mio::net::TcpStream;
use rustls::ServerConnection;

/// The maximum number of encrypted bytes that wait for the kernel. Encrypted messages cannot be replaced by newer ones, so this is less than the
/// kernel's own buffer. Two TLS records are enough for efficient system calls.
const PENDING_BYTES_MAX: usize = 32 * 1024;

/// The maximum number of encrypted bytes that are processed per read. TLS records may be empty, so without a limit, a client could occupy its
/// worker with empty records.
const TURN_BYTES_MAX: usize = 128 * 1024;

/// A connection after its TLS handshake.
///
/// It can be used like a plain TCP connection with an edge-triggered poll. A read that does not fill the buffer has emptied the kernel's buffer,
/// unless [`has_more`](Self::has_more) is true. If a write or flush would block, the poll reports when it can continue. Data that a write has
/// accepted may still be buffered here until [`flush`](Write::flush) succeeds.
pub(crate) struct TlsLink {
    stream: TcpStream,
    session: Box<ServerConnection>,
    /// The last read ended before the kernel's buffer was empty.
    has_more: bool,
    /// The kernel has accepted data since the last call of `take_progress`.
    progress: bool,
}

impl TlsLink {
    pub(crate) fn new(stream: TcpStream, mut session: Box<ServerConnection>) -> Self {
        session.set_buffer_limit(Some(PENDING_BYTES_MAX));
        // Data that arrived with the end of the handshake is decrypted already, so the poll does not report it.
        Self { stream, session, has_more: true, progress: false }
    }

    /// The TCP connection.
    pub(crate) fn stream(&mut self) -> &mut TcpStream {
        &mut self.stream
    }

    /// The TCP connection.
    pub(crate) fn socket(&self) -> &TcpStream {
        &self.stream
    }

    /// Whether there may be data to read that the poll does not report.
    pub(crate) fn has_more(&self) -> bool {
        self.has_more
    }

    /// Whether encrypted data waits to be written. The outbox does not contain it any more.
    pub(crate) fn wants_write(&self) -> bool {
        self.session.wants_write()
    }

    /// Whether the kernel has accepted data since the last call.
    pub(crate) fn take_progress(&mut self) -> bool {
        std::mem::take(&mut self.progress)
    }

    /// Sends the TLS close notification and closes the sending side. The client has already received its close frame, so data that the kernel
    /// does not accept immediately is dropped.
    pub(crate) fn finish(&mut self) -> io::Result<()> {
        self.session.send_close_notify();
        let _ = self.flush();
        self.stream.shutdown(Shutdown::Write)
    }

    /// Passes data from the kernel to the TLS session. Returns the number of bytes, or 0 at the end of the connection.
    fn receive(&mut self) -> io::Result<usize> {
        let read = self.session.read_tls(&mut self.stream)?;
        let processed = self.session.process_new_packets();
        // TLS may have to send an alert or a response to a key update. If the kernel does not accept it now, the poll reports when it does.
        match self.flush() {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            _ => {}
        }
        processed.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        Ok(read)
    }
}

impl Read for TlsLink {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.has_more = false;
        let (mut filled, mut received) = (0, 0);
        while filled < into.len() {
            match self.session.reader().read(&mut into[filled..]) {
                // The client has ended the TLS session. Its earlier data is returned first, and the next read reports the end.
                Ok(0) => {
                    self.has_more = filled > 0;
                    return Ok(filled);
                }
                Ok(read) => filled += read,
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                    return defer_error(filled, error, &mut self.has_more);
                }
                Err(_) if received > TURN_BYTES_MAX => {
                    return defer_error(filled, io::ErrorKind::Interrupted.into(), &mut self.has_more);
                }
                Err(_) => match self.receive() {
                    // At the end of the connection, the next call of the reader reports whether the TLS session was ended properly.
                    Ok(read) => received += read,
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock && filled > 0 => return Ok(filled),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Err(error),
                    Err(error) => return defer_error(filled, error, &mut self.has_more),
                },
            }
        }
        Ok(filled)
    }
}

/// Returns the data that was read before an error. The next read reports the error again.
fn defer_error(filled: usize, error: io::Error, has_more: &mut bool) -> io::Result<usize> {
    *has_more = true;
    if filled > 0 { Ok(filled) } else { Err(error) }
}

impl Write for TlsLink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    /// Encrypts as much as may be buffered, after the kernel has accepted all earlier data.
    fn write_vectored(&mut self, frames: &[IoSlice<'_>]) -> io::Result<usize> {
        self.flush()?;
        let taken = self.session.writer().write_vectored(frames)?;
        match self.flush() {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
            _ => Ok(taken),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        while self.session.wants_write() {
            match self.session.write_tls(&mut self.stream) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(_) => self.progress = true,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
