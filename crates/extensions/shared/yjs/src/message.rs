//! The messages of `y-protocols`, which all clients of Yjs share.

use crate::{DecodeError, read::Reader, write};

/// One message, which borrows its parts.
///
/// `y-websocket` sends each as one binary WebSocket message, `y-phoenix-channel` as the payload of a binary push, and
/// Hocuspocus after the name of the document (see [`hocuspocus`](crate::hocuspocus)).
///
/// # Order of messages
///
/// 1. After it has connected, a client sends [`SyncMessage::Step1`] with its state vector, and [`Message::Awareness`]
///    with its own state.
/// 2. The server answers with [`SyncMessage::Step2`]. The client regards itself as synchronised from then on.
/// 3. The server sends a [`SyncMessage::Step1`] too. The client answers with [`SyncMessage::Step2`], which contains the
///    changes it has made while it was offline.
/// 4. Later changes are [`SyncMessage::Update`] in both directions.
///
/// `y-phoenix-channel` joins a channel first. It sends step 1 as the event `yjs_sync` and everything else as `yjs`,
/// awaits no reply to either, and reads only pushes of the event `yjs`.
///
/// `y-websocket` and Hocuspocus reconnect if they have received no message for 30 seconds. Pings of WebSocket do not
/// count. Send [`KEEP_ALIVE`](Self::KEEP_ALIVE) to clients that have received nothing else for 15 seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Message<'a> {
    /// Changes of the document.
    Sync(SyncMessage<'a>),
    /// Cursors and other states of clients, for [`Awareness::apply`](crate::Awareness::apply).
    Awareness(&'a [u8]),
    /// The server refuses access, for this reason. `y-websocket` writes it to the console.
    PermissionDenied(&'a str),
    /// Asks for all states.
    QueryAwareness,
    /// A type that this version does not know. Ignore it.
    Unknown(u64),
}

/// Synchronises two copies of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncMessage<'a> {
    /// Asks for everything that is not covered by this state vector.
    Step1(&'a [u8]),
    /// The response, an update.
    Step2(&'a [u8]),
    /// A new update.
    Update(&'a [u8]),
}

const SYNC: u64 = 0;
const AWARENESS: u64 = 1;
const AUTH: u64 = 2;
const QUERY_AWARENESS: u64 = 3;
const PERMISSION_DENIED: u64 = 0;

impl<'a> Message<'a> {
    /// An awareness message without states. Clients only notice that the connection works.
    pub const KEEP_ALIVE: Self = Self::Awareness(&[0]);

    /// Reads a message. Bytes after its end are ignored, because newer clients may add fields.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader(bytes);
        let kind = reader.var_uint()?;
        if kind != AUTH {
            return Self::read(kind, &mut reader);
        }
        match reader.var_uint()? {
            PERMISSION_DENIED => Ok(Self::PermissionDenied(reader.var_str()?)),
            _ => Ok(Self::Unknown(kind)),
        }
    }

    /// Reads the types that Hocuspocus shares.
    pub(crate) fn read(kind: u64, reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        Ok(match kind {
            SYNC => match reader.var_uint()? {
                0 => Self::Sync(SyncMessage::Step1(reader.var_bytes()?)),
                1 => Self::Sync(SyncMessage::Step2(reader.var_bytes()?)),
                2 => Self::Sync(SyncMessage::Update(reader.var_bytes()?)),
                _ => Self::Unknown(kind),
            },
            AWARENESS => Self::Awareness(reader.var_bytes()?),
            QUERY_AWARENESS => Self::QueryAwareness,
            _ => Self::Unknown(kind),
        })
    }

    /// The message as clients read it.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut to = Vec::with_capacity(self.body().len() + 8);
        self.write(&mut to);
        to
    }

    /// Appends the message. [`Unknown`](Self::Unknown) has only a type.
    pub fn write(&self, to: &mut Vec<u8>) {
        match self {
            Self::Sync(sync) => {
                write::var_uint(to, SYNC);
                write::var_uint(to, sync.kind());
            }
            Self::Awareness(_) => write::var_uint(to, AWARENESS),
            Self::PermissionDenied(_) => {
                write::var_uint(to, AUTH);
                write::var_uint(to, PERMISSION_DENIED);
            }
            Self::QueryAwareness => return write::var_uint(to, QUERY_AWARENESS),
            Self::Unknown(kind) => return write::var_uint(to, *kind),
        }
        write::var_bytes(to, self.body());
    }

    fn body(&self) -> &'a [u8] {
        match self {
            Self::Sync(SyncMessage::Step1(body) | SyncMessage::Step2(body) | SyncMessage::Update(body))
            | Self::Awareness(body) => body,
            Self::PermissionDenied(reason) => reason.as_bytes(),
            Self::QueryAwareness | Self::Unknown(_) => &[],
        }
    }
}

impl SyncMessage<'_> {
    const fn kind(&self) -> u64 {
        match self {
            Self::Step1(_) => 0,
            Self::Step2(_) => 1,
            Self::Update(_) => 2,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first five are from `y-websocket` 3.1 and `y-phoenix-channel` 0.1.
    #[test]
    fn messages_are_read_and_written_as_clients_do() {
        let update = b"\x01\x01\x01\0\x04\x01\x01t\x01a\0";
        let messages: [(&[u8], Message<'_>); 8] = [
            (b"\0\0\x01\0", Message::Sync(SyncMessage::Step1(&[0]))),
            (b"\0\x01\x0b\x01\x01\x01\0\x04\x01\x01t\x01a\0", Message::Sync(SyncMessage::Step2(update))),
            (b"\0\x02\x0b\x01\x01\x01\0\x04\x01\x01t\x01a\0", Message::Sync(SyncMessage::Update(update))),
            (b"\x01\x06\x01\x01\0\x02{}", Message::Awareness(b"\x01\x01\0\x02{}")),
            (b"\x03", Message::QueryAwareness),
            (b"\x02\0\x02no", Message::PermissionDenied("no")),
            (b"\x01\x01\0", Message::KEEP_ALIVE),
            (b"\x64", Message::Unknown(100)),
        ];
        for (bytes, message) in messages {
            assert_eq!(Message::decode(bytes), Ok(message));
            assert_eq!(message.encode(), bytes);
        }
    }

    #[test]
    fn wrong_lengths_and_texts_are_refused() {
        let truncated = |claimed, left| Err(DecodeError::Truncated { claimed, left });
        assert_eq!(Message::decode(b""), truncated(1, 0));
        assert_eq!(Message::decode(b"\0\x02\x05ab"), truncated(5, 2));
        assert_eq!(Message::decode(b"\x01\xff\xff\xff\xff\x0f"), truncated(0xffff_ffff, 0));
        assert_eq!(Message::decode(&[0xff; 9]), Err(DecodeError::NumberTooLarge));
        assert_eq!(Message::decode(b"\x02\0\x01\xff"), Err(DecodeError::NotUtf8));
        assert_eq!(Message::decode(b"\0\x07"), Ok(Message::Unknown(0)));
    }
}
