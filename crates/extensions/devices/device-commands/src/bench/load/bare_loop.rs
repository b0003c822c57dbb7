//! The least that a server can do for a message over UDP: one blocking read and one write.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
    sync::atomic::{AtomicBool, Ordering},
};

use tickwire_bench::BenchError;

use super::{DIGITS, digits_at, endpoint::DATAGRAM_BYTES};

/// Answers each message with a notification to the observers.
#[derive(Debug)]
pub(super) struct BareLoop {
    pub(super) socket: UdpSocket,
    pub(super) observers: SocketAddr,
    /// A notification of the node. Only its number changes.
    pub(super) notification: Vec<u8>,
}

impl BareLoop {
    /// Runs until `is_over` is set and no more messages arrive.
    pub(super) fn run(mut self, is_over: &AtomicBool) -> Result<(), BenchError> {
        let failed = |error| BenchError::machine("run the bare loop")(error);
        let mut buffer = [0; DATAGRAM_BYTES];
        loop {
            let message = match self.socket.recv_from(&mut buffer) {
                Ok((len, _)) => &buffer[..len],
                Err(_) if is_over.load(Ordering::Relaxed) => return Ok(()),
                Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {
                    continue;
                }
                Err(error) => return Err(failed(error)),
            };
            if let (Some(from), Some(to)) = (digits_at(message), digits_at(&self.notification)) {
                self.notification[to..][..DIGITS].copy_from_slice(&message[from..][..DIGITS]);
                self.socket.send_to(&self.notification, self.observers).map_err(failed)?;
            }
        }
    }
}
