//! Checks the rows of a store without loading them.

use tickwire_bars::{BarPrice, is_bar_row, is_trade_bar_row};
use tickwire_history::keys::prefix;
use tickwire_market::saved_to_json;
use tickwire_store::Entry;

use super::{QUOTES, imported, rooms};

/// Whether the node can read a row. Those of extensions and other programs count as readable.
pub(crate) fn is_readable(row: &Entry) -> bool {
    if row.key.starts_with(QUOTES) {
        saved_to_json(row.value.clone()).is_some()
    } else if row.key.starts_with(rooms::PREFIX) {
        rooms::decode(row).is_some()
    } else if let Some(key) = row.key.strip_prefix(prefix(BarPrice::Mid)) {
        std::str::from_utf8(key).is_ok_and(|key| is_bar_row(key, row.value.clone()))
    } else if let Some(key) = row.key.strip_prefix(prefix(BarPrice::Trade)) {
        std::str::from_utf8(key).is_ok_and(|key| is_trade_bar_row(key, row.value.clone()))
    } else if row.key.starts_with(imported::wire::PREFIX) {
        imported::wire::is_readable(row)
    } else {
        true
    }
}
