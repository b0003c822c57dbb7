//! Converts the queries of derived topics and their answers to protobuf and back.

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_market::{
    Symbol,
    bars::{BarsQuery, decode_answer as decode_bars, encode_answer as encode_bars},
    statistics::{Statistics, decode_statistics, encode_statistics},
};
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};

use super::source::{DerivedAnswer, DerivedQuery, QUERIES_MAX};
use crate::quotes::wire::{bars_request, read_bars_request};

/// Reads what derived topics need. The answers are in the order of the queries.
#[derive(Debug)]
pub(crate) struct ReadDerived(pub(super) Vec<DerivedQuery>);

impl Request for ReadDerived {
    type Answer = Vec<DerivedAnswer>;
    const NUMBER: u32 = 12;
    const ANSWER_NUMBER: u32 = 11;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(&to_request(&self.0), body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        from_request(pb::ServerDerivedRequest::decode(body).ok()?).map(Self)
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        write_message(&to_response(answer), body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        from_response(pb::ServerDerived::decode(body).ok()?)
    }
}

fn to_request(queries: &[DerivedQuery]) -> pb::ServerDerivedRequest {
    use pb::server_derived_request::{Query, query::Query as Body};
    let query = |query: &DerivedQuery| match query {
        DerivedQuery::Bars { symbol, query } => Body::Bars(bars_request(symbol, query)),
        DerivedQuery::Statistics(symbol) => Body::Statistics(symbol.as_str().to_owned()),
        DerivedQuery::Movers { limit } => Body::Movers(u32::try_from(*limit).unwrap_or(u32::MAX)),
    };
    pb::ServerDerivedRequest { queries: queries.iter().map(|it| Query { query: Some(query(it)) }).collect() }
}

/// `None` if a query is malformed or unknown, or if there are too many.
fn from_request(request: pb::ServerDerivedRequest) -> Option<Vec<DerivedQuery>> {
    use pb::server_derived_request::query::Query as Body;
    if request.queries.len() > QUERIES_MAX {
        return None;
    }
    let query = |query: pb::server_derived_request::Query| {
        Some(match query.query? {
            Body::Bars(bars) => {
                let (symbol, query): (Symbol, BarsQuery) = read_bars_request(bars)?;
                DerivedQuery::Bars { symbol, query }
            }
            Body::Statistics(symbol) => DerivedQuery::Statistics(Symbol::new(&symbol).ok()?),
            Body::Movers(limit) => DerivedQuery::Movers { limit: limit as usize },
            Body::Active(_) => return None,
        })
    };
    request.queries.into_iter().map(query).collect()
}

fn to_response(answers: &[DerivedAnswer]) -> pb::ServerDerived {
    use pb::server_derived::{Answer, Mover, Movers, answer::Answer as Body};
    let mover = |(symbol, statistics): &(Symbol, Statistics)| Mover {
        symbol: symbol.as_str().to_owned(),
        statistics: encode_statistics(Some(statistics)),
        traded: Bytes::new(),
    };
    let answer = |answer: &DerivedAnswer| match answer {
        DerivedAnswer::Elsewhere => Body::Elsewhere(true),
        DerivedAnswer::Bars(bars) => Body::Bars(encode_bars(bars)),
        DerivedAnswer::Statistics(statistics) => Body::Statistics(encode_statistics(statistics.as_ref())),
        DerivedAnswer::Movers(movers) => Body::Movers(Movers { movers: movers.iter().map(mover).collect() }),
    };
    pb::ServerDerived {
        answers: answers.iter().map(|it| Answer { answer: Some(answer(it)), traded: Bytes::new() }).collect(),
    }
}

fn from_response(response: pb::ServerDerived) -> Option<Vec<DerivedAnswer>> {
    use pb::server_derived::answer::Answer as Body;
    let mover = |mover: pb::server_derived::Mover| {
        Some((Symbol::new(&mover.symbol).ok()?, decode_statistics(mover.statistics).ok()??))
    };
    let answer = |answer: pb::server_derived::Answer| {
        Some(match answer.answer? {
            Body::Elsewhere(_) => DerivedAnswer::Elsewhere,
            Body::Bars(bars) => DerivedAnswer::Bars(decode_bars(bars).ok()?),
            Body::Statistics(statistics) => DerivedAnswer::Statistics(decode_statistics(statistics).ok()?),
            Body::Movers(movers) => DerivedAnswer::Movers(movers.movers.into_iter().map(mover).collect::<Option<_>>()?),
        })
    };
    response.answers.into_iter().map(answer).collect()
}
