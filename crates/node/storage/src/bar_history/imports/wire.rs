//! The requests for imported bars between nodes, in protobuf.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_bars::{BarImport, ImportCounts, Interval};
use tickwire_history::charts::SeriesName;
use tickwire_proto::mesh::{
    v1 as pb,
    v1::server_import_request::{Body, Read, Save},
};
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};
use tickwire_store::Entry;

use super::ImportError;
use crate::persistence::wire::{rows_from_wire, rows_to_wire};

#[derive(Debug)]
pub enum ImportRequest {
    /// Reads the rows that name the next series.
    List {
        after: Option<SeriesName>,
    },
    Read(RowsQuery),
    /// The node notes the series that the rows name. With `keep`, it saves them too.
    Save {
        rows: Vec<Entry>,
        keep: bool,
    },
    /// To the owner of the symbol.
    Apply(SeriesName, BarImport),
}

/// The newest `limit` rows of a time.
#[derive(Debug, Clone)]
pub struct RowsQuery {
    pub(super) name: SeriesName,
    pub(super) interval: Interval,
    pub(super) time: Range<i64>,
    pub(super) limit: usize,
}

#[derive(Debug, Default)]
pub struct ImportAnswer {
    pub(super) rows: Vec<Entry>,
    pub(super) counts: ImportCounts,
}

impl Request for ImportRequest {
    type Answer = Result<ImportAnswer, ImportError>;
    const NUMBER: u32 = 33;
    const ANSWER_NUMBER: u32 = 33;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        let (name, request) = match self {
            Self::List { after } => (after.as_ref(), Body::List(pb::ServerDone {})),
            Self::Read(RowsQuery { name, interval, time, limit }) => {
                let time = Some(pb::TimeRange { from: time.start, to: time.end });
                let limit = u32::try_from(*limit).unwrap_or(u32::MAX);
                (Some(name), Body::Read(Read { seconds: interval.seconds(), time, limit }))
            }
            Self::Save { rows, keep } => (None, Body::Save(Save { rows: rows_to_wire(rows), keep: *keep })),
            Self::Apply(name, import) => (Some(name), Body::Apply(import.to_wire())),
        };
        let series = name.map(ToString::to_string).unwrap_or_default();
        write_message(&pb::ServerImportRequest { series, body: Some(request) }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let pb::ServerImportRequest { series, body } = pb::ServerImportRequest::decode(body).ok()?;
        let name = SeriesName::parse(&series);
        Some(match body? {
            Body::List(_) => Self::List { after: name },
            Body::Read(Read { seconds, time, limit }) => Self::Read(RowsQuery {
                name: name?,
                interval: Interval::from_seconds(seconds)?,
                time: time.map(|time| time.from..time.to)?,
                limit: limit.try_into().ok()?,
            }),
            Body::Save(Save { rows, keep }) => Self::Save { rows: rows_from_wire(rows), keep },
            Body::Apply(import) => Self::Apply(name?, BarImport::from_wire(&import)?),
        })
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        let message = match answer {
            Ok(ImportAnswer { rows, counts }) => {
                let ImportCounts { added, replaced, removed, skipped, changed_closes } = *counts;
                pb::ServerImports {
                    rows: rows_to_wire(rows),
                    added,
                    replaced,
                    removed,
                    skipped,
                    changed_closes,
                    ..Default::default()
                }
            }
            Err(error) => {
                pb::ServerImports { error: error.code().to_owned(), message: error.to_string(), ..Default::default() }
            }
        };
        write_message(&message, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        let pb::ServerImports { rows, added, replaced, removed, skipped, changed_closes, error, message } =
            pb::ServerImports::decode(body).ok()?;
        let answer = ImportAnswer {
            rows: rows_from_wire(rows),
            counts: ImportCounts { added, replaced, removed, skipped, changed_closes },
        };
        Some(if error.is_empty() { Ok(answer) } else { Err(ImportError::from_code(&error, message)) })
    }
}

/// An import with kept times. It is a request of its own, because a node that overlooked them would remove their bars.
#[derive(Debug)]
pub struct ReplacePeriods(pub(super) ImportRequest);

impl Request for ReplacePeriods {
    type Answer = Result<ImportAnswer, ImportError>;
    const NUMBER: u32 = 34;
    const ANSWER_NUMBER: u32 = ImportRequest::ANSWER_NUMBER;

    fn lane(&self) -> Lane {
        self.0.lane()
    }

    fn encode(&self, body: &mut BytesMut) {
        self.0.encode(body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        ImportRequest::decode(body).map(Self)
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        ImportRequest::encode_answer(answer, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        ImportRequest::decode_answer(body)
    }
}
