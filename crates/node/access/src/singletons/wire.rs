//! The question for a singleton, in protobuf.

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_cluster::singleton::Stance;
use tickwire_proto::mesh::{v1 as pb, v1::server_singleton};
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};

/// Asks whether this node may run the singleton with this name.
#[derive(Debug)]
pub struct AskForSingleton(pub(super) String);

impl Request for AskForSingleton {
    type Answer = Stance;
    const NUMBER: u32 = 19;
    const ANSWER_NUMBER: u32 = 18;

    fn lane(&self) -> Lane {
        Lane::Control
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(&pb::ServerSingletonRequest { name: self.0.clone() }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        Some(Self(pb::ServerSingletonRequest::decode(body).ok()?.name))
    }

    fn encode_answer(answer: &Stance, body: &mut BytesMut) {
        let stance = match answer {
            Stance::Unknown => server_singleton::Stance::Unknown,
            Stance::Yields => server_singleton::Stance::Yields,
            Stance::Precedes => server_singleton::Stance::Precedes,
            Stance::Runs => server_singleton::Stance::Runs,
        };
        write_message(&pb::ServerSingleton { stance: stance.into() }, body);
    }

    fn decode_answer(body: Bytes) -> Option<Stance> {
        Some(match server_singleton::Stance::try_from(pb::ServerSingleton::decode(body).ok()?.stance) {
            Ok(server_singleton::Stance::Unknown) => Stance::Unknown,
            Ok(server_singleton::Stance::Yields) => Stance::Yields,
            // The stance of a newer version must not count as consent.
            Ok(server_singleton::Stance::Precedes) | Err(_) => Stance::Precedes,
            Ok(server_singleton::Stance::Runs) => Stance::Runs,
        })
    }
}
