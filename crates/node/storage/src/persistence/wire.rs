//! The requests to the store of another node, in protobuf.

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_cluster::{FolderMarks, FolderRecord, FolderRecords};
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};
use tickwire_store::{Entry, StoreStamp};

/// Asks for an answer as soon as all earlier changes are in the node's store.
#[derive(Debug)]
pub struct AwaitSaved {
    /// Whether that includes the bars that are not due to be saved yet.
    pub(super) flush: bool,
}

impl Request for AwaitSaved {
    type Answer = ();
    const NUMBER: u32 = 11;
    const ANSWER_NUMBER: u32 = 2;

    fn lane(&self) -> Lane {
        Lane::Control
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(&pb::ServerSavedRequest { flush: self.flush }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        Some(Self { flush: pb::ServerSavedRequest::decode(body).ok()?.flush })
    }

    fn encode_answer((): &(), _: &mut BytesMut) {}

    fn decode_answer(_: Bytes) -> Option<Self::Answer> {
        Some(())
    }
}

/// Sends a node the register of data directories, or bars to save in its own.
#[derive(Debug)]
pub struct ShareDirectories {
    pub(super) records: FolderRecords,
    pub(super) rows: Vec<Entry>,
}

#[derive(Debug)]
pub enum DirectoryAnswer {
    /// With all that the node knows now.
    Saved(FolderRecords),
    Refused,
    NoDirectory,
}

impl Request for ShareDirectories {
    type Answer = DirectoryAnswer;
    const NUMBER: u32 = 26;
    const ANSWER_NUMBER: u32 = 25;

    fn lane(&self) -> Lane {
        if self.rows.is_empty() { Lane::Control } else { Lane::Bulk }
    }

    fn encode(&self, body: &mut BytesMut) {
        let rows = rows_to_wire(&self.rows);
        write_message(&pb::ServerFolderRequest { register: Some(records_to_wire(&self.records)), rows }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let pb::ServerFolderRequest { register, rows } = pb::ServerFolderRequest::decode(body).ok()?;
        Some(Self { records: records_from_wire(register?), rows: rows_from_wire(rows) })
    }

    fn encode_answer(answer: &DirectoryAnswer, body: &mut BytesMut) {
        let answer = match answer {
            DirectoryAnswer::Saved(records) => {
                pb::ServerFolder { register: Some(records_to_wire(records)), refused: false }
            }
            DirectoryAnswer::Refused => pb::ServerFolder { register: None, refused: true },
            DirectoryAnswer::NoDirectory => pb::ServerFolder::default(),
        };
        write_message(&answer, body);
    }

    fn decode_answer(body: Bytes) -> Option<DirectoryAnswer> {
        Some(match pb::ServerFolder::decode(body).ok()? {
            pb::ServerFolder { refused: true, .. } => DirectoryAnswer::Refused,
            pb::ServerFolder { register: Some(register), .. } => DirectoryAnswer::Saved(records_from_wire(register)),
            pb::ServerFolder { register: None, .. } => DirectoryAnswer::NoDirectory,
        })
    }
}

pub(super) fn encode_records(records: &FolderRecords) -> Bytes {
    records_to_wire(records).encode_to_vec().into()
}

pub(super) fn decode_records(row: Bytes) -> Option<FolderRecords> {
    pb::FolderRegister::decode(row).ok().map(records_from_wire)
}

fn records_to_wire(records: &FolderRecords) -> pb::FolderRegister {
    let records =
        records.clone().into_iter().map(|(node, record)| {
            let FolderRecord {
                marks: FolderMarks { newest, first, found, created },
                seen,
                losses,
                retirements,
                forgotten,
            } = record;
            let losses =
                losses.into_iter().map(|(returned, lacked)| pb::folder_register::Loss { returned, lacked }).collect();
            let retirements = Vec::from_iter(retirements);
            pb::folder_register::Record { node, created, found, first, newest, seen, losses, retirements, forgotten }
        });
    pb::FolderRegister { records: records.collect() }
}

fn records_from_wire(register: pb::FolderRegister) -> FolderRecords {
    let records = register.records.into_iter().map(|record| {
        let pb::folder_register::Record { node, created, found, first, newest, seen, losses, retirements, forgotten } =
            record;
        let marks = FolderMarks { newest, first, found, created };
        let losses = losses.into_iter().map(|loss| (loss.returned, loss.lacked)).collect();
        (node, FolderRecord { marks, seen, losses, retirements: retirements.into_iter().collect(), forgotten })
    });
    records.collect()
}

pub(crate) fn rows_to_wire(rows: &[Entry]) -> Vec<pb::server_folder_request::Row> {
    let row = |Entry { key, stamp: StoreStamp { clock, seq, .. }, value }| pb::server_folder_request::Row {
        key,
        clock,
        seq,
        value,
    };
    rows.iter().cloned().map(row).collect()
}

pub(crate) fn rows_from_wire(rows: Vec<pb::server_folder_request::Row>) -> Vec<Entry> {
    let row = |pb::server_folder_request::Row { key, clock, seq, value }| Entry {
        key,
        stamp: StoreStamp { clock, seq, ..StoreStamp::default() },
        value,
    };
    rows.into_iter().map(row).collect()
}
