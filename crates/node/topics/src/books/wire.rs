//! Views as messages of `Subscribe`.

use serde::Deserialize;
use tickwire_proto::{v1 as pb, v1::subscribe_response::Message};

#[derive(Default, Deserialize)]
#[serde(default)]
struct View {
    symbol: String,
    bids: Vec<[String; 2]>,
    asks: Vec<[String; 2]>,
    book_seq: Option<u64>,
    ts: i64,
    status: String,
    reason: String,
    crossed: bool,
    incomplete: bool,
    source: String,
}

pub(super) fn message(json: &[u8]) -> Option<Message> {
    let View { symbol, bids, asks, book_seq, ts, status, reason, crossed, incomplete, source } =
        serde_json::from_slice(json).ok()?;
    let [bids, asks] =
        [bids, asks].map(|side| side.into_iter().map(|[price, size]| pb::Level { price, size }).collect());
    let book = pb::Book { symbol, bids, asks, book_seq, ts, status, reason, crossed, incomplete, source };
    Some(Message::Book(book))
}
