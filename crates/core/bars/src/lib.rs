//! Bars: open, high, low and close of the mid price or of trades, in seven intervals from a second to a day.
//!
//! Bars are an [`UpdateTap`](tickwire_quotes::UpdateTap) of the market, and their failures do not affect quotes. [`Bars`] puts updates into bounded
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
//! `Bars<TradeBar>` is a second tap with the same series, which builds bars from trades. These have volumes, and a late trade, a correction or a
//! cancellation changes any of them. They are never merged from two parts: each owner continues them from a head, and replays the ledger.

mod acquiring;
mod activity;
mod age;
mod archive;
mod binary;
mod builder;
mod closing;
mod compact;
mod compact_totals;
mod day_range;
mod due;
mod fold;
mod fold_wire;
mod history_share;
mod imported;
mod ledger_facts;
pub mod metrics;
mod mutation;
mod overflow;
mod packed;
pub mod packed_rows;
mod position;
mod prices;
mod query;
mod queue;
mod receipt;
mod resting;
mod row_union;
mod row_wire;
mod saved;
mod series;
mod series_bar;
pub mod sessions;
mod shortage;
mod start;
mod symbol;
mod table;
#[cfg(test)]
mod tests;
mod timed;
mod trade_input;
mod unite;
mod varint;
mod volume_wire;
mod wire;
mod worker;

/// The tap name under which bars are sent to the next owner of a symbol.
pub const STATE_NAME: &str = "bars";

pub use acquiring::{HistoryMutation, RowOrigin, StoresRead, saved_second};
pub use activity::figures::Activity;
pub use age::{BarAges, without_expired};
pub use archive::{expired_row_keys, row_bars, row_keys, row_start};
pub use binary::BarRecords;
pub use compact::CompactBars;
pub use day_range::DayRange;
pub use due::DueSymbols;
pub use fold::{BarPlace, LostTime};
pub use fold_wire::{position_from_wire, position_to_wire};
pub use history_share::HistoryShare;
pub use imported::{
    BarImport, Grid, ImportCounts, ImportLevel, ImportMutation, ImportedRow, ImportedSeries, RecentImports, merged,
};
pub use ledger_facts::{ChangedAuction, LedgerFacts, MarkedTrade};
pub use mutation::TradeMutation;
pub use position::{Head, Position};
pub use prices::{BarPrices, BuiltSeries};
pub use query::{BarsAnswer, BarsQuery, SeriesAnswer};
pub use queue::SinglePrice;
pub use receipt::Receipt;
pub use row_union::ArchivedRow;
pub use saved::{RestoredBars, SavedBars, UnsavedBars, is_bar_row, is_trade_bar_row, key_prefixes, traded_until};
pub use series_bar::{AnyBar, BarPrice, BarPriceError, SeriesBar};
pub use shortage::{BarsMemory, Shortage, is_overflow_full};
pub use start::{BarNote, Base, Candidates, Choice, Interruption, Start, StoreProgress, TakenFork};
pub use symbol::Revised;
pub use tickwire_quotes::{AcceptedPeriod, Amount, Bar, Interval, IntervalError, TradeBar, TradeTotals};
pub use trade_input::{RebuiltBar, TradeWork};
pub use wire::{decode_answer, decode_series_answer, encode_answer, encode_series_answer};
pub use worker::{BarSeries, Bars, BarsConfig, BarsWorkers, probes::DailyBar};
#[cfg(feature = "testing")]
pub use {wire::read_twice, worker::stepped::stepped_bars};
