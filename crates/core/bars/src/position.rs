//! Places in the trades of a symbol, and the bars that belong to one.

use bytes::Bytes;

/// The place after a record. Numbers continue across owners, so two histories can have the same one. The time at which
/// the record was accepted tells them apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Position {
    /// The number of the record.
    pub seq: u64,
    /// When it was accepted.
    pub accepted_us: i64,
}

/// The newest bars of a symbol's trades. With the records after its position, any node can continue them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    /// The place up to which the bars have all records.
    pub position: Position,
    /// The bars, as a store has them.
    pub row: Bytes,
}
