//! Saves the data of a node, and reads it back.

pub(crate) mod bar_history;
pub(crate) mod persistence;
pub(crate) mod stored_data;
pub(crate) mod trade_log;
