//! The market: it accepts quotes and publishes stamped updates and bars.
//!
//! Start with [`Quote`], the input of a publisher, and [`Market`], which accepts quotes, stamps and publishes them, and answers joins.
//!
//! Quotes and their formats come from `tickwire-quotes`, and are re-exported here.
//!
//! This crate does not depend on sockets of clients, HTTP or configuration files.

mod acquired;
mod aggregator;
pub mod bars;
mod batch;
mod books;
pub mod calendar;
mod caveats;
mod clock;
mod config;
mod dedupe;
mod delays;
#[cfg(test)]
mod fixtures;
mod halt;
mod history_share;
mod instruments;
mod market;
pub mod metrics;
mod older_nodes;
mod ownership;
mod packed_rows;
mod panic_message;
mod partitions;
mod publication;
mod recency;
mod shard;
mod snapshot;
pub mod statistics;
mod summary;
mod tap;
#[cfg(feature = "testing")]
pub mod testing;
mod tick;
mod trades;
mod unstable;
pub use self::unstable::*;
mod update_ring;
mod value;
mod varint;
mod wire;

pub use batch::{Answer, IngestReport};
pub use clock::{Clock, Moment};
pub use config::{MarketConfig, OutOfOrder, Symbols};
pub use market::{
    JoinRefusal, JoinRequest, JoinedTrades, LatestError, Market, MarketSeams, Receivers, SavedSymbol, TradeJoin,
    TradeReader, UnsavedValues, Upstream, saved_at, saved_to_json,
};
pub use older_nodes::OlderNodeError;
pub use ownership::{AttractionConfig, TakeoverMutation};
pub use partitions::{PartitionMutation, is_overtaken};
pub use snapshot::{JoinSnapshot, Latest, Resume, Since, SinceError, State, Status};
pub use tap::{TapTrade, TapTrades, TapUpdate, TradeChange, UpdateTap};
pub use tick::{Tick, TickKind, TickRecorder, TradeTick};
pub use tickwire_quotes::{
    Batch, Decimal, DecimalError, Field, LastTrade, PublisherMark, Quote, QuoteFields, Rejected, Rejection, Sides,
    Source, Symbol, SymbolError, TICKER_PREFIX, TimeUnit, TradeAction, TradeEffect, TradeSide, TradeTerms, decode,
    parse_ts, parse_whole, partition_publisher, table, text, unix_us_of,
};
pub use trades::{
    TRADES_EVENT, TRADES_PER_MESSAGE, TRADES_PREFIX, TradeMutation, TradePage, TradesConfig, symbol_of_internal_topic,
};
