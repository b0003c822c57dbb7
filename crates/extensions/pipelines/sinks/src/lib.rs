//! The tick log and the session log of a node, and what reads them.
//!
//! - [`log`] keeps every quote and trade that the node has accepted on its disk.
//! - [`session_log`] does the same for the start and the end of each user's session.
//! - [`sink`] sends the rows of both logs, and latest values and bars, to databases and message brokers.
//! - `export` converts a tick log to Parquet files, and [`playback`] replays it.

mod atomic_file;
#[cfg(feature = "parquet")]
pub mod export;
pub mod log;
pub mod playback;
pub mod session_log;
pub mod sink;

// The price of this symbol is a time, which many tables cannot store, so sinks and exports leave it out.
use tickwire_market::CHECK_SYMBOL;
