//! The reasons for rejected quotes.

use crate::{DecimalError, Symbol, SymbolError, signed::HOW_TO_ALLOW};

/// The numeric fields of a quote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Field {
    /// The best bid.
    Bid,
    /// The best ask.
    Ask,
    /// The size at the bid.
    BidSize,
    /// The size at the ask.
    AskSize,
    /// The price of the last trade.
    Last,
    /// The size of the last trade.
    LastSize,
}

impl Field {
    /// All fields in the order in which they are written.
    pub const ALL: [Self; 6] = [Self::Bid, Self::Ask, Self::BidSize, Self::AskSize, Self::Last, Self::LastSize];

    pub(crate) const PRICES: [Self; 3] = [Self::Bid, Self::Ask, Self::Last];

    /// Its name in every text format.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Bid => "bid",
            Self::Ask => "ask",
            Self::BidSize => "bid_size",
            Self::AskSize => "ask_size",
            Self::Last => "last",
            Self::LastSize => "last_size",
        }
    }

    /// Whether the field is a price, which must be positive unless its symbol is in `market.signed`. A size may be zero.
    #[must_use]
    pub const fn is_price(self) -> bool {
        matches!(self, Self::Bid | Self::Ask | Self::Last)
    }
}

impl std::fmt::Display for Field {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// The reason why a quote was rejected. The other quotes of its batch are not affected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The record does not have the expected format, for example a broken line or a value that is not an object.
    #[error("{0}")]
    Malformed(String),
    /// The symbol is missing or invalid.
    #[error("symbol: {0}")]
    InvalidSymbol(#[from] SymbolError),
    /// A price or a size is not a decimal that can be stored exactly.
    #[error("{field} {problem}, seen {seen:?}{}", advice(*field, *problem))]
    InvalidNumber {
        /// The field.
        field: Field,
        /// The problem.
        problem: DecimalError,
        /// The start of the text.
        seen: String,
    },
    /// A price is zero, but its size is not.
    #[error("{field} must be above zero; to write that there are no orders, set its size to 0 too; {HOW_TO_ALLOW}")]
    ZeroPrice {
        /// The field.
        field: Field,
    },
    /// The time is invalid.
    #[error("ts {seen} {problem}")]
    InvalidTs {
        /// The problem.
        problem: &'static str,
        /// The start of the text.
        seen: String,
    },
    /// `id`, `publisher` or `pseq` is invalid.
    #[error("{0}")]
    InvalidMark(&'static str),
    /// The quote lacks a field that another field needs.
    #[error("{0}")]
    MissingField(&'static str),
    /// The publisher's time is older than the current value's.
    #[error(
        "ts {seen} is older than {current}, the time of the current value, so clients would see an old price; market.out_of_order = \"accept\" permits it"
    )]
    OutOfOrder {
        /// The quote's time in microseconds.
        seen: i64,
        /// The time of the current value in microseconds: the earlier of its `ts` and its acceptance, or a minute before its acceptance without `ts`.
        current: i64,
    },
    /// The symbol is not in the configured list.
    #[error("unknown symbol {0}; only symbols in market.listed are accepted")]
    UnknownSymbol(Symbol),
    /// The node has reached its limit of symbols.
    #[error("the node has reached its limit of {limit} symbols; raise market.symbols_max")]
    TooManySymbols {
        /// The limit.
        limit: usize,
    },
    /// The node is at capacity.
    #[error("the node is at capacity")]
    Busy,
    /// The owner of the symbol did not answer. It may or may not have accepted the quote.
    #[error("the owner of the symbol did not answer in time")]
    OwnerUnreachable,
    /// The node that got the quote does not own the symbol.
    #[error("this node does not own the symbol")]
    NotOwner,
    /// The shard crashed on this quote.
    #[error("internal error")]
    Internal,
    /// The reason that the owner gave, which may have another version, or a reason that only applies to trades or books.
    #[error("{message}")]
    Remote {
        /// The stable code.
        code: String,
        /// The message.
        message: String,
        /// Whether the same quote may be accepted later.
        retryable: bool,
    },
}

impl Rejection {
    /// The stable code in `docs/codes.md`.
    #[must_use]
    pub fn code(&self) -> &str {
        if let Self::Remote { code, .. } = self { code } else { self.label() }
    }

