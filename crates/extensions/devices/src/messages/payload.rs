//! The payloads that devices get from tickers, rooms and the other topics that bypass the broker.

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use tickwire_market::{Halt, State, TICKER_PREFIX, add_halt};
use tickwire_presence::OCCUPANCY_PREFIX;
use tickwire_pubsub::{Broadcast, Class, Payload, Role, json::append_members};
use tickwire_topics::ticker::{with_member, with_status};

/// The payload of a message into which `n` updates were conflated.
pub(crate) fn merged_content(message: &Broadcast, n: u64) -> Option<Bytes> {
    match message.merged_payload(n) {
        Some(merged) => Some(merged.bytes().clone()),
        None => Some(with_n(content(message)?, n)),
    }
}

/// Adds the field `n` to an update, unless it is 1.
pub fn with_n(payload: Bytes, n: u64) -> Bytes {
    if n == 1 {
        return payload;
    }
    let mut merged = Vec::with_capacity(payload.len() + 24);
    append_members(&mut merged, &payload, |out| out.extend_from_slice(format!("\"n\":{n}").as_bytes()));
    merged.into()
}

/// The payload of a message for a device. `None` for a status without a value and for a room's presence events, because
/// a device could not tell them from the topic's ordinary messages.
pub(crate) fn content(message: &Broadcast) -> Option<Bytes> {
    /// The messages that wrap a ticker's value in other fields: a new snapshot, a trading halt, and the status that an
    /// edge node sends when its link to the core cluster fails or returns.
    #[derive(Deserialize)]
    struct Snapshot<'a> {
        #[serde(borrow)]
        quote: Option<&'a RawValue>,
        #[serde(alias = "state")]
        status: Option<&'a str>,
        halt: Option<Halt>,
    }
    let payload = match &message.payload {
        Payload::Json(payload) | Payload::Binary(payload) => payload,
    };
    match message.class {
        Class::Latest(Role::Update) => Some(payload.clone()),
        Class::Latest(_) if !message.topic.starts_with(TICKER_PREFIX) => match payload.strip_prefix(b"{\"state\"") {
            // Most devices cannot see event names, and `state` holds the records in a state's first value. So the field
            // is renamed to `status`.
            Some(rest) if &*message.event == "status" => Some([b"{\"status\"", rest].concat().into()),
            _ => Some(payload.clone()),
        },
        Class::Latest(role) => {
            let Snapshot { quote, status, halt } = serde_json::from_slice(payload).ok()?;
            let quote = quote?.get().as_bytes();
            Some(match status.filter(|status| role == Role::Status || *status != State::Ok.as_str()) {
                Some(status) => add_halt(with_status(quote, status), halt.as_ref()),
                None => payload.slice_ref(quote),
            })
        }
        Class::Lossless if message.event.starts_with("presence_") => None,
        Class::Lossless
            if matches!(&*message.event, "occupied" | "vacated") && message.topic.starts_with(OCCUPANCY_PREFIX) =>
        {
            Some(with_member(payload, &format!("\"occupied\":{}", &*message.event == "occupied")))
        }
        Class::Lossless => Some(payload.clone()),
    }
}
