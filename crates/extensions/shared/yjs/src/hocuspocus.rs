//! The messages of `@hocuspocus/provider`, version 2 to 4.
//!
//! One connection carries many documents, so each message begins with the name of its document. The rest of types 0, 1
//! and 3 is the same as in `y-protocols`.
//!
//! # Order of messages
//!
//! 1. For each document, the client sends [`Message::Token`], [`SyncMessage::Step1`] and its awareness state. It does
//!    not wait between them, so the server must keep the later ones until it has checked the token. Version 2 sends no
//!    token if it has none.
//! 2. The server answers with [`Message::Authenticated`] or [`Message::PermissionDenied`]. After a refusal the
//!    connection stays open for other documents.
//! 3. The server sends [`SyncMessage::Step2`] and its own [`SyncMessage::Step1`], which the client answers with a
//!    `Step2`.
//! 4. The server answers each `Step2` and each `Update` of the client with [`Message::SyncStatus`]: `true` once it has
//!    the change, `false` if the client may only read. The client counts its unsaved changes with it, and begins at 1
//!    for the `Step2`. It does not count a `Step2` that answers a later `Step1`.
//! 5. Either side ends a document with [`Message::Close`]. Version 2 throws an error when it gets one, so a server uses
//!    [`Message::PermissionDenied`].

#[cfg(doc)]
use crate::SyncMessage;
use crate::{DecodeError, read::Reader, write};

/// A WebSocket message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Frame<'a> {
    /// Asks whether the connection works. Only version 4 answers, and older ones fail to read it.
    /// [`crate::Message::KEEP_ALIVE`] works with all.
    Ping,
    /// The response to a ping.
    Pong,
    /// A message of a document.
    Message {
        /// The name as the client writes it. Answers must repeat it. [`document_name`] removes the session.
        name: &'a str,
        /// The message.
        message: Message<'a>,
    },
}

/// A message of one document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Message<'a> {
    /// Changes, cursors, and the request for all cursors.
    Shared(crate::Message<'a>),
    /// The client's credential, empty if it has none.
    Token(&'a str),
    /// The token is not valid for the document.
    PermissionDenied(&'a str),
    /// The token is valid.
    Authenticated(Scope),
    /// A text that has nothing to do with the document.
    Stateless(&'a str),
    /// A text for all clients of the document. Only servers send it to each other.
    BroadcastStateless(&'a str),
    /// Ends the document on this connection. Clients give no reason.
    Close(&'a str),
    /// Whether the server has the last change.
    SyncStatus(bool),
    /// A type that this version does not know. Ignore it.
    Unknown(u64),
}

/// The permissions of a client for a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Read and change it.
    ReadWrite,
    /// Read it.
    ReadOnly,
}

const AUTH: u64 = 2;
const SYNC_REPLY: u64 = 4;
const STATELESS: u64 = 5;
const BROADCAST_STATELESS: u64 = 6;
const CLOSE: u64 = 7;
const SYNC_STATUS: u64 = 8;
const PING: u8 = 9;
const PONG: u8 = 10;

/// The name of the document without the session, which clients with `sessionAwareness` append after U+0000.
#[must_use]
pub fn document_name(name: &str) -> &str {
    name.split_once('\0').map_or(name, |(document, _)| document)
}

impl<'a> Frame<'a> {
    /// Reads a WebSocket message. Bytes after its end are ignored, because newer clients add fields, such as their
    /// version after the token.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        match bytes {
            [PING] => return Ok(Self::Ping),
            [PONG] => return Ok(Self::Pong),
            _ => {}
        }
        let mut reader = Reader(bytes);
        let name = reader.var_str()?;
        let message = Message::read(&mut reader)?;
        Ok(Self::Message { name, message })
    }

    /// The WebSocket message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Self::Ping => vec![PING],
            Self::Pong => vec![PONG],
            Self::Message { name, message } => {
                let mut to = Vec::with_capacity(name.len() + 16);
                write::var_bytes(&mut to, name.as_bytes());
                message.write(&mut to);
                to
            }
        }
    }
}

/// Turns an encoded [`crate::Message`] into a WebSocket message of Hocuspocus. So a change is encoded once for all
/// clients.
#[must_use]
pub fn with_name(name: &str, message: &[u8]) -> Vec<u8> {
    let mut to = Vec::with_capacity(name.len() + message.len() + 4);
    write::var_bytes(&mut to, name.as_bytes());
    to.extend_from_slice(message);
    to
}

impl<'a> Message<'a> {
    fn read(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let kind = reader.var_uint()?;
        Ok(match kind {
            AUTH => match reader.var_uint()? {
                0 => Self::Token(reader.var_str()?),
                1 => Self::PermissionDenied(reader.var_str()?),
                2 => Self::Authenticated(match reader.var_str()? {
                    "read-write" => Scope::ReadWrite,
                    _ => Scope::ReadOnly,
                }),
                _ => Self::Unknown(kind),
            },
            // Servers answer each other with it. It has the same content as type 0.
            SYNC_REPLY => Self::read_shared(0, reader)?,
            STATELESS => Self::Stateless(reader.var_str()?),
            BROADCAST_STATELESS => Self::BroadcastStateless(reader.var_str()?),
            CLOSE if reader.is_empty() => Self::Close(""),
            CLOSE => Self::Close(reader.var_str()?),
            SYNC_STATUS => Self::SyncStatus(reader.u8()? == 1),
            _ => Self::read_shared(kind, reader)?,
        })
    }

