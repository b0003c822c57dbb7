//! The request to close sockets, in protobuf.

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_channels::survey::SocketNumber;
use tickwire_proto::mesh::v1::{self as pb, server_disconnect::Whose};
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};

use super::SocketSelector;

impl Request for SocketSelector {
    type Answer = ();
    const NUMBER: u32 = 2;
    const ANSWER_NUMBER: u32 = 2;

    fn lane(&self) -> Lane {
        Lane::Control
    }

    fn encode(&self, body: &mut BytesMut) {
        let whose = match self.clone() {
            Self::User(user) => Whose::User(user),
            Self::Id(id) => Whose::Id(id),
            Self::Number(SocketNumber { worker, number }) => {
                Whose::Socket(pb::ServerSocketNumber { worker: worker.into(), number })
            }
        };
        write_message(&pb::ServerDisconnect { whose: Some(whose), version: 0 }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        Some(match pb::ServerDisconnect::decode(body).ok()?.whose? {
            Whose::User(user) => Self::User(user),
            Whose::Id(id) => Self::Id(id),
            Whose::Socket(pb::ServerSocketNumber { worker, number }) => {
                Self::Number(SocketNumber { worker: u16::try_from(worker).ok()?, number })
            }
        })
    }

    fn encode_answer((): &(), _: &mut BytesMut) {}

    fn decode_answer(_: Bytes) -> Option<Self::Answer> {
        Some(())
    }
}
