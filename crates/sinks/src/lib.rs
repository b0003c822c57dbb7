//! The tick log, and what reads it: sinks and Parquet files.

#[cfg(feature = "parquet")]
pub mod export;
pub mod log;
pub mod playback;
pub mod sink;
