//! The payloads that devices get from tickers and rooms.

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use tickwire_pubsub::{Broadcast, Class, Payload, Role, json::append_members};

/// The payload of an update that stands for `n` updates.
pub(crate) fn with_n(payload: Bytes, n: u64) -> Bytes {
    if n == 1 {
        return payload;
    }
    let mut merged = Vec::with_capacity(payload.len() + 24);
    append_members(&mut merged, &payload, |out| out.extend_from_slice(format!("\"n\":{n}").as_bytes()));
    merged.into()
}

/// The payload of a message. `None` if devices do not get it: the status of a ticker, and the presence of a room, would look like its messages.
pub(crate) fn content(message: &Broadcast) -> Option<Bytes> {
    /// A ticker that begins again sends its value with other fields around it.
    #[derive(Deserialize)]
    struct Snapshot<'a> {
        #[serde(borrow)]
        quote: Option<&'a RawValue>,
    }
    let payload = match &message.payload {
        Payload::Json(payload) | Payload::Binary(payload) => payload,
    };
    match message.class {
        Class::Latest(Role::Update) => Some(payload.clone()),
        Class::Latest(Role::Snapshot) => {
            let snapshot: Snapshot<'_> = serde_json::from_slice(payload).ok()?;
            snapshot.quote.map(|quote| payload.slice_ref(quote.get().as_bytes()))
        }
        Class::Latest(Role::Status) => None,
        Class::Lossless if message.event.starts_with("presence_") => None,
        Class::Lossless => Some(payload.clone()),
    }
}
