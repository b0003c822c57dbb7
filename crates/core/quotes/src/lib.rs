//! Quotes and the formats that hold them. This crate works without a node.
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
mod out_of_order;
mod quote;
mod recency;
mod rejection;
mod signed;
mod spreadsheet;
mod symbol;
pub mod table;
mod tap;
pub mod text;
mod timestamp;
mod trade;
mod trade_bar;

pub use amount::Amount;
pub use bar::{Bar, Interval, IntervalError};
pub use batch::{Batch, BatchParts, Indexed, Rejected, insert_notices};
pub use book::{
    Book, DeltaPlace,
    budget::{BookBudget, BooksConfig, Reservation},
    record::{BookFields, BookKind, BookRecord, invalid_book},
    side::{BookSide, Level},
    view::{PriceStep, ViewShape},
};
pub use decimal::{
    Decimal, DecimalError, POWERS_OF_TEN, parse_whole,
    wire::{decimal_from_wire, decimal_to_wire},
    write_integer,
};
pub use decode::{
    csv::{decode_body, decode_file},
    json::quote_numbers,
    notes::BodyNotes,
    protobuf::decode_signed_publish,
    refused::refusal_notice,
};
pub use file_name::{FileName, Likeness, Venue, describe_file, symbol_of_source};
pub use halt::TradingStatus;
pub use mapping::{
    fields::{FieldError, Fields, check_paths},
    filter::{Filter, match_pattern},
    message::{JsonMessage, json_elements, json_text},
};
pub use named::{DayFigure, FieldNames, NamedFields};
pub use out_of_order::OutOfOrder;
pub use quote::{
    LastTrade, PublisherMark, Quote, QuoteFields, RecordKind, RecordOrigin, Sides, Source,
    computed::{ComputedKind, ComputedTerms, InputAge},
    identify,
    label_wire::{
        CUSTOM_CODE_PREFIX, INPUTS_PREFIX, REFUSED_PREFIX, copy_publisher, partition_publisher,
        rename_reserved_publishers,
    },
};
pub use recency::{DELAY_MIN, Notice, Recency, UsualOffset, add_delay};
pub use rejection::{Field, Rejection, excerpt};
pub use signed::{PriceRange, SignedSymbols};
pub use spreadsheet::text_cell;
pub use symbol::{COPY_PREFIX, Symbol, SymbolError, TICKER_PREFIX};
pub use table::{
    bars::{
        BarBody, BarCalendar, BarColumns, BarFile, BarOptions, BarRow, BarTable, BarTableError, BarTimes, NoCalendar,
        TableBar, read_bar_body,
    },
    reader::{FileFacts, FileOptions, TableReader},
    records::Records,
    refused::RefusedRows,
    row_ids::without_copy_marks,
    verdicts::{Verdict, Verdicts},
};
pub use tap::{TapTrade, TapTrades, TapUpdate, TradeChange, UpdateTap};
pub use text::json::{JsonScanner, Quoting, ScanStep};
pub use timestamp::{TimeUnit, days_from_civil, parse_ts, quote_ts, unix_us_of};
pub use trade::{Auction, TradeAction, TradeEffect, TradeSide, TradeTerms};
pub use trade_bar::{AcceptedPeriod, TradeBar, TradeTotals};
