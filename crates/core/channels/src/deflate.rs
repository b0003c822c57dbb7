//! Message compression with permessage-deflate (RFC 7692).
//!
//! [`negotiate`] selects one of a client's offers. Messages are compressed independently of each other in both directions. So a broadcast is
//! compressed once for all sockets with the same [`Window`], and sockets need no compressor or window of their own. Each thread has its own
//! compressors and decompressor (`codec`).

mod codec;
mod negotiate;

#[cfg(test)]
mod tests;

pub use self::{
    codec::{InflateError, compressed_frame, inflate},
    negotiate::{Deflate, negotiate},
};

/// The compression window for messages to a client.
///
/// A client may request any power of two between 256 bytes and 32 KiB. All clients can read messages for the smallest window. So there are only
/// two forms of each broadcast instead of eight: clients that request less than the full window receive the smallest one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Window {
    /// 32 KiB, the default. Browsers use it.
    Full,
    /// 256 bytes.
    Small,
}

impl Window {
    /// The number of windows.
    pub const COUNT: usize = 2;

    /// All windows, in the order of [`index`](Self::index).
    pub(crate) const ALL: [Self; Self::COUNT] = [Self::Full, Self::Small];

    /// A number below [`COUNT`](Self::COUNT), for tables with an entry per window.
    #[must_use]
    pub const fn index(self) -> usize {
        match self {
            Self::Full => 0,
            Self::Small => 1,
        }
    }

    /// The window of the compressor, as the logarithm of its size. The compressor refers back by at most its window minus 262 bytes (its longest
    /// match and its look-ahead). Its smallest window of 512 bytes therefore gives 250 bytes, which fits into the client's 256. The compressor
    /// does not support a window of 256 bytes.
    const fn compressor_bits(self) -> u8 {
        match self {
            Self::Full => 15,
            Self::Small => 9,
        }
    }
}
