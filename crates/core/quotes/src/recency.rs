//! What the source of a record knows about how recent it is.

use std::time::Duration;

use crate::Decimal;

/// How far a record is behind its market when it is published. The default describes a punctual record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Recency {
    /// The time that the record has spent on its way. It counts towards the age of the value.
    pub delay: Duration,
    /// Whether the value is stale even after this record, because another part of it no longer arrives.
    pub is_stale: bool,
}

/// A statement about the current value of a symbol. It changes the status, and never the value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Notice {
    /// Another channel of the venue shows that these prices still hold. It has no effect if the ticker has other prices.
    Confirmed {
        /// The best bid, if there is one.
        bid: Option<Decimal>,
        /// The best ask, if there is one.
        ask: Option<Decimal>,
    },
    /// The source of the ticker has failed. It has no effect if the value has a later time than the notice.
    Stale,
}
