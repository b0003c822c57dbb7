//! A venue whose book follows from its number of steps. The size of its only ask is that number, so each view says what it must contain.

use serde_json::{Value, json};
use tickwire_market::{BookFields, BookKind, Decimal, Level};

const BID_PRICES: u64 = 7;
const ASK_PRICE: u64 = 100;

fn level(price: u64, size: u64) -> Level {
    let [price, size] = [price, size].map(|whole| Decimal::from_parts(whole.into(), 0).unwrap());
    Level { price, size }
}

/// The steps change one bid after the other, and every fifth removes it.
fn changed_bid(step: u64) -> Level {
    level(1 + step % BID_PRICES, if step.is_multiple_of(5) { 0 } else { step })
}

pub(super) fn delta(step: u64) -> BookFields {
    BookFields { kind: BookKind::Delta, bids: vec![changed_bid(step)], ..snapshot(step) }
}

pub(super) fn snapshot(step: u64) -> BookFields {
    let newest = (step.saturating_sub(BID_PRICES) + 1..=step).map(changed_bid);
    let mut bids: Vec<_> = newest.filter(|level| !level.size.is_zero()).collect();
    bids.sort_by_key(|level| std::cmp::Reverse(level.price));
    BookFields { bids, asks: vec![level(ASK_PRICE, step)], seq: Some(step), ..BookFields::default() }
}

/// Checks that the venue had this book. Returns its step, or 0 for a view without levels.
pub(super) fn step_of(view: &Value) -> u64 {
    let step = view["asks"][0][1].as_str().map_or(0, |size| size.parse().unwrap());
    let row = |level: &Level| json!([level.price.to_string(), level.size.to_string()]);
    assert!(view["bids"] == snapshot(step).bids.iter().map(row).collect::<Value>(), "a wrong book is shown: {view}");
    step
}
