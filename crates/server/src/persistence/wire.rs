//! The requests to the store of another node, in protobuf.

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};

use crate::quotes::wire::{ReadBars, bars_request, read_bars_request};

/// Asks for an answer as soon as all earlier changes are in the node's store.
#[derive(Debug)]
pub(crate) struct AwaitSaved;

/// Reads the rows with the bars of a symbol that the node has in its own store. The answer is `None` if the store does not work.
#[derive(Debug)]
pub(crate) struct ReadBarRows(pub(crate) ReadBars);

impl Request for AwaitSaved {
    type Answer = ();
    const NUMBER: u32 = 11;
    const ANSWER_NUMBER: u32 = 2;

    fn lane(&self) -> Lane {
        Lane::Control
    }

    fn encode(&self, _: &mut BytesMut) {}

    fn decode(_: Bytes) -> Option<Self> {
        Some(Self)
    }

    fn encode_answer((): &(), _: &mut BytesMut) {}

    fn decode_answer(_: Bytes) -> Option<Self::Answer> {
        Some(())
    }
}

impl Request for ReadBarRows {
    type Answer = Option<Vec<Bytes>>;
    const NUMBER: u32 = 13;
    const ANSWER_NUMBER: u32 = 12;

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
        write_message(&pb::ServerBarRows { failed: answer.is_none(), rows: answer.clone().unwrap_or_default() }, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        let pb::ServerBarRows { rows, failed } = pb::ServerBarRows::decode(body).ok()?;
        Some((!failed).then_some(rows))
    }
}

/// Asks for the marks in the folder of a node.
#[derive(Debug)]
pub(crate) struct ReadFolder;

/// All are 0 until the node has written its first mark.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FolderMarks {
    /// The last mark before this start of the node.
    pub(super) found: u64,
    /// The first mark of this start.
    pub(super) first: u64,
    pub(super) newest: u64,
}

#[derive(Debug)]
pub(crate) struct FolderReport {
    pub(super) marks: FolderMarks,
    /// The newest known mark of the node that asks.
    pub(super) yours: u64,
    /// The names of nodes that have lost data, and when this was noticed.
    pub(super) losses: Vec<(String, u64)>,
}

impl Request for ReadFolder {
    type Answer = FolderReport;
    const NUMBER: u32 = 26;
    const ANSWER_NUMBER: u32 = 25;

    fn lane(&self) -> Lane {
        Lane::Control
    }

    fn encode(&self, _: &mut BytesMut) {}

    fn decode(_: Bytes) -> Option<Self> {
        Some(Self)
    }

    fn encode_answer(answer: &FolderReport, body: &mut BytesMut) {
        let FolderMarks { found, first, newest } = answer.marks;
        let losses = answer.losses.iter().cloned().map(|(node, noticed_s)| pb::server_folder::Loss { node, noticed_s });
        write_message(&pb::ServerFolder { found, first, newest, yours: answer.yours, losses: losses.collect() }, body);
    }

    fn decode_answer(body: Bytes) -> Option<FolderReport> {
        let pb::ServerFolder { found, first, newest, yours, losses } = pb::ServerFolder::decode(body).ok()?;
        let losses = losses.into_iter().map(|loss| (loss.node, loss.noticed_s)).collect();
        Some(FolderReport { marks: FolderMarks { found, first, newest }, yours, losses })
    }
}
