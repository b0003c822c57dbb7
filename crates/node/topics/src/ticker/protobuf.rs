//! The snapshot of a ticker as a message of `Subscribe`.

use bytes::Bytes;
use prost::Message as _;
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

pub(super) fn snapshot(topic: &str, json: &Bytes) -> Option<Bytes> {
    let Snapshot { quote, epoch, seq, status, halt, delay } = serde_json::from_slice(json).ok()?;
    let quote = quote.and_then(|quote| update(&json.slice_ref(quote.get().as_bytes())));
    let snapshot = pb::Snapshot { quote, epoch, seq, state: status, halt: halt.as_ref().map(Into::into), delay };
    Some(
        pb::SubscribeResponse { topic: topic.to_owned(), message: Some(Message::Snapshot(snapshot)) }
            .encode_to_vec()
            .into(),
    )
}

/// Converts the payload of `update`. The released bindings and the complete ones have separate types with the same encoding.
pub fn update(json: &Bytes) -> Option<pb::Update> {
    pb::Update::decode(update_from_json(json).ok()?.encode_to_vec().as_slice()).ok()
}
