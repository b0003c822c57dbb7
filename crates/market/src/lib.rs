//! The market: it accepts quotes and publishes stamped updates and bars.
//!
//! Start with [`Quote`], the input of a publisher, and [`Market`], which accepts quotes, stamps and publishes them, and answers joins.
//!
//! This crate does not depend on sockets of clients, HTTP or configuration files.

mod aggregator;
pub mod bars;
mod batch;
pub mod calendar;
mod clock;
mod config;
mod decimal;
pub mod decode;
mod dedupe;
pub mod feed;
#[cfg(test)]
mod fixtures;
mod market;
pub mod metrics;
mod older_nodes;
mod ownership;
mod panic_message;
mod publication;
mod quote;
mod rejection;
mod shard;
mod snapshot;
pub mod statistics;
mod symbol;
pub mod table;
mod tap;
#[cfg(feature = "testing")]
pub mod testing;
pub mod text;
mod timestamp;
mod update_ring;
mod value;
mod wire;

pub use batch::{Answer, Batch, IngestReport, Rejected};
pub use clock::{Clock, Moment};
pub use config::{MarketConfig, OutOfOrder, Symbols};
pub use decimal::{Decimal, DecimalError, parse_whole};
pub use market::{
    JoinRefusal, JoinRequest, LatestError, Market, MarketSeams, SavedSymbol, UnsavedValues, saved_at, saved_to_json,
};
pub use older_nodes::OlderNodeError;
pub use ownership::AttractionConfig;
pub use quote::{LastTrade, PublisherMark, Quote, QuoteFields, Sides, Source};
pub use rejection::{Field, Rejection};
pub use snapshot::{JoinSnapshot, Latest, Resume, Since, SinceError, State, Status};
pub use symbol::{Symbol, SymbolError, TICKER_PREFIX};
pub use tap::{TapUpdate, UpdateTap};
pub use timestamp::{TimeUnit, parse_ts, unix_us_of};
