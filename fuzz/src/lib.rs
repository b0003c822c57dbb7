//! Helpers of the fuzz targets: splitting input, measuring the memory of a decoder, and an independent JSON parser.

pub mod books;
mod json;
pub mod quotes;

use std::hash::Hasher as _;

use fnv::FnvHasher;
use peak_alloc::PeakAlloc;
use tickwire_channels::websocket::{Decoder, Incoming, Limits, ProtocolError};

pub use json::{Json, nests_deeper_than};

#[global_allocator]
static ALLOCATOR: PeakAlloc = PeakAlloc;

/// Runs `work` and returns the highest number of additional bytes that were allocated at any time.
pub fn peak_of<T>(work: impl FnOnce() -> T) -> (T, usize) {
    ALLOCATOR.reset_peak_usage();
    let before = ALLOCATOR.current_usage();
    let done = work();
    (done, ALLOCATOR.peak_usage().saturating_sub(before))
}

/// Splits input into pieces of 1 to 16 bytes. The positions depend only on the input, so findings can be reproduced, and seeds are plain protocol
/// data.
pub fn pieces(data: &[u8]) -> Vec<&[u8]> {
    // FNV-1a, because any hash with a good distribution works.
    let mut hasher = FnvHasher::default();
    hasher.write(data);
    let mut state = hasher.finish();
    let (mut pieces, mut rest) = (Vec::new(), data);
    while !rest.is_empty() {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let (piece, tail) = rest.split_at(rest.len().min(1 + (state >> 60) as usize));
        pieces.push(piece);
        rest = tail;
    }
    pieces
}

/// The decoded messages of a client, and the error that ended decoding.
pub type Outcome = (Vec<Incoming>, Option<ProtocolError>);

/// Decodes frames that arrive in several pieces.
pub fn decode<'a>(mut decoder: Decoder, limits: &Limits, pieces: impl IntoIterator<Item = &'a [u8]>) -> Outcome {
    let mut messages = Vec::new();
    for mut piece in pieces {
        loop {
            match decoder.decode(&mut piece, limits) {
                Ok(Some(incoming)) => messages.push(incoming),
                Ok(None) => break,
                Err(error) => return (messages, Some(error)),
            }
        }
        assert!(piece.is_empty(), "the decoder must consume all bytes");
    }
    (messages, None)
}

/// Whether `data` contains `part`.
pub fn contains(data: &[u8], part: &[u8]) -> bool {
    part.is_empty() || data.windows(part.len()).any(|window| window == part)
}
