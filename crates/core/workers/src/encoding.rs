//! How published messages become bytes for sockets.

use std::sync::OnceLock;

use bytes::Bytes;
use tickwire_pubsub::Broadcast;

/// The number of encodings of all protocols together.
pub const ENCODINGS: usize = 10;

/// The encoding that gives the same frames as a batch of updates has. Its protocol sets this before the first socket opens.
pub static BATCH_ENCODING: OnceLock<&'static Encoding> = OnceLock::new();

/// Converts published messages for the sockets of one protocol version. All sockets with the same encoding share the bytes.
#[derive(Debug)]
pub struct Encoding {
    /// A number below [`ENCODINGS`] that no other encoding has.
    pub number: usize,
    /// The bytes of a message, which should be kept in the message. `None`: the encoding cannot represent it, and the sockets do not receive it.
    pub frame: fn(number: usize, message: &Broadcast) -> Option<&Bytes>,
    /// The bytes of an update that stands for `n` updates.
    pub merged_frame: fn(number: usize, message: &Broadcast, n: u64) -> Option<Bytes>,
}

impl Encoding {
    pub(crate) fn frame<'m>(&self, message: &'m Broadcast) -> Option<&'m Bytes> {
        (self.frame)(self.number, message)
    }

    pub(crate) fn merged_frame(&self, message: &Broadcast, n: u64) -> Option<Bytes> {
        (self.merged_frame)(self.number, message, n)
    }
}
