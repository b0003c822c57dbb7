use futures_util::{FutureExt as _, future::ready};
use prost::Message as _;
use tickwire_proto::mesh::v1::{ServerResponse, server_response};

use super::*;
use crate::NodeId;

/// Its answer is the field `shared` of `ServerResponse`, which has plain bytes.
struct Echo(Bytes);

impl Request for Echo {
    type Answer = Bytes;
    const NUMBER: u32 = 16;
    const ANSWER_NUMBER: u32 = 15;

    fn lane(&self) -> Lane {
        Lane::Control
    }

    fn encode(&self, body: &mut BytesMut) {
        body.extend_from_slice(&self.0);
    }

    fn decode(body: Bytes) -> Option<Self> {
        (body != "malformed").then_some(Self(body))
    }

    fn encode_answer(answer: &Bytes, body: &mut BytesMut) {
        body.extend_from_slice(answer);
    }

    fn decode_answer(body: Bytes) -> Option<Bytes> {
        Some(body)
    }
}

fn echoing() -> Handlers {
    let mut handlers = Handlers::default();
    handlers.serve(|_, Echo(bytes)| ready(bytes));
    handlers
}

fn answer(request: Bytes) -> Bytes {
    echoing().request(&NodeId::new("a", 1), request).now_or_never().unwrap()
}

#[test]
fn envelope_has_the_bytes_of_the_generated_types() {
    for length in [0, 1, 127, 128, 20_000] {
        let bytes = Bytes::from(vec![7; length]);
        let answer = answer(encode_request(&Echo(bytes.clone())));
        let generated = ServerResponse { body: Some(server_response::Body::Shared(bytes.clone())) };
        assert_eq!(answer, generated.encode_to_vec());
        assert_eq!(decode_answer::<Echo>(answer), Some(bytes));
    }
}

#[test]
fn unknown_and_malformed_requests_get_an_empty_answer() {
    let whole = encode_request(&Echo("hello".into()));
    let unknown = Bytes::from_static(&[0x0a, 0]);
    for request in [Bytes::new(), unknown, whole.slice(..whole.len() - 1), encode_request(&Echo("malformed".into()))] {
        let answer = answer(request);
        assert!(answer.is_empty());
        assert_eq!(decode_answer::<Echo>(answer), None);
    }
}

#[test]
#[should_panic(expected = "two requests have the number 16")]
fn number_is_served_once() {
    echoing().serve(|_, Echo(bytes)| ready(bytes));
}
