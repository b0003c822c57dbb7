//! An aggregator with slow work: it publishes a smoothed price for each symbol of the euro.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use tickwire::{App, Error, Node, Update, json};

/// The state of one symbol. It moves with the symbol to its next node.
#[derive(Default, Serialize, Deserialize)]
struct Window {
    prices: VecDeque<f64>,
    quotes: u64,
}

/// While this runs, newer updates of the symbol are merged. Publishers and clients do not wait for it.
fn smooth(node: &Node, window: &mut Window, update: &Update) -> Result<(), Error> {
    window.quotes += update.n();
    let Some(price) = update.price() else { return Ok(()) };
    if window.prices.len() == 500 {
        window.prices.pop_front();
    }
    window.prices.push_back(price);
    let fair = median_of_pairs(window.prices.make_contiguous());
    let symbol = format!("{}.FAIR", update.symbol());
    node.publish(json!({"symbol": symbol, "last": format!("{fair:.5}"), "last_size": window.quotes}))
}

/// The median of the means of all pairs, which ignores outliers. It sorts up to 125,250 numbers.
fn median_of_pairs(prices: &[f64]) -> f64 {
    let pairs = prices.iter().enumerate().flat_map(|(i, one)| prices[i..].iter().map(|other| one.midpoint(*other)));
    let mut means: Vec<f64> = pairs.collect();
    means.sort_by(f64::total_cmp);
    means[means.len() / 2]
}

/// Publishes `EURUSD.FAIR` for `EURUSD`.
pub fn app() -> App<Node> {
    App::new(async |node| Ok(node)).quotes("smooth", "EUR*", smooth)
}
