//! The request for changed rows, in protobuf.

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_market::Symbol;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
    wire::{stamp_from_wire, stamp_to_wire},
};

use super::Row;

/// The most symbols that one request adds, and the most that it removes.
pub(super) const SYMBOLS_MAX: usize = 1_000;

/// Changes the symbols that a node follows, and waits for their rows. `ServerFollowRows` explains the fields.
#[derive(Debug)]
pub struct FollowRows {
    pub(super) number: u64,
    pub(super) follower: u64,
    pub(super) added: Vec<Symbol>,
    pub(super) removed: Vec<Symbol>,
    pub(super) lacks_answer: bool,
}

#[derive(Debug, Default)]
pub struct ChangedRows {
    pub(super) rows: Vec<(Symbol, Row)>,
    pub(super) unavailable: Vec<Symbol>,
    pub(super) is_unknown: bool,
    pub(super) has_more: bool,
}

impl Request for FollowRows {
    type Answer = ChangedRows;
    const NUMBER: u32 = 44;
    const ANSWER_NUMBER: u32 = 44;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        let Self { number, follower, lacks_answer, .. } = *self;
        let added = names(&self.added);
        let removed = names(&self.removed);
        write_message(&pb::ServerFollowRows { number, follower, added, removed, lacks_answer }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let pb::ServerFollowRows { number, follower, added, removed, lacks_answer } =
            pb::ServerFollowRows::decode(body).ok().filter(|it| it.added.len().max(it.removed.len()) <= SYMBOLS_MAX)?;
        Some(Self { number, follower, added: symbols(&added)?, removed: symbols(&removed)?, lacks_answer })
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        let row = |(symbol, row): &(Symbol, Row)| pb::server_changed_rows::Row {
            symbol: symbol.as_str().to_owned(),
            quote: row.quote.clone(),
            day: row.day.clone(),
            fields: row.fields.clone(),
            stamp: Some(stamp_to_wire(row.stamp)),
        };
        let answer = pb::ServerChangedRows {
            rows: answer.rows.iter().map(row).collect(),
            unavailable: names(&answer.unavailable),
            is_unknown: answer.is_unknown,
            has_more: answer.has_more,
        };
        write_message(&answer, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        // A slice would keep the whole answer in memory for as long as one of its symbols is silent.
        let own = |json: Bytes| Bytes::copy_from_slice(&json);
        let row = |pb::server_changed_rows::Row { symbol, quote, day, fields, stamp }| {
            let stamp = stamp_from_wire(&stamp?).ok()?;
            Some((Symbol::new(&symbol).ok()?, Row { quote: own(quote), stamp, day: own(day), fields: own(fields) }))
        };

        let pb::ServerChangedRows { rows, unavailable, is_unknown, has_more } =
            pb::ServerChangedRows::decode(body).ok()?;
        let rows = rows.into_iter().map(row).collect::<Option<_>>()?;
        Some(ChangedRows { rows, unavailable: symbols(&unavailable)?, is_unknown, has_more })
    }
}

fn names(symbols: &[Symbol]) -> Vec<String> {
    symbols.iter().map(|symbol| symbol.as_str().to_owned()).collect()
}

fn symbols(names: &[String]) -> Option<Vec<Symbol>> {
    names.iter().map(|name| Symbol::new(name).ok()).collect()
}
