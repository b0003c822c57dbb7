//! Encodes and decodes messages of protocol V2.

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use tickwire_channels::{
    message::Payload,
    serializer::{HEARTBEAT, REPLY, SOCKET_TOPIC},
};

/// A message to the server. References are numbers that are written as strings, as all known clients do.
#[derive(Debug, Clone, Copy)]
pub struct Outgoing<'a> {
    /// The reference of the join, or `None` on the topic of the socket.
    pub join_ref: Option<u64>,
    /// The reference of this message, which its reply repeats.
    pub msg_ref: u64,
    /// The channel's topic.
    pub topic: &'a str,
    /// The name of the event.
    pub event: &'a str,
    /// The payload.
    pub payload: &'a serde_json::Value,
}

impl Outgoing<'_> {
    /// The message as text.
    #[must_use]
    pub fn encode(&self) -> String {
        let join_ref = self.join_ref.map(|join_ref| join_ref.to_string());
        let message = (join_ref, self.msg_ref.to_string(), self.topic, self.event, self.payload);
        serde_json::to_string(&message).expect("strings and JSON values can be written as JSON")
    }

    /// A heartbeat as text.
    #[must_use]
    pub fn heartbeat(msg_ref: u64) -> String {
        let payload = &serde_json::Value::Object(serde_json::Map::new());
        Outgoing { join_ref: None, msg_ref, topic: SOCKET_TOPIC, event: HEARTBEAT, payload }.encode()
    }
}

/// A message from the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Incoming {
    /// The reference of the join, or `None` for broadcasts and replies of the socket.
    pub join_ref: Option<String>,
    /// The reference of the message that this one replies to.
    pub msg_ref: Option<String>,
    /// The channel's topic.
    pub topic: String,
    /// The content.
    pub body: Body,
}

/// The content of a message from the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Body {
    /// The reply to a message.
    Reply {
        /// Whether the status is `ok`.
        ok: bool,
        /// The response of the channel.
        response: Payload,
    },
    /// Any other message.
    Event {
        /// The name of the event, including `phx_close` and `phx_error`.
        event: String,
        /// The payload.
        payload: Payload,
    },
}

/// A message that does not follow the protocol.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// A text message that is not valid in V2.
    #[error("expected [join_ref, ref, topic, event, payload]: {0}")]
    Text(String),
    /// A binary message of an unknown kind.
    #[error("binary message of kind {0:?}, expected 0, 1 or 2")]
    Kind(Option<u8>),
    /// A binary message that is too short for the sizes in its header, or that contains invalid UTF-8.
    #[error("binary message of {0} bytes is too short for the fields in its header, or they are not UTF-8")]
    Fields(usize),
}

#[derive(Deserialize)]
struct ReplyBody<'a> {
    status: String,
    #[serde(borrow)]
    response: &'a RawValue,
}

/// Decodes a text message.
///
/// # Errors
/// If it is not a V2 message.
pub fn decode_text(text: &str) -> Result<Incoming, DecodeError> {
    type Parts<'a> = (Option<String>, Option<String>, String, String, &'a RawValue);
    let bad = |error: serde_json::Error| DecodeError::Text(error.to_string());
    let (join_ref, msg_ref, topic, event, payload): Parts<'_> = serde_json::from_str(text).map_err(bad)?;
    let body = if event == REPLY {
        let reply: ReplyBody<'_> = serde_json::from_str(payload.get()).map_err(bad)?;
        Body::Reply { ok: reply.status == "ok", response: json(reply.response) }
    } else {
        Body::Event { event, payload: json(payload) }
    };
    Ok(Incoming { join_ref, msg_ref, topic, body })
}

fn json(value: &RawValue) -> Payload {
    Payload::Json(Bytes::copy_from_slice(value.get().as_bytes()))
}

