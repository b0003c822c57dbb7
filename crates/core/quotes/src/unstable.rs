//! Items that only the crates of Tickwire use. They may change in any release.

pub use crate::decimal::{join_decimal, split_decimal};
pub use crate::table::bars::{
    BarBody, BarCalendar, BarColumns, BarFile, BarOptions, BarRow, BarTable, BarTableError, BarTimes, NoCalendar,
    TableBar, is_generic_name, read_bar_body,
};
pub use crate::{
    batch::insert_notices,
    book::{
        Book, DeltaPlace,
        budget::{BookBudget, BooksConfig, Reservation},
        record::{BookFields, BookKind, BookRecord, invalid_book},
        side::{BookSide, Level},
        view::{PriceStep, ViewShape},
    },
    decode::{
        csv::{decode_body, decode_file},
        notes::BodyNotes,
        refused::refusal_notice,
    },
    halt::TradingStatus,
    mapping::{
        fields::{FieldError, Fields, check_paths},
        filter::{Filter, match_pattern},
        message::{JsonMessage, json_elements, json_text},
    },
    quote::{
        RecordKind, RecordOrigin, book_of, book_quote,
        computed::{ComputedKind, ComputedTerms, InputAge},
        identified_notice, is_only_status,
        label_wire::{INPUTS_PREFIX, REFUSED_PREFIX, copy_publisher, partition_publisher, rename_reserved_publishers},
        mark_gap, notice_of, notice_quote, recency_of, set_recency, status_of, status_quote, with_status,
    },
    recency::{DELAY_MIN, Notice, Recency, add_delay, delayed_by},
    table::{
        reader::{FileFacts, FileOptions, TableReader},
        records::Records,
        status::{status_of_row, write_status_row},
        verdicts::{Verdict, Verdicts},
    },
    text::json::{JsonScanner, Quoting, ScanStep},
};
