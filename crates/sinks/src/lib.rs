//! The tick log, and its readers: sinks and Parquet files.

mod atomic_file;
#[cfg(feature = "parquet")]
pub mod export;
pub mod log;
pub mod playback;
pub mod sink;
#[doc(hidden)]
pub mod unstable;

/// The symbol that `tickwire check` publishes. Its price is a time, which many tables cannot store, so sinks and exports leave it out.
const CHECK_SYMBOL: &str = "TICKWIRE.CHECK";
