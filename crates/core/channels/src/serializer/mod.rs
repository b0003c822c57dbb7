//! Converts messages to and from bytes, including the WebSocket frame around them.
//!
//! A client selects its [`WireFormat`] with the parameter `vsn` of its connection. [`WireFormat::decode_text`] and [`WireFormat::decode_binary`]
//! read client messages. Encoded messages reserve space for the WebSocket header, so that the message is copied only once; see [`Encoded`].

mod encoded;
mod v1;
mod v2;

#[cfg(test)]
mod tests;

use bytes::Bytes;

pub use self::encoded::Encoded;
use crate::{
    deflate::Window,
    json::JsonError,
    message::{Message, Payload, Ref},
    websocket::Opcode,
};

/// The event that joins a topic.
pub const JOIN: &str = "phx_join";
/// The event that leaves a topic.
pub const LEAVE: &str = "phx_leave";
/// The event of replies.
pub const REPLY: &str = "phx_reply";
/// The event that reports the normal end of a channel.
pub const CLOSE: &str = "phx_close";
/// The event that reports a crashed channel.
pub const ERROR: &str = "phx_error";
/// The topic for messages about the socket itself.
pub const SOCKET_TOPIC: &str = "phoenix";
/// The event of heartbeats on the [`SOCKET_TOPIC`].
pub const HEARTBEAT: &str = "heartbeat";

/// The format of messages, selected by the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum WireFormat {
    /// JSON objects with four keys, and no binary messages. Selected by `vsn` `1.0.x`, or without `vsn`.
    V1,
    /// JSON arrays with five elements, and binary messages. Selected by `vsn` `2.0.x`.
    V2,
}

/// The format and compression of a connection's frames.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Wire {
    /// The format of messages.
    pub format: WireFormat,
    /// The window for compression. `None`: messages are not compressed.
    pub deflate: Option<Window>,
}

impl From<WireFormat> for Wire {
    fn from(format: WireFormat) -> Self {
        Self { format, deflate: None }
    }
}

/// The parameter `vsn` has an unsupported value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("vsn {seen:?} is not supported: expected 1.0.x or 2.0.x in full, such as 2.0.0")]
pub struct BadVsn {
    /// The value of the parameter.
    pub seen: String,
}

/// Why a client's message cannot be decoded. The socket is closed with 1011, because the reply to such a message could not be matched to it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The text is not valid JSON.
    #[error(transparent)]
    Json(#[from] JsonError),
    /// The JSON does not have the required structure.
    #[error("the message is not {expected}")]
    Shape {
        /// The structure that the format requires.
        expected: &'static str,
    },
    /// The binary message has an unknown kind.
    #[error("binary message of kind {seen:?}: expected kind 0")]
    Kind {
        /// The first byte. `None` for an empty message.
        seen: Option<u8>,
    },
    /// The binary message is shorter than its size fields say.
    #[error("binary message of {seen} bytes is too short: its size fields require at least {expected}")]
    Short {
        /// The length of the message in bytes.
        seen: usize,
        /// The length according to the size fields.
        expected: usize,
    },
    /// A text field of the binary message is not valid UTF-8.
    #[error("{field} of the binary message is not UTF-8")]
    Utf8 {
        /// The name of the field.
        field: &'static str,
    },
}

/// Why a message cannot be encoded. The channel that sent it caused the error, and is ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// A binary message stores each field's length in one byte.
    #[error("{field} has {len} bytes: a binary message allows at most 255")]
    FieldTooLong {
        /// The name of the field.
        field: &'static str,
        /// The length of the field in bytes.
        len: usize,
    },
    /// Format V1 has no binary messages.
    #[error("a binary payload cannot be sent to a V1 client")]
    BinaryInV1,
}

/// The result of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Status {
    /// The request succeeded.
    Ok,
    /// The request failed.
    Error,
}

impl Status {
    /// The value in messages.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Error => "error",
        }
    }
}

/// A reply to one message.
#[derive(Debug, Clone, Copy)]
pub struct Reply<'a> {
    /// The join that replies. `None` for replies of the socket itself.
    pub join_ref: Option<&'a Ref>,
    /// The reference of the message that this replies to.
    pub msg_ref: Option<&'a Ref>,
    /// The channel's topic.
    pub topic: &'a str,
    /// The result of the request.
    pub status: Status,
    /// The response. [`Payload::empty`] if there is no data.
    pub response: &'a Payload,
}

