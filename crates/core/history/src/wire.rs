//! The request for the rows of another node, in protobuf.

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_market::Symbol;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};

use crate::recent_rows::{Row, SymbolRows};

/// Asks a node for the recent rows of symbols. It answers for the first of them, or for none if its store fails.
#[derive(Debug)]
pub struct ReadRecentRows(pub(crate) Vec<Symbol>);

impl Request for ReadRecentRows {
    type Answer = Vec<SymbolRows>;
    const NUMBER: u32 = 43;
    const ANSWER_NUMBER: u32 = 43;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(&pb::ServerRecentRowsRequest { symbols: self.0.iter().map(Symbol::to_string).collect() }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let names = pb::ServerRecentRowsRequest::decode(body).ok()?.symbols;
        names.iter().map(|name| Symbol::new(name).ok()).collect::<Option<_>>().map(Self)
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        let row = |Row { key, value }| pb::server_recent_rows::Row { key, value };
        let symbol = |rows: SymbolRows| pb::server_recent_rows::Symbol {
            later: rows.is_none(),
            rows: rows.into_iter().flatten().map(row).collect(),
        };
        write_message(&pb::ServerRecentRows { symbols: answer.iter().cloned().map(symbol).collect() }, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        let row = |pb::server_recent_rows::Row { key, value }| Row { key, value };
        let symbols = pb::ServerRecentRows::decode(body).ok()?.symbols;
        Some(
            symbols
                .into_iter()
                .map(|symbol| (!symbol.later).then(|| symbol.rows.into_iter().map(row).collect()))
                .collect(),
        )
    }
}
