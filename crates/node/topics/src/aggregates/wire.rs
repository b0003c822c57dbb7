//! Converts the queries of derived topics and their answers to protobuf and back.

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_bars::{TradeBar, decode_series_answer as decode_bars, encode_series_answer as encode_bars};
use tickwire_history::charts::{
    LastImport,
    wire::{bars_request, read_bars_request},
};
use tickwire_market::{
    Symbol, TradingDay,
    statistics::{
        Statistics, decode_active_statistics, decode_statistics, decode_traded, encode_active_statistics,
        encode_statistics, encode_traded,
    },
};
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};

use super::{
    day_leaders::DayLeaders,
    source::{DerivedAnswer, DerivedQuery, QUERIES_MAX, Ranking},
};
use crate::quotes::{
    SymbolStatistics,
    wire::{day_from_wire, day_to_wire, days_from_wire, days_to_wire},
};

/// Reads what derived topics need. The answers are in the order of the queries.
#[derive(Debug)]
pub struct ReadDerived(pub Vec<DerivedQuery>);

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
        DerivedQuery::Bars(bars) => Body::Bars(bars_request(bars)),
        DerivedQuery::Statistics(symbol) => Body::Statistics(symbol.as_str().to_owned()),
        DerivedQuery::Movers(Ranking { limit, .. }) | DerivedQuery::DayLeaders(Ranking { limit, .. }) => {
            Body::Movers(u32::try_from(*limit).unwrap_or(u32::MAX))
        }
        DerivedQuery::Active(Ranking { limit, .. }) => Body::Active(u32::try_from(*limit).unwrap_or(u32::MAX)),
    };
    let whole = |it: &DerivedQuery| Query {
        query: Some(query(it)),
        of_copies: it.ranks_copies(),
        by_day: matches!(it, DerivedQuery::DayLeaders { .. }),
    };
    pb::ServerDerivedRequest { queries: queries.iter().map(whole).collect() }
}

