//! The requests of operators to other nodes, in protobuf.

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};

use super::{Row, ViewQuery};

impl Request for ViewQuery {
    /// `None` if the node has no such view.
    type Answer = Option<Vec<Row>>;
    const NUMBER: u32 = 14;
    const ANSWER_NUMBER: u32 = 13;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        let Self { view, sort, reverse, filter, only, limit } = self.clone();
        let limit = u32::try_from(limit).unwrap_or(u32::MAX);
        write_message(&pb::ServerObserveRequest { view, sort, reverse, filter, only, limit }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let pb::ServerObserveRequest { view, sort, reverse, filter, only, limit } =
            pb::ServerObserveRequest::decode(body).ok()?;
        Some(Self { view, sort, reverse, filter, only, limit: limit as usize })
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        write_message(&pb::ServerObserved { rows: serde_json::to_vec(answer).unwrap_or_default().into() }, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        serde_json::from_slice(&pb::ServerObserved::decode(body).ok()?.rows).ok()
    }
}
