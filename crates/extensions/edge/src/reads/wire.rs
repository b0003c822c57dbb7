//! The request of an edge node for the bars of any time, in protobuf.

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_bars::{SeriesAnswer, decode_series_answer, encode_series_answer};
use tickwire_history::charts::wire::{ReadBars, bars_request, read_bars_request};
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};

/// The answer has the bars, and the nodes that did not respond. It is `None` if the core cluster cannot read the bars at
/// the moment.
#[derive(Debug)]
pub struct ReadHistory(pub(super) ReadBars);

impl Request for ReadHistory {
    type Answer = Option<(SeriesAnswer, Vec<String>)>;
    const NUMBER: u32 = 24;
    const ANSWER_NUMBER: u32 = 23;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(&bars_request(&self.0), body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        read_bars_request(pb::ServerBarsRequest::decode(body).ok()?).map(Self)
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        let (bars, missing) =
            answer.as_ref().map(|(bars, missing)| (encode_series_answer(bars), missing.clone())).unzip();
        write_message(&pb::ServerBarHistory { bars, missing: missing.unwrap_or_default() }, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        let pb::ServerBarHistory { bars, missing } = pb::ServerBarHistory::decode(body).ok()?;
        Some(bars.map(decode_series_answer).transpose().ok()?.map(|bars| (bars, missing)))
    }
}
