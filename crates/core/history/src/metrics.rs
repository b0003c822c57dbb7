//! The names of the metrics of this crate.

/// Counts the saved rows that cannot be decoded.
pub const UNREADABLE: &str = "tickwire_store_unreadable_total";