/// `None` if a query is malformed or unknown, or if there are too many.
fn from_request(request: pb::ServerDerivedRequest) -> Option<Vec<DerivedQuery>> {
    use pb::server_derived_request::query::Query as Body;
    if request.queries.len() > QUERIES_MAX {
        return None;
    }
    let query = |query: pb::server_derived_request::Query| {
        let ranking = |limit: u32| Ranking { limit: limit as usize, of_copies: query.of_copies };
        Some(match query.query? {
            Body::Bars(bars) => DerivedQuery::Bars(read_bars_request(bars)?),
            Body::Statistics(symbol) => DerivedQuery::Statistics(Symbol::new(&symbol).ok()?),
            Body::Movers(limit) if query.by_day => DerivedQuery::DayLeaders(ranking(limit)),
            Body::Movers(limit) => DerivedQuery::Movers(ranking(limit)),
            Body::Active(limit) => DerivedQuery::Active(ranking(limit)),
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
    let active = |(symbol, traded): &(Symbol, TradeBar)| Mover {
        symbol: symbol.as_str().to_owned(),
        statistics: Bytes::new(),
        traded: encode_traded(Some(traded)),
    };
    let answer = |answer: &DerivedAnswer| {
        let mut traded = Bytes::new();
        let mut days = None;
        let mut last_import = None;
        let body = match answer {
            DerivedAnswer::Elsewhere => Body::Elsewhere(true),
            DerivedAnswer::Bars { read, import, .. } => {
                last_import = import.as_ref().map(|LastImport { version, changed }| pb::server_derived::Import {
                    version: *version,
                    from: changed.start,
                    to: changed.end,
                });
                Body::Bars(encode_bars(read))
            }
            DerivedAnswer::Statistics(statistics) => {
                traded = encode_traded(statistics.traded.as_deref());
                days = days_to_wire(statistics);
                Body::Statistics(encode_active_statistics(statistics.mid.as_ref(), statistics.activity))
            }
            DerivedAnswer::Movers(movers, _) => Body::Movers(Movers { movers: movers.iter().map(mover).collect() }),
            DerivedAnswer::Active(symbols, _) => Body::Movers(Movers { movers: symbols.iter().map(active).collect() }),
            DerivedAnswer::DayLeaders(leaders, _) => Body::DayLeaders(leaders_to_wire(leaders)),
        };
        Answer {
            answer: Some(body),
            traded,
            days,
            last_import,
            stale: stale_to_wire(answer),
            is_over: matches!(answer, DerivedAnswer::Bars { is_over: true, .. }),
        }
    };
    pb::ServerDerived { answers: answers.iter().map(answer).collect() }
}

fn stale_to_wire(answer: &DerivedAnswer) -> Vec<String> {
    match answer {
        DerivedAnswer::Movers(_, stale) | DerivedAnswer::Active(_, stale) | DerivedAnswer::DayLeaders(_, stale) => {
            stale.iter().map(ToString::to_string).collect()
        }
        DerivedAnswer::Elsewhere | DerivedAnswer::Bars { .. } | DerivedAnswer::Statistics(_) => Vec::new(),
    }
}

/// An empty list of active symbols is read as an empty list of movers.
fn from_response(response: pb::ServerDerived) -> Option<Vec<DerivedAnswer>> {
    use pb::server_derived::{Answer, Mover, Movers, answer::Answer as Body};
    let mover = |mover: Mover| Some((Symbol::new(&mover.symbol).ok()?, decode_statistics(mover.statistics).ok()??));
    let active = |mover: Mover| Some((Symbol::new(&mover.symbol).ok()?, decode_traded(mover.traded).ok()??));
    let answer = |Answer { answer, traded, days, is_over, last_import, stale }| {
        let stale = stale.iter().filter_map(|name| Symbol::new(name).ok()).collect();
        Some(match answer? {
            Body::Elsewhere(_) => DerivedAnswer::Elsewhere,
            Body::Bars(bars) => {
                let import = last_import.map(|it| LastImport { version: it.version, changed: it.from..it.to });
                DerivedAnswer::Bars { read: decode_bars(bars).ok()?, is_over, import }
            }
            Body::DayLeaders(leaders) => DerivedAnswer::DayLeaders(leaders_from_wire(leaders)?, stale),
            Body::Statistics(mid) => {
                let traded = decode_traded(traded).ok()?.map(Box::new);
                let (mid, activity) = decode_active_statistics(mid).ok()?;
                DerivedAnswer::Statistics(SymbolStatistics { mid, traded, activity, ..days_from_wire(days)? })
            }
            Body::Movers(Movers { movers }) if movers.iter().any(|mover| !mover.traded.is_empty()) => {
                DerivedAnswer::Active(movers.into_iter().map(active).collect::<Option<_>>()?, stale)
            }
            Body::Movers(Movers { movers }) => {
                DerivedAnswer::Movers(movers.into_iter().map(mover).collect::<Option<_>>()?, stale)
            }
        })
    };
    response.answers.into_iter().map(answer).collect()
}

fn leaders_to_wire(DayLeaders { date, symbols }: &DayLeaders) -> pb::server_derived::DayLeaders {
    let leader = |(symbol, day): &(Symbol, TradingDay)| pb::server_derived::DayLeader {
        symbol: symbol.as_str().to_owned(),
        day: Some(day_to_wire(day)),
    };
    pb::server_derived::DayLeaders { date: *date, symbols: symbols.iter().map(leader).collect() }
}

fn leaders_from_wire(leaders: pb::server_derived::DayLeaders) -> Option<DayLeaders> {
    let leader =
        |pb::server_derived::DayLeader { symbol, day }| Some((Symbol::new(&symbol).ok()?, day_from_wire(day?)?));
    Some(DayLeaders { date: leaders.date, symbols: leaders.symbols.into_iter().map(leader).collect::<Option<_>>()? })
}
