//! The tick log, and what reads it: sinks and Parquet files.

pub mod log;
