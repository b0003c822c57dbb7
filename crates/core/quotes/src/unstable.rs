//! Items that only the crates of Tickwire use. They may change in any release.

pub use crate::table::bars::{
    BarBody, BarCalendar, BarColumns, BarFile, BarOptions, BarRow, BarTable, BarTableError, BarTimes, NoCalendar,
    TableBar, read_bar_body,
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
        protobuf::decode_signed_publish,
        refused::refusal_notice,
    },
    file_name::{FileName, Likeness, Venue, describe_file, symbol_of_source},
    halt::TradingStatus,
    mapping::{
        fields::{FieldError, Fields, check_paths},
        filter::{Filter, match_pattern},
        message::{JsonMessage, json_elements, json_text},
    },
    named::{DayFigure, FieldNames, NamedFields},
    quote::{
        RecordKind, RecordOrigin,
        computed::{ComputedKind, ComputedTerms, InputAge},
        label_wire::{
            CUSTOM_CODE_PREFIX, INPUTS_PREFIX, REFUSED_PREFIX, copy_publisher, partition_publisher,
            rename_reserved_publishers,
        },
    },
    recency::{DELAY_MIN, Notice, Recency, UsualOffset, add_delay},
    signed::{PriceRange, SignedSymbols},
    spreadsheet::text_cell,
    table::{
        reader::{FileFacts, FileOptions, TableReader},
        records::Records,
        refused::RefusedRows,
        verdicts::{Verdict, Verdicts},
    },
    text::json::{JsonScanner, Quoting, ScanStep},
};
