//! Quotes and the formats that hold them. This crate is for users: `tickwire-market` re-exports it, except for [`internal`].
//!
//! Start with [`Quote`], the input of a publisher, which has a [`Symbol`] and prices that are [`Decimal`]s. [`decode`] reads the bodies of
//! requests, [`text`] turns files and pipes into lines, and [`table`] reads the layouts of tables.
//!
//! This crate has no runtime and no sockets, and knows nothing about owners or stamps.

mod amount;
mod bar;
mod batch;
mod book;
mod decimal;
pub mod decode;
mod file_name;
mod halt;
mod mapping;
mod named;
mod quote;
mod recency;
mod rejection;
mod signed;
mod spreadsheet;
mod symbol;
pub mod table;
pub mod text;
mod timestamp;
mod trade;
mod trade_bar;
mod unstable;
pub use amount::Amount;
pub use bar::{Bar, Interval, IntervalError};
pub use batch::{Batch, Rejected};
pub use decimal::{Decimal, DecimalError, parse_whole};
pub use quote::{LastTrade, PublisherMark, Quote, QuoteFields, Sides, Source};
pub use rejection::{Field, Rejection};
pub use symbol::{Symbol, SymbolError, TICKER_PREFIX};
pub use timestamp::{TimeUnit, parse_ts, unix_us_of};
pub use trade::{Auction, TradeAction, TradeEffect, TradeSide, TradeTerms};
pub use trade_bar::{AcceptedPeriod, TradeBar, TradeTotals};

pub use self::unstable::*;

/// Parts that `tickwire-market`, `tickwire-feeds` and `tickwire-sources` share with this crate. Other programs have no use for them.
pub mod internal {
    pub use crate::{
        batch::{BatchParts, Indexed},
        decimal::{POWERS_OF_TEN, write_integer},
        decode::json::quote_numbers,
        quote::identify,
        rejection::excerpt,
        table::row_ids::without_copy_marks,
        timestamp::{days_from_civil, quote_ts},
    };
}
