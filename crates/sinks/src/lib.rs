//! The tick log, and its readers: sinks and Parquet files.

#[cfg(feature = "parquet")]
pub mod export;
pub mod log;
pub mod playback;
pub mod sink;
