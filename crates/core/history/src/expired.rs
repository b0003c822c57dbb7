//! Protects the bars of a symbol that comes back after `store.keep`.
//!
//! No node remembers its trades any more, so repeated ones are accepted until the stores are read.

use tickwire_bars::{BarPrice, Bars, Interval, SeriesBar, saved_second};
use tickwire_market::{Market, Symbol, UpdateTap as _};

use crate::{keys::newest_key, recent_rows::Row};

/// Keeps new records out of the time that these rows cover. Call it before they are restored.
pub(crate) async fn protect_expired<B: SeriesBar>(market: &Market, bars: &Bars<B>, symbol: &Symbol, rows: &[Row]) {
    let newest = rows.iter().filter(|row| row.key == newest_key(B::PRICE, symbol));
    let second = newest.filter_map(|row| saved_second::<B>(row.value.clone())).max();
    let Some(second) = second.filter(|second| market.is_beyond_expiry(*second)) else { return };

    if B::PRICE == BarPrice::Trade {
        market.refuse_trades_until(symbol, second.saturating_add(Interval::Second.micros() - 1));
    }
    bars.caught_up().await;
    bars.yield_to_saved(symbol, second);
}
