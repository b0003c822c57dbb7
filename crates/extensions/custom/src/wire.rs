//! The requests of custom code to other nodes, in protobuf.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Lane, TraceContext,
    requests::{Request, write_message},
};

use super::{
    Error,
    calls::{CODES, CallRequest},
    error::FAILED,
};

impl Request for CallRequest {
    type Answer = Result<Bytes, Error>;
    const NUMBER: u32 = 18;
    const ANSWER_NUMBER: u32 = 17;

    /// Quotes, claims and broadcasts never wait for this lane.
    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        let Self { name, arguments, deadline, by_operator, trace } = self.clone();
        let deadline_ms = u64::try_from(deadline.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX);
        let trace = trace.map(TraceContext::to_bytes).unwrap_or_default().into();
        write_message(&pb::ServerCall { name, arguments, deadline_ms, by_operator, trace }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let pb::ServerCall { name, arguments, deadline_ms, by_operator, trace } = pb::ServerCall::decode(body).ok()?;
        let deadline = Duration::from_millis(deadline_ms);
        Some(Self { name, arguments, deadline, by_operator, trace: TraceContext::from_bytes(&trace) })
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        let called = match answer {
            Ok(answer) => pb::ServerCalled { answer: answer.clone(), ..Default::default() },
            Err(error) => {
                pb::ServerCalled { answer: Bytes::new(), error: error.code().to_owned(), message: error.to_string() }
            }
        };
        write_message(&called, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        let pb::ServerCalled { answer, error, message } = pb::ServerCalled::decode(body).ok()?;
        let code = CODES.into_iter().find(|code| *code == error).unwrap_or(FAILED);
        Some(if error.is_empty() { Ok(answer) } else { Err(Error::new(code, message)) })
    }
}
