//! The snapshot of a ticker as a message of `Subscribe`.

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use tickwire_market::{Halt, decode::update_from_json};
use tickwire_proto::{v1 as pb, v1::subscribe_response::Message};

#[derive(Deserialize)]
struct Snapshot<'a> {
    #[serde(borrow)]
    quote: Option<&'a RawValue>,
    epoch: String,
    seq: u64,
    status: String,
    halt: Option<Halt>,
    #[serde(default)]
    delay: u32,
}

pub(super) fn snapshot(json: &Bytes) -> Option<Message> {
    let Snapshot { quote, epoch, seq, status, halt, delay } = serde_json::from_slice(json).ok()?;
    let quote = quote.and_then(|quote| update_from_json(&json.slice_ref(quote.get().as_bytes())).ok());
    let snapshot = pb::Snapshot { quote, epoch, seq, state: status, halt: halt.as_ref().map(Into::into), delay };
    Some(Message::Snapshot(snapshot))
}