/// An event for one channel that is not a reply.
#[derive(Debug, Clone, Copy)]
pub struct Push<'a> {
    /// The reference of the join.
    pub join_ref: Option<&'a Ref>,
    /// The channel's topic.
    pub topic: &'a str,
    /// The name of the event.
    pub event: &'a str,
    /// The data of the event.
    pub payload: &'a Payload,
}

impl WireFormat {
    /// The number of formats.
    pub const COUNT: usize = 2;

    /// All formats, in the order of [`index`](Self::index).
    pub const ALL: [Self; Self::COUNT] = [Self::V1, Self::V2];

    /// A number below [`COUNT`](Self::COUNT), for tables with an entry per format.
    #[must_use]
    pub const fn index(self) -> usize {
        match self {
            Self::V1 => 0,
            Self::V2 => 1,
        }
    }

    /// The protocol and its version, for operators.
    pub(crate) const fn protocol(self) -> &'static str {
        match self {
            Self::V1 => "phoenix 1",
            Self::V2 => "phoenix 2",
        }
    }

    /// Returns the format for a `vsn` parameter: `1.0.x`, `2.0.x`, or V1 if it is absent.
    ///
    /// # Errors
    /// For any other value, including abbreviations and pre-releases.
    pub fn from_vsn(vsn: Option<&str>) -> Result<Self, BadVsn> {
        let Some(vsn) = vsn else { return Ok(Self::V1) };
        let (format, patch) = match (vsn.strip_prefix("1.0."), vsn.strip_prefix("2.0.")) {
            (Some(patch), _) => (Self::V1, patch),
            (_, Some(patch)) => (Self::V2, patch),
            _ => return Err(BadVsn { seen: vsn.to_owned() }),
        };
        let number = patch == "0" || (!patch.starts_with('0') && !patch.is_empty());
        if number && patch.bytes().all(|byte| byte.is_ascii_digit()) {
            Ok(format)
        } else {
            Err(BadVsn { seen: vsn.to_owned() })
        }
    }

    /// Decodes a text message. Topic and event must be strings. (Phoenix passes other types on to its router, but no known client sends them.)
    /// References and payload may be any JSON value.
    ///
    /// # Errors
    /// If the text is not a message of this format.
    pub fn decode_text(self, text: &Bytes) -> Result<Message, DecodeError> {
        match self {
            Self::V1 => v1::decode(text),
            Self::V2 => v2::decode(text),
        }
    }

    /// Decodes a binary message. In V1 it contains the same JSON as a text message, because old clients on some platforms send it that way.
    ///
    /// # Errors
    /// If the data is not a message of this format.
    pub fn decode_binary(self, data: &Bytes) -> Result<Message, DecodeError> {
        match self {
            Self::V1 => v1::decode(data),
            Self::V2 => v2::decode_binary(data),
        }
    }

    /// Encodes a reply. The reply is binary if its payload is binary.
    ///
    /// # Errors
    /// If the payload is binary, and the format or the length of a field does not allow it.
    pub fn reply(self, reply: &Reply<'_>) -> Result<Encoded, EncodeError> {
        let response = match (reply.response, self) {
            (Payload::Json(response), _) => response,
            (Payload::Binary(data), Self::V2) => return v2::binary_reply(reply, data),
            (Payload::Binary(_), Self::V1) => return Err(EncodeError::BinaryInV1),
        };
        let before: &[u8] = match reply.status {
            Status::Ok => br#"{"status":"ok","response":"#,
            Status::Error => br#"{"status":"error","response":"#,
        };
        Ok(self.text(&Text {
            join_ref: reply.join_ref,
            msg_ref: reply.msg_ref,
            topic: reply.topic,
            event: REPLY,
            payload: [before, response, b"}"],
        }))
    }

    /// Encodes an event for one channel.
    ///
    /// # Errors
    /// If the payload is binary, and the format or the length of a field does not allow it.
    pub fn push(self, push: &Push<'_>) -> Result<Encoded, EncodeError> {
        match (push.payload, self) {
            (Payload::Json(payload), _) => Ok(self.text(&Text {
                join_ref: push.join_ref,
                msg_ref: None,
                topic: push.topic,
                event: push.event,
                payload: [payload, b"", b""],
            })),
            (Payload::Binary(data), Self::V2) => v2::binary_push(push, data),
            (Payload::Binary(_), Self::V1) => Err(EncodeError::BinaryInV1),
        }
    }

    /// Encodes an event that all subscribers of a topic receive in the same form.
    ///
    /// # Errors
    /// If the payload is binary, and the format or the length of a field does not allow it.
    pub fn broadcast(self, topic: &str, event: &str, payload: &Payload) -> Result<Encoded, EncodeError> {
        match (payload, self) {
            (Payload::Json(payload), _) => Ok(self.text(&Text::shared(topic, event, [payload, b"", b""]))),
            (Payload::Binary(data), Self::V2) => v2::binary_broadcast(topic, event, data),
            (Payload::Binary(_), Self::V1) => Err(EncodeError::BinaryInV1),
        }
    }

    /// Encodes a broadcast that stands for `n` updates, with `n` as an additional last key of its payload. The payload is not changed if `n` is
    /// 1, or if it is not an object.
    ///
    /// # Errors
    /// See [`broadcast`](Self::broadcast).
    pub fn conflated(self, topic: &str, event: &str, payload: &Payload, n: u64) -> Result<Encoded, EncodeError> {
        let members = match payload {
            Payload::Json(json) if n > 1 => {
                let json = json.trim_ascii();
                json.strip_prefix(b"{").and(json.strip_suffix(b"}"))
            }
            _ => None,
        };
        let Some(members) = members else { return self.broadcast(topic, event, payload) };
        let comma = if members.trim_ascii_end() == b"{" { "" } else { "," };
        let end = format!(r#"{comma}"n":{n}}}"#);
        Ok(self.text(&Text::shared(topic, event, [members, end.as_bytes(), b""])))
    }

    /// Encodes the normal end of a channel: it left, stopped, or was replaced by a newer join.
    #[must_use]
    pub fn close(self, join_ref: Option<&Ref>, topic: &str) -> Encoded {
        self.text(&Text { join_ref, msg_ref: join_ref, topic, event: CLOSE, payload: [b"{}", b"", b""] })
    }

    /// Encodes the crash of a channel.
    #[must_use]
    pub fn error(self, join_ref: Option<&Ref>, topic: &str) -> Encoded {
        let payload: [&[u8]; 3] = [br#"{"reason":"channel_crash"}"#, b"", b""];
        self.text(&Text { join_ref, msg_ref: join_ref, topic, event: ERROR, payload })
    }

    fn text(self, message: &Text<'_>) -> Encoded {
        Encoded::build(Opcode::Text, message.len_hint(), |out| match self {
            Self::V1 => v1::encode(out, message),
            Self::V2 => v2::encode(out, message),
        })
    }
}

/// Encodes a broadcast as a complete WebSocket frame, which all sockets with the same format and compression can share.
///
/// # Errors
/// See [`WireFormat::broadcast`].
pub fn broadcast_frame(wire: Wire, topic: &str, event: &str, payload: &Payload) -> Result<Bytes, EncodeError> {
    wire.format.broadcast(topic, event, payload).map(|encoded| encoded.into_frame_for(wire))
}

/// Encodes a broadcast that stands for `n` updates as a complete WebSocket frame.
///
/// # Errors
/// See [`WireFormat::conflated`].
pub fn conflated_frame(wire: Wire, topic: &str, event: &str, payload: &Payload, n: u64) -> Result<Bytes, EncodeError> {
    wire.format.conflated(topic, event, payload, n).map(|encoded| encoded.into_frame_for(wire))
}

/// A message with a JSON payload, independent of the format.
struct Text<'a> {
    join_ref: Option<&'a Ref>,
    msg_ref: Option<&'a Ref>,
    topic: &'a str,
    event: &'a str,
    /// The parts of one JSON text.
    payload: [&'a [u8]; 3],
}

impl<'a> Text<'a> {
    fn shared(topic: &'a str, event: &'a str, payload: [&'a [u8]; 3]) -> Self {
        Self { join_ref: None, msg_ref: None, topic, event, payload }
    }

    /// The length of the message if no character needs an escape.
    fn len_hint(&self) -> usize {
        const AROUND: usize = 48;
        let refs = [self.join_ref, self.msg_ref].into_iter().flatten().map(|one| one.as_json().len()).sum::<usize>();
        AROUND + refs + self.topic.len() + self.event.len() + self.payload.iter().map(|part| part.len()).sum::<usize>()
    }

    fn write_payload(&self, out: &mut Vec<u8>) {
        for part in self.payload {
            out.extend_from_slice(part);
        }
    }
}

fn write_ref(out: &mut Vec<u8>, reference: Option<&Ref>) {
    out.extend_from_slice(reference.map_or(b"null", Ref::as_json));
}