    /// The code as a metric label. Unknown codes of other nodes become `remote`, so the set of labels is fixed.
    #[must_use]
    pub const fn label(&self) -> &'static str {
        match self {
            Self::Malformed(_) => "malformed",
            Self::InvalidSymbol(_) => "invalid_symbol",
            Self::InvalidNumber { field, .. } | Self::ZeroPrice { field } if field.is_price() => "invalid_price",
            Self::InvalidNumber { .. } | Self::ZeroPrice { .. } => "invalid_size",
            Self::InvalidTs { .. } => "invalid_ts",
            Self::InvalidMark(_) => "invalid_mark",
            Self::MissingField(_) => "missing_field",
            Self::OutOfOrder { .. } => "out_of_order",
            Self::UnknownSymbol(_) => "unknown_symbol",
            Self::TooManySymbols { .. } => "too_many_symbols",
            Self::Busy => "busy",
            Self::OwnerUnreachable => "owner_unreachable",
            Self::NotOwner => "not_owner",
            Self::Internal => "internal",
            Self::Remote { code, .. } => match code.as_bytes() {
                b"invalid_price" => "invalid_price",
                b"invalid_trade" => "invalid_trade",
                b"invalid_field" => "invalid_field",
                b"too_late" => "too_late",
                b"memory_full" => "memory_full",
                b"not_at_edge" => "not_at_edge",
                b"store_not_loaded" => "store_not_loaded",
                b"store_not_open" => "store_not_open",
                b"not_committed" => "not_committed",
                b"unknown_trade" => "unknown_trade",
                b"invalid_book" => "invalid_book",
                b"book_gap" => "book_gap",
                b"book_taken" => "book_taken",
                b"books_full" => "books_full",
                _ => "remote",
            },
        }
    }

    /// Whether the same quote may be accepted if it is sent again later.
    #[must_use]
    pub const fn retryable(&self) -> bool {
        match self {
            Self::Busy | Self::OwnerUnreachable | Self::NotOwner => true,
            Self::Remote { retryable, .. } => *retryable,
            _ => false,
        }
    }

    /// The rejection of an invalid number.
    #[must_use]
    pub fn number(field: Field, problem: DecimalError, seen: &[u8]) -> Self {
        Self::InvalidNumber { field, problem, seen: excerpt(seen) }
    }

    /// The rejection of an invalid time.
    #[must_use]
    pub fn ts(problem: &'static str, seen: &[u8]) -> Self {
        Self::InvalidTs { problem, seen: excerpt(seen) }
    }

    /// The rejection of a record that does not have the expected format.
    #[must_use]
    pub fn malformed(problem: impl Into<String>) -> Self {
        Self::Malformed(problem.into())
    }

    /// The rejection of a trade with an invalid `trade`, `side`, `effect` or `action`.
    #[must_use]
    pub fn invalid_trade(problem: impl Into<String>) -> Self {
        Self::of_trade("invalid_trade", problem.into())
    }

    /// The rejection of a trade that may be the repetition of a forgotten one.
    #[must_use]
    pub fn too_late(ts: i64) -> Self {
        let message = format!(
            "the trade at ts {ts} is too old to be checked for duplicates: the deduplication window holds only the newest trades (trades.remembered_min), \
             and none from before a crash"
        );
        Self::of_trade("too_late", message)
    }

    /// The rejection of a trade that may be among the saved ones, which are not loaded yet.
    #[must_use]
    pub fn store_not_loaded() -> Self {
        let message =
            "the trade may be from before the start of the node, and cannot be checked until the store is loaded";
        Self::Remote { code: "store_not_loaded".to_owned(), message: message.to_owned(), retryable: true }
    }

    /// The rejection of every quote at an edge node.
    #[must_use]
    pub fn not_at_edge() -> Self {
        let message = "an edge node accepts no quotes; publish them to the core cluster".to_owned();
        Self::Remote { code: "not_at_edge".to_owned(), message, retryable: false }
    }

    /// The rejection of a correction or cancellation whose trade is not remembered.
    #[must_use]
    pub fn unknown_trade(id: &str) -> Self {
        let id = excerpt(id.as_bytes());
        Self::of_trade(
            "unknown_trade",
            format!(
                "trade {id:?} was never accepted, is cancelled, or has left the deduplication window because it is old or from before a crash"
            ),
        )
    }

    /// The rejection of a record with an invalid named field.
    pub(crate) fn invalid_field(problem: impl Into<String>) -> Self {
        Self::of_trade("invalid_field", problem.into())
    }

    pub(crate) fn free_trade() -> Self {
        Self::of_trade("invalid_price", format!("last must be above zero in a trade; {HOW_TO_ALLOW}"))
    }

    /// Programs match all variants of this enum, so it cannot get new ones.
    fn of_trade(code: &str, message: String) -> Self {
        Self::Remote { code: code.to_owned(), message, retryable: false }
    }
}

fn advice(field: Field, problem: DecimalError) -> String {
    if field.is_price() && problem == DecimalError::Negative { format!("; {HOW_TO_ALLOW}") } else { String::new() }
}

/// The start of the input: enough to recognise it, and short enough for a log.
#[must_use]
pub fn excerpt(seen: &[u8]) -> String {
    const BYTES_MAX: usize = 40;
    let mut text = String::from_utf8_lossy(&seen[..seen.len().min(BYTES_MAX)]).into_owned();
    if seen.len() > BYTES_MAX {
        text.push('…');
    }
    text
}
