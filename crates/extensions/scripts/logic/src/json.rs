//! JSON whose values keep their text.

use std::{borrow::Cow, fmt};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{MapAccess, Visitor},
};
use serde_json::value::RawValue;
use tickwire_pubsub::Payload;

pub(crate) const NULL: &[u8] = b"null";

/// The members of an object, in their order.
pub(crate) struct Members<'a>(pub(crate) Vec<(Cow<'a, str>, &'a RawValue)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        /// It is only copied if it contains escapes.
        #[derive(Deserialize)]
        struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

        struct ReadMembers;
        impl<'de> Visitor<'de> for ReadMembers {
            type Value = Members<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<Self::Value, M::Error> {
                let mut members = Vec::new();
                while let Some((Name(name), value)) = map.next_entry()? {
                    members.push((name, value));
                }
                Ok(Members(members))
            }
        }
        deserializer.deserialize_map(ReadMembers)
    }
}

/// Appends a value.
pub(crate) fn write(out: &mut Vec<u8>, value: &(impl Serialize + ?Sized)) {
    serde_json::to_writer(out, value).expect("texts, numbers and maps with texts as keys are valid JSON");
}

/// Appends a list.
pub(crate) fn write_list<T>(out: &mut Vec<u8>, items: impl IntoIterator<Item = T>, write: impl Fn(&mut Vec<u8>, T)) {
    out.push(b'[');
    for (index, item) in items.into_iter().enumerate() {
        out.extend((index > 0).then_some(b','));
        write(out, item);
    }
    out.push(b']');
}

/// Appends a payload. Bytes become a string if they are text, and otherwise `{"base64": "…"}`.
pub(crate) fn write_payload(out: &mut Vec<u8>, payload: &Payload) {
    match payload {
        Payload::Json(json) => out.extend_from_slice(json),
        Payload::Binary(bytes) => match std::str::from_utf8(bytes) {
            Ok(text) => write(out, text),
            Err(_) => write(out, &serde_json::json!({"base64": STANDARD.encode(bytes)})),
        },
    }
}

/// The bytes of a value that is `{"base64": "…"}`.
pub(crate) fn from_base64(value: &Payload) -> Option<Bytes> {
    let Members(members) = serde_json::from_slice(value.bytes()).ok()?;
    let [(name, text)] = &members[..] else { return None };
    let text: String = serde_json::from_str(text.get()).ok().filter(|_| name == "base64")?;
    STANDARD.decode(text).ok().map(Bytes::from)
}

pub(crate) fn is_null(value: &Payload) -> bool {
    matches!(value, Payload::Json(json) if json == NULL)
}

/// A value as a payload.
pub(crate) fn payload_of(value: &RawValue) -> Payload {
    Payload::Json(Bytes::copy_from_slice(value.get().as_bytes()))
}

/// A value as JSON. Bytes that are not UTF-8 are replaced, as in a string within a table.
pub(crate) fn json_of(value: &Payload) -> Bytes {
    match value {
        Payload::Json(json) => json.clone(),
        Payload::Binary(bytes) => serde_json::Value::from(String::from_utf8_lossy(bytes)).to_string().into(),
    }
}

/// The text of a value that is a string.
pub(crate) fn text_of(value: &Payload) -> Option<String> {
    serde_json::from_slice(&json_of(value)).ok()
}

/// The bytes of a string, or else the JSON.
pub(crate) fn bytes_of(value: &Payload) -> Bytes {
    match value {
        Payload::Json(json) => serde_json::from_slice::<String>(json).map_or_else(|_| json.clone(), Bytes::from),
        Payload::Binary(bytes) => bytes.clone(),
    }
}
