//! The payloads that devices get from the topics of topic types.

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use tickwire_market::{Halt, State, TICKER_PREFIX, add_halt};
use tickwire_presence::OCCUPANCY_PREFIX;
use tickwire_pubsub::{Broadcast, Class, Payload, Role, json::append_members};
use tickwire_topics::ticker::{with_member, with_status};

/// The payload of a message that stands for `n` updates.
pub(crate) fn merged_content(message: &Broadcast, n: u64) -> Option<Bytes> {
    match message.merged_payload(n) {
        Some(merged) => Some(merged.bytes().clone()),
        None => Some(with_n(content(message)?, n)),
    }
}

/// An update with the number of updates that it stands for.
pub fn with_n(payload: Bytes, n: u64) -> Bytes {
    if n == 1 {
        return payload;
    }
    let mut merged = Vec::with_capacity(payload.len() + 24);
    append_members(&mut merged, &payload, |out| out.extend_from_slice(format!("\"n\":{n}").as_bytes()));
    merged.into()
}

/// The payload of a message. `None` if devices do not get it: a status without a value, and the presence of a room, would look like its messages.
pub(crate) fn content(message: &Broadcast) -> Option<Bytes> {
    /// A ticker that begins again sends its value with other fields around it. So does the status of a trading halt, or of an edge node whose line fails or returns.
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
            // Most devices get no names of events, and in a first value `state` has the records.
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
