//! Trades as messages of `Subscribe`.

use serde::Deserialize;
use tickwire_market::TradeEffect;
use tickwire_proto::{v1 as pb, v1::subscribe_response::Message};

/// The message for a join reply or an event.
pub(super) fn message(payload: &[u8]) -> Option<Message> {
    let Trades { trades, epoch, seq, n } = serde_json::from_slice(payload).ok()?;
    let trade = |Trade { trade, price, size, side, effect, action, ts, auction }| {
        let effect = effect.unwrap_or_else(|| TradeEffect::All.as_str().to_owned());
        pb::Trade { trade, price, size, side, effect, action, ts, auction }
    };
    let trades = pb::Trades { trades: trades.into_iter().map(trade).collect(), epoch, seq, n };
    Some(Message::Trades(trades))
}

#[derive(Deserialize)]
struct Trades {
    trades: Vec<Trade>,
    epoch: String,
    seq: u64,
    n: u64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Trade {
    trade: String,
    price: String,
    size: String,
    side: String,
    effect: Option<String>,
    action: String,
    ts: i64,
    auction: String,
}
