//! Checks the rows of a store without loading them.

use tickwire_market::{
    bars::{BarPrice, is_bar_row, is_trade_bar_row},
    saved_to_json,
};
use tickwire_state::{Records, SharedDocument};
use tickwire_store::Entry;

use super::{QUOTES, bars, imported, rooms};
use crate::extensions::shared::{replication::Content, rows};

/// Whether the node can read a row. Those of other programs count as readable.
pub(crate) fn is_readable(row: &Entry) -> bool {
    if row.key.starts_with(QUOTES) {
        saved_to_json(row.value.clone()).is_some()
    } else if row.key.starts_with(rooms::PREFIX) {
        rooms::decode(row).is_some()
    } else if let Some(key) = row.key.strip_prefix(bars::prefix(BarPrice::Mid)) {
        std::str::from_utf8(key).is_ok_and(|key| is_bar_row(key, row.value.clone()))
    } else if let Some(key) = row.key.strip_prefix(bars::prefix(BarPrice::Trade)) {
        std::str::from_utf8(key).is_ok_and(|key| is_trade_bar_row(key, row.value.clone()))
    } else if row.key.starts_with(imported::wire::PREFIX) {
        imported::wire::is_readable(row)
    } else if row.key.starts_with(<Records as Content>::ROWS) {
        rows::is_readable::<Records>(row)
    } else if row.key.starts_with(<SharedDocument as Content>::ROWS) {
        rows::is_readable::<SharedDocument>(row)
    } else if row.key.starts_with(tickwire_broker::ROWS) {
        tickwire_broker::is_readable_row(&row.key, &row.value)
    } else {
        true
    }
}
