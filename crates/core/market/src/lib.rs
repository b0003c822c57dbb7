//! The market: it accepts quotes and publishes stamped updates.
//!
//! Start with [`Quote`], the input of a publisher, and [`Market`], which accepts quotes, stamps and publishes them, and answers joins.
//!
//! Quotes and their formats come from `tickwire-quotes`, and are re-exported here.
//!
//! This crate does not depend on sockets of clients, HTTP or configuration files.

mod acquired;
mod aggregator;
mod batch;
mod books;
mod caveats;
mod config;
mod dedupe;
mod delays;
#[cfg(test)]
mod fixtures;
mod halt;
mod instruments;
mod market;
pub mod metrics;
mod ownership;
mod partitions;
mod publication;
mod recency;
mod shard;
mod snapshot;
pub mod statistics;
mod summary;
#[cfg(feature = "testing")]
pub mod testing;
mod tick;
mod trades;
mod update_ring;
mod value;
mod wire;

pub use acquired::{AcquiredSymbols, ReadAt};
pub use aggregator::{
    SymbolSummary,
    recovery::{RecoveryMutation, STORE_NOT_OPEN},
};
pub use batch::{Answer, IngestReport, NOT_COMMITTED};
pub use books::{
    BookMutation,
    follower::BookFollower,
    reading::{BookAnswer, BookQuery, BookReading, StaleReason},
};
pub use config::{MarketConfig, Symbols};
pub use delays::{
    CopyMutation, Delays,
    closed_bars::{ClosedBars, OpenBar, Progress, SeriesProgress},
    names_copies,
    notes::{NoteReader, Noted},
};
pub use halt::{Halt, HaltMutation, add_halt, status_json, wire::halt_from_wire};
pub use instruments::{
    Contract, Expiry, ExpiryError, Instrument, InstrumentColumns, Instruments, InstrumentsError, InstrumentsFile,
    Right, SplitRatio, Splits,
};
pub use market::{
    JoinRefusal, JoinRequest, JoinedTrades, LatestError, Market, MarketSeams, Receivers, SavedSymbol, TradeJoin,
    TradeReader, UnsavedValues, Upstream,
    listing::{CHECK_SYMBOL, is_discoverable},
    saved_at, saved_to_json,
    snapshot_window::StormMutation,
    summaries::ChangeInterest,
    trade_log::{LoggedTrades, UnloggedTrades},
};
pub use ownership::{AttractionConfig, HomeMutation, OwnerMutation, TakeoverMutation};
pub use partitions::{PartitionMutation, is_overtaken};
pub use recency::RecencyMutation;
pub use snapshot::{JoinSnapshot, Latest, Resume, Since, SinceError, State, Status};
pub use statistics::{
    day::{TradingDay, TradingDays},
    session::{SessionState, end_of_bar},
};
pub use summary::{DayRules, SummaryMutation};
pub use tick::{Tick, TickKind, TickRecorder, TradeTick};
pub use tickwire_quotes::{
    Auction, BarBody, BarCalendar, BarRow, BarTimes, Batch, BodyNotes, Book, BookBudget, BookFields, BookKind,
    BookRecord, BooksConfig, COPY_PREFIX, CUSTOM_CODE_PREFIX, ComputedKind, ComputedTerms, DELAY_MIN, DayFigure,
    Decimal, DecimalError, Field, FieldNames, FileOptions, InputAge, LastTrade, Level, NamedFields, Notice, OutOfOrder,
    PriceRange, PriceStep, PublisherMark, Quote, QuoteFields, Recency, RecordOrigin, Rejected, Rejection, Sides,
    SignedSymbols, Source, Symbol, SymbolError, TICKER_PREFIX, TableBar, TapTrade, TapTrades, TapUpdate, TimeUnit,
    TradeAction, TradeChange, TradeEffect, TradeSide, TradeTerms, TradingStatus, UpdateTap, ViewShape, add_delay,
    copy_publisher, decode, decode_body, decode_file, decode_signed_publish, describe_file, parse_ts, parse_whole,
    partition_publisher, read_bar_body, rename_reserved_publishers, table, text, unix_us_of, write_integer,
};
pub use tickwire_timing::{Clock, Moment};
pub use trades::{
    TRADES_EVENT, TRADES_PER_MESSAGE, TRADES_PREFIX, TradePage, TradesConfig,
    prices::{trade_batch_prices, trade_batch_topic},
    range::{TradeRange, TradeRangeQuery},
    symbol_of_internal_topic,
};
