//! What a protocol does for its sockets.

use bytes::Bytes;

use crate::{close::CloseReason, worker::Worker};

/// The position of a protocol in the list that a [`Pool`](crate::Pool) was started with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProtocolNumber(pub u8);

/// The state of a protocol on one worker thread. Sockets are identified by keys, which are small numbers and are reused.
///
/// Methods run on the thread and must not block. If one panics, the worker closes the socket and continues.
pub trait Protocol: Send {
    /// The worker has accepted a connection.
    fn opened(&mut self, worker: &mut Worker, key: usize);

    /// Handles data from a client. Data after a [close](Worker::close) must be ignored.
    fn received(&mut self, worker: &mut Worker, key: usize, bytes: &[u8]);

    /// The client has taken all data that was queued for it; see [`Worker::report_written`].
    fn written(&mut self, worker: &mut Worker, key: usize) {
        let _ = (worker, key);
    }

    /// Ends everything that the client does. Returns the last data for the client; `None` if it cannot receive any.
    fn closing(&mut self, worker: &mut Worker, key: usize, reason: CloseReason) -> Option<Bytes>;

    /// The socket does not exist any more.
    fn removed(&mut self, key: usize);

    /// Takes all queued commands. Published messages that were sent before them are delivered first. Then the worker calls
    /// [`run_commands`](Self::run_commands).
    fn take_commands(&mut self);

    /// Executes the commands that were taken.
    fn run_commands(&mut self, worker: &mut Worker);

    /// The worker ends. No more commands can be executed.
    fn exit(&mut self);
}
