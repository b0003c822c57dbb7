//! Bars: open, high, low and close of the mid price or of trades, in seven intervals from a second to a day.
//!
//! Bars are an [`UpdateTap`](crate::UpdateTap) of the market, and their failures do not affect quotes. [`Bars`] puts updates into bounded
//! queues and answers queries. Separate threads build the bars; [`BarsWorkers`] stops them when it is dropped. If a queue is full or a
//! thread panics, this is counted, and the affected bars are marked with a [`gap`](Bar::gap). After a panic the thread continues after a
//! pause.
//!
//! Bars use **event time**:
//!
//! - A quote belongs to the interval of its `ts`, no matter when it arrives. A quote without `ts` belongs to the interval in which it was
//!   accepted.
//! - A bar is open until a quote of a later interval arrives.
//! - A late quote can still change the bar before the open one, which raises its [`revision`](Bar::revision). Later quotes are ignored and
//!   counted.
//! - If several quotes have the same time, the first to arrive is the open and the last is the close.
//! - Intervals without quotes have no bar. A quote without both bid and ask counts with the single price that the
//!   market finds for it, and is ignored if there is none.
//!
//! When a symbol moves to another node, its bars follow. Both parts are merged as if one node had seen all quotes. Until the earlier part
//! arrives, the first bars are marked with a gap. If the earlier node is gone, they keep this mark.
//!
//! `Bars<TradeBar>` is a second tap with the same code, which builds bars from trades. These have volumes, and differ in one rule: a late trade, a
//! correction or a cancellation changes any bar that is still in memory.

pub(crate) mod acquiring;
mod activity;
pub(crate) mod age;
mod archive;
mod binary;
mod builder;
mod closing;
mod compact;
mod compact_totals;
mod day_range;
pub(crate) mod imported;
pub mod metrics;
mod overflow;
mod packed;
pub(crate) mod prices;
mod query;
mod queue;
mod receipt;
mod resting;
pub(crate) mod row_union;
mod row_wire;
mod saved;
mod series;
mod series_bar;
pub(crate) mod sessions;
pub(crate) mod shortage;
mod symbol;
mod table;
#[cfg(test)]
mod tests;
mod timed;
mod trade_input;
mod unite;
mod volume_wire;
pub(crate) mod wire;
pub(crate) mod worker;

/// The tap name under which bars are sent to the next owner of a symbol.
pub(crate) const STATE_NAME: &str = "bars";

pub use age::BarAges;
pub use archive::{expired_row_keys, row_bars, row_keys, row_start};
pub use binary::BarRecords;
pub use compact::CompactBars;
pub use day_range::DayRange;
pub use prices::BarPrices;
pub use query::{BarsAnswer, BarsQuery, SeriesAnswer};
pub(crate) use queue::SinglePrice;
pub(crate) use receipt::Receipt;
pub use saved::{RestoredBars, SavedBars, UnsavedBars, is_bar_row, is_trade_bar_row, key_prefixes, traded_until};
pub use series_bar::{AnyBar, BarPrice, BarPriceError, SeriesBar};
pub(crate) use symbol::Revised;
pub use tickwire_quotes::{AcceptedPeriod, Amount, Bar, Interval, IntervalError, TradeBar, TradeTotals};
pub use wire::{decode_answer, decode_series_answer, encode_answer, encode_series_answer};
pub use worker::{Bars, BarsConfig, BarsWorkers};