/// Decodes a binary message: a push (kind 0, without a reference), a reply (1) or a broadcast (2).
///
/// # Errors
/// If the message is not valid.
pub fn decode_binary(data: &Bytes) -> Result<Incoming, DecodeError> {
    let mut fields = Fields { data, sizes: 1, at: 0 };
    match data.first() {
        Some(0) => {
            let [join_ref, topic, event] = fields.take()?;
            let body = Body::Event { event, payload: fields.rest() };
            Ok(Incoming { join_ref: non_empty(join_ref), msg_ref: None, topic, body })
        }
        Some(1) => {
            let [join_ref, msg_ref, topic, status] = fields.take()?;
            let body = Body::Reply { ok: status == "ok", response: fields.rest() };
            Ok(Incoming { join_ref: non_empty(join_ref), msg_ref: non_empty(msg_ref), topic, body })
        }
        Some(2) => {
            let [topic, event] = fields.take()?;
            let body = Body::Event { event, payload: fields.rest() };
            Ok(Incoming { join_ref: None, msg_ref: None, topic, body })
        }
        kind => Err(DecodeError::Kind(kind.copied())),
    }
}

/// In binary messages, a missing reference is an empty string.
fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

/// Reads the fields of a binary message. After the kind come the sizes, one byte each, and then the fields.
struct Fields<'a> {
    data: &'a Bytes,
    sizes: usize,
    at: usize,
}

impl Fields<'_> {
    fn take<const N: usize>(&mut self) -> Result<[String; N], DecodeError> {
        let short = || DecodeError::Fields(self.data.len());
        let sizes = self.data.get(self.sizes..self.sizes + N).ok_or_else(short)?;
        self.at = self.sizes + N;
        let mut fields = [const { String::new() }; N];
        for (field, size) in fields.iter_mut().zip(sizes) {
            let end = self.at + usize::from(*size);
            let bytes = self.data.get(self.at..end).ok_or_else(short)?;
            *field = std::str::from_utf8(bytes).map_err(|_| short())?.to_owned();
            self.at = end;
        }
        Ok(fields)
    }

    fn rest(&self) -> Payload {
        Payload::Binary(self.data.slice(self.at..))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_encoded_as_arrays() {
        let payload = serde_json::json!({"a": 1});
        let message = Outgoing { join_ref: Some(3), msg_ref: 4, topic: "room:\"x\"", event: "say", payload: &payload };
        assert_eq!(message.encode(), r#"["3","4","room:\"x\"","say",{"a":1}]"#);
        assert_eq!(Outgoing::heartbeat(9), r#"[null,"9","phoenix","heartbeat",{}]"#);
    }

    #[test]
    fn replies_and_broadcasts_keep_the_text_of_their_payload() {
        let reply = decode_text(r#"["1","2","t","phx_reply",{"status":"ok","response":{"x": 1.0}}]"#).unwrap();
        let response = Payload::Json(Bytes::from_static(br#"{"x": 1.0}"#));
        assert_eq!(reply.body, Body::Reply { ok: true, response });
        let push = decode_text(r#"[null,null,"t","e",[]]"#).unwrap();
        assert_eq!((push.join_ref, push.msg_ref), (None, None));
        assert!(matches!(push.body, Body::Event { event, .. } if event == "e"));
        for bad in ["", "{}", "[1]", r#"[null,null,"t","phx_reply",{}]"#, r#"[1,null,"t","e",{}]"#] {
            assert!(matches!(decode_text(bad), Err(DecodeError::Text(_))), "{bad}");
        }
    }

    #[test]
    fn binary_messages_of_all_kinds_are_decoded() {
        let push = decode_binary(&Bytes::from_static(b"\0\x01\x01\x0217topic")).map(|message| message.topic);
        assert_eq!(push, Ok("7".to_owned()), "sizes decide, not content");
        let reply = decode_binary(&Bytes::from_static(b"\x01\x01\x01\x01\x0212tokdata")).unwrap();
        assert_eq!((reply.join_ref.as_deref(), reply.msg_ref.as_deref()), (Some("1"), Some("2")));
        assert_eq!(reply.body, Body::Reply { ok: true, response: Payload::Binary(Bytes::from_static(b"data")) });
        let broadcast = decode_binary(&Bytes::from_static(b"\x02\x01\x01te\xff")).unwrap();
        assert_eq!(broadcast.topic, "t");
        assert_eq!(decode_binary(&Bytes::new()), Err(DecodeError::Kind(None)));
        assert_eq!(decode_binary(&Bytes::from_static(b"\x02\x09\x01te")), Err(DecodeError::Fields(5)));
    }
}
