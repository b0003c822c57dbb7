//! Compresses and decompresses messages. Each thread creates one compressor per [`Window`] and one decompressor when it first needs them. They
//! are reset for every message.

use std::cell::RefCell;

use bytes::{Bytes, BytesMut};
use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};
use metrics::{Counter, counter};

use super::Window;
use crate::{
    metrics as names,
    websocket::{Header, Opcode},
};

/// The compression level. Updates are short. Lower levels compress much worse, and higher levels cost more time for hardly any gain.
const LEVEL: u32 = 2;

/// The end of a flushed deflate stream, which is not sent: an empty uncompressed block without its first bits. RFC 7692 §7.2.1.
const TAIL: [u8; 4] = [0, 0, 0xff, 0xff];

/// The tail of a message, and an additional empty final block. The decompressor reaches the end of this input only if the message was complete.
const TAIL_AND_END: [u8; 9] = [0, 0, 0xff, 0xff, 1, 0, 0, 0xff, 0xff];

/// The maximum number of deflate streams in one message (RFC 7692 §7.2.3.4). Real clients use far fewer, and each one costs a reset of the
/// decompressor.
const STREAMS_MAX: usize = 1_024;

/// The capacity of the compression buffer that each thread keeps, in bytes.
const SCRATCH_KEPT: usize = 64 * 1024;

thread_local! {
    static CODEC: RefCell<Codec> = RefCell::default();
}

#[derive(Default)]
struct Codec {
    compressors: [Option<Compress>; Window::COUNT],
    inflater: Option<Decompress>,
    scratch: Vec<u8>,
    meters: Option<Meters>,
}

struct Meters {
    before: Counter,
    after: Counter,
}

/// Why a message could not be decompressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InflateError {
    /// The data is not a complete deflate stream.
    #[error("the compressed message is not a complete deflate stream")]
    Invalid,
    /// The message exceeds the limit. Decompression was stopped there.
    #[error("the compressed message has more than {max} bytes")]
    TooBig {
        /// The limit in bytes.
        max: usize,
    },
}

/// Compresses a message into a complete unmasked frame.
#[must_use]
pub fn compressed_frame(opcode: Opcode, message: &[u8], window: Window) -> Bytes {
    CODEC.with_borrow_mut(|codec| {
        let Codec { compressors, scratch, meters, .. } = codec;
        let compressor = compressors[window.index()].get_or_insert_with(|| {
            Compress::new_with_window_bits(Compression::new(LEVEL), false, window.compressor_bits())
        });
        compress(compressor, message, scratch);
        let meters = meters.get_or_insert_with(|| Meters {
            before: counter!(names::DEFLATE_BYTES, "stage" => "before"),
            after: counter!(names::DEFLATE_BYTES, "stage" => "after"),
        });
        meters.before.increment(message.len() as u64);
        meters.after.increment(scratch.len() as u64);
        let header = Header::new(opcode, scratch.len()).compressed();
        let mut frame = BytesMut::with_capacity(header.as_ref().len() + scratch.len());
        frame.extend_from_slice(header.as_ref());
        frame.extend_from_slice(scratch);
        scratch.clear();
        scratch.shrink_to(SCRATCH_KEPT);
        frame.freeze()
    })
}

/// Compresses as RFC 7692 §7.2.1 describes. An empty message becomes one byte, the first one of an empty block.
fn compress(compressor: &mut Compress, message: &[u8], out: &mut Vec<u8>) {
    compressor.reset();
    out.clear();
    let mut rest = message;
    loop {
        // One pass is enough for most messages.
        out.reserve(rest.len() + rest.len() / 8 + 64);
        let before = compressor.total_in();
        let status = compressor.compress_vec(rest, out, FlushCompress::Sync);
        status.expect("a compressor is in a valid state after its reset");
        let taken = usize::try_from(compressor.total_in() - before).unwrap_or(usize::MAX);
        rest = rest.get(taken..).unwrap_or_default();
        // If the output buffer is full, the compressor may have more output.
        if rest.is_empty() && out.len() < out.capacity() {
            break;
        }
    }
    debug_assert!(out.ends_with(&TAIL));
    out.truncate(out.len().saturating_sub(TAIL.len()));
}

/// Decompresses a message of at most `max` bytes. Memory is allocated only as output is produced.
///
/// # Errors
/// If the data is not a deflate stream, or the message is longer than `max`.
pub fn inflate(compressed: &[u8], max: usize) -> Result<Vec<u8>, InflateError> {
    CODEC.with_borrow_mut(|codec| {
        let inflater = codec.inflater.get_or_insert_with(|| Decompress::new(false));
        inflater.reset(false);
        let mut message = InflatingMessage { inflater, out: Vec::new(), max, streams: 0 };
        // Some clients end a message with a final block and without a tail. This violates the RFC, but the message is complete.
        if message.take(compressed)? || message.take(&TAIL_AND_END)? {
            let InflatingMessage { mut out, .. } = message;
            if out.capacity() / 2 > out.len() {
                out.shrink_to_fit();
            }
            Ok(out)
        } else {
            Err(InflateError::Invalid)
        }
    })
}

/// A message during its decompression.
struct InflatingMessage<'a> {
    inflater: &'a mut Decompress,
    out: Vec<u8>,
    max: usize,
    streams: usize,
}

impl InflatingMessage<'_> {
    /// Decompresses some bytes. Returns whether a stream has ended exactly at their end.
    fn take(&mut self, mut input: &[u8]) -> Result<bool, InflateError> {
        loop {
            self.make_room(input.len());
            let (taken, given) = (self.inflater.total_in(), self.out.len());
            let status = self.inflater.decompress_vec(input, &mut self.out, FlushDecompress::Sync);
            let status = status.map_err(|_| InflateError::Invalid)?;
            if self.out.len() > self.max {
                return Err(InflateError::TooBig { max: self.max });
            }
            let taken = usize::try_from(self.inflater.total_in() - taken).unwrap_or(usize::MAX);
            input = input.get(taken..).unwrap_or_default();
            if status == Status::StreamEnd {
                self.streams += 1;
                if self.streams > STREAMS_MAX {
                    return Err(InflateError::Invalid);
                }
                self.inflater.reset(false);
                if input.is_empty() {
                    return Ok(true);
                }
            } else if self.out.len() < self.out.capacity() {
                // The output buffer is not full, so the decompressor needs more input or cannot continue.
                return if input.is_empty() { Ok(false) } else { Err(InflateError::Invalid) };
            } else if taken == 0 && self.out.len() == given {
                return Err(InflateError::Invalid);
            }
        }
    }

    /// Makes room for at least one more byte. The output may exceed `max` by one byte, which shows that the message is too long.
    fn make_room(&mut self, input: usize) {
        if self.out.len() == self.out.capacity() {
            let wanted = self.out.len().max(input.saturating_mul(3)).max(256);
            self.out.reserve_exact(wanted.min(self.max.saturating_add(1).saturating_sub(self.out.len())).max(1));
        }
    }
}