    fn read_shared(kind: u64, reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        Ok(match crate::Message::read(kind, reader)? {
            crate::Message::Unknown(kind) => Self::Unknown(kind),
            shared => Self::Shared(shared),
        })
    }

    fn write(&self, to: &mut Vec<u8>) {
        let (kind, text) = match self {
            Self::Shared(message) => return message.write(to),
            Self::Unknown(kind) => return write::var_uint(to, *kind),
            Self::SyncStatus(is_saved) => {
                write::var_uint(to, SYNC_STATUS);
                return to.push(u8::from(*is_saved));
            }
            Self::Token(token) => return write_auth(to, 0, token),
            Self::PermissionDenied(reason) => return write_auth(to, 1, reason),
            Self::Authenticated(Scope::ReadWrite) => return write_auth(to, 2, "read-write"),
            Self::Authenticated(Scope::ReadOnly) => return write_auth(to, 2, "readonly"),
            Self::Stateless(text) => (STATELESS, text),
            Self::BroadcastStateless(text) => (BROADCAST_STATELESS, text),
            Self::Close(reason) => (CLOSE, reason),
        };
        write::var_uint(to, kind);
        write::var_bytes(to, text.as_bytes());
    }
}

fn write_auth(to: &mut Vec<u8>, kind: u64, text: &str) {
    write::var_uint(to, AUTH);
    write::var_uint(to, kind);
    write::var_bytes(to, text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Message as Shared, SyncMessage};

    fn of_doc(message: Message<'_>) -> Frame<'_> {
        Frame::Message { name: "doc", message }
    }

    /// The first seven are from `@hocuspocus/provider` 4.8.
    #[test]
    fn messages_are_read_as_clients_write_them() {
        let frames: [(&[u8], Frame<'_>); 8] = [
            (b"\x03doc\x02\0\x06secret\x054.8.0", of_doc(Message::Token("secret"))),
            (b"\x03doc\0\0\x01\0", of_doc(Message::Shared(Shared::Sync(SyncMessage::Step1(&[0]))))),
            (b"\x03doc\0\x01\x02\0\0", of_doc(Message::Shared(Shared::Sync(SyncMessage::Step2(&[0, 0]))))),
            (b"\x03doc\x01\x06\x01\x01\0\x02{}", of_doc(Message::Shared(Shared::Awareness(b"\x01\x01\0\x02{}")))),
            (b"\x03doc\x05\x02yo", of_doc(Message::Stateless("yo"))),
            (b"\x03doc\x07", of_doc(Message::Close(""))),
            (b"\x0a", Frame::Pong),
            (b"\x03doc\x04\0\x01\0", of_doc(Message::Shared(Shared::Sync(SyncMessage::Step1(&[0]))))),
        ];
        for (bytes, frame) in frames {
            assert_eq!(Frame::decode(bytes), Ok(frame));
        }
    }

    /// The provider was seen to react to each.
    #[test]
    fn answers_are_written_as_clients_read_them() {
        let frames: [(Frame<'_>, &[u8]); 8] = [
            (of_doc(Message::Authenticated(Scope::ReadWrite)), b"\x03doc\x02\x02\x0aread-write"),
            (of_doc(Message::Authenticated(Scope::ReadOnly)), b"\x03doc\x02\x02\x08readonly"),
            (of_doc(Message::PermissionDenied("no")), b"\x03doc\x02\x01\x02no"),
            (of_doc(Message::SyncStatus(true)), b"\x03doc\x08\x01"),
            (of_doc(Message::SyncStatus(false)), b"\x03doc\x08\0"),
            (of_doc(Message::Close("bye")), b"\x03doc\x07\x03bye"),
            (of_doc(Message::Shared(Shared::KEEP_ALIVE)), b"\x03doc\x01\x01\0"),
            (Frame::Ping, b"\x09"),
        ];
        for (frame, bytes) in frames {
            assert_eq!(frame.encode(), bytes);
            assert_eq!(Frame::decode(bytes), Ok(frame));
        }
        assert_eq!(with_name("doc", &Shared::KEEP_ALIVE.encode()), b"\x03doc\x01\x01\0");
    }

    #[test]
    fn session_is_not_part_of_the_document_name() {
        assert_eq!(document_name("doc\0k3x"), "doc");
        assert_eq!(document_name("doc"), "doc");
    }

    #[test]
    fn unknown_types_are_reported_and_wrong_lengths_refused() {
        assert_eq!(Frame::decode(b"\x03doc\x63"), Ok(of_doc(Message::Unknown(99))));
        assert_eq!(Frame::decode(b"\x03doc\x02\x09"), Ok(of_doc(Message::Unknown(2))));
        assert_eq!(Frame::decode(b"\x09doc"), Err(DecodeError::Truncated { claimed: 9, left: 3 }));
        assert!(Frame::decode(b"\x03doc").is_err() && Frame::decode(b"").is_err());
    }
}
