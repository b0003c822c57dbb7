//! The tick log, and its readers: sinks and Parquet files.

mod atomic_file;
mod delay;
#[cfg(feature = "parquet")]
pub mod export;
pub mod log;
pub mod playback;
mod session_log;
pub mod sink;
mod unstable;
// The price of this symbol is a time, which many tables cannot store, so sinks and exports leave it out.
use tickwire_market::CHECK_SYMBOL;

pub use self::unstable::*;
