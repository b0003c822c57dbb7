//! The snapshot of a ticker as a message of `Subscribe`.

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use tickwire_market::decode::update_from_json;
use tickwire_proto::v1::{self as pb, subscribe_response::Message};

#[derive(Deserialize)]
struct Snapshot<'a> {
    #[serde(borrow)]
    quote: Option<&'a RawValue>,
    epoch: String,
    seq: u64,
    status: String,
}

pub(super) fn snapshot(json: &Bytes) -> Option<Message> {
    let Snapshot { quote, epoch, seq, status } = serde_json::from_slice(json).ok()?;
    let quote = quote.and_then(|quote| update_from_json(&json.slice_ref(quote.get().as_bytes())).ok());
    Some(Message::Snapshot(pb::Snapshot { quote, epoch, seq, state: status }))
}
