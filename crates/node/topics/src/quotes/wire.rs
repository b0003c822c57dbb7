//! The requests for quotes, in protobuf. Large answers use the bulk lane, so that they do not delay interest
//! and claims.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_bars::{Amount, decode_series_answer as decode_bars, encode_series_answer as encode_bars};
use tickwire_history::charts::series_of;
use tickwire_market::{
    Decimal, Latest, NamedFields, SessionState, State, Status, Symbol, TradingDay, TradingDays, halt_from_wire,
    statistics::{decode_statistics, decode_traded, encode_statistics, encode_traded},
};
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
    wire::{stamp_from_wire, stamp_to_wire},
};

use super::{
    SymbolStatistics,
    list::LatestWithStatistics,
    refresh::{Refreshed, StreamPosition},
};

/// Reads a symbol again from its owner.
#[derive(Debug)]
pub struct Refresh(pub(super) Symbol);

/// Reads the latest quotes of the node's symbols, sorted by name, after this name.
#[derive(Debug)]
pub struct ListQuotes {
    pub after: Option<String>,
    pub limit: usize,
}

impl Request for Refresh {
    type Answer = Refreshed;
    const NUMBER: u32 = 3;
    const ANSWER_NUMBER: u32 = 3;

    fn lane(&self) -> Lane {
        Lane::Control
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(&pb::ServerRefreshRequest { symbol: self.0.as_str().to_owned() }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        Symbol::new(&pb::ServerRefreshRequest::decode(body).ok()?.symbol).ok().map(Self)
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        let place = |StreamPosition { epoch, seq }| pb::ServerPlace { epoch, seq };
        let Refreshed { before, after, error } = answer.clone();
        let error = error.unwrap_or_default();
        write_message(&pb::ServerRefreshed { before: before.map(place), after: after.map(place), error }, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        let position = |pb::ServerPlace { epoch, seq }| StreamPosition { epoch, seq };
        let pb::ServerRefreshed { before, after, error } = pb::ServerRefreshed::decode(body).ok()?;
        let error = Some(error).filter(|error| !error.is_empty());
        Some(Refreshed { before: before.map(position), after: after.map(position), error })
    }
}

impl Request for ListQuotes {
    type Answer = Vec<LatestWithStatistics>;
    const NUMBER: u32 = 9;
    const ANSWER_NUMBER: u32 = 9;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        let limit = u32::try_from(self.limit).unwrap_or(u32::MAX);
        write_message(&pb::ServerQuotesRequest { after: self.after.clone().unwrap_or_default(), limit }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let pb::ServerQuotesRequest { after, limit } = pb::ServerQuotesRequest::decode(body).ok()?;
        Some(Self { after: Some(after).filter(|after| !after.is_empty()), limit: limit as usize })
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        write_message(&pb::ServerQuotes { quotes: answer.iter().map(latest_to_wire).collect() }, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        pb::ServerQuotes::decode(body).ok()?.quotes.into_iter().map(latest_from_wire).collect()
    }
}

fn latest_to_wire(LatestWithStatistics { latest, statistics }: &LatestWithStatistics) -> pb::server_quotes::Latest {
    pb::server_quotes::Latest {
        symbol: latest.symbol.as_str().to_owned(),
        update: latest.quote.clone(),
        stamp: Some(stamp_to_wire(latest.stamp)),
        stale: latest.status.state == State::Stale,
        since_us: latest.status.since_us,
        age_us: u64::try_from(latest.age.as_micros()).unwrap_or(u64::MAX),
        statistics: encode_statistics(statistics.mid.as_ref()),
        traded: encode_traded(statistics.traded.as_deref()),
        days: days_to_wire(statistics),
    }
}

fn latest_from_wire(latest: pb::server_quotes::Latest) -> Option<LatestWithStatistics> {
    let traded = decode_traded(latest.traded).ok()?.map(Box::new);
    let statistics =
        SymbolStatistics { mid: decode_statistics(latest.statistics).ok()?, traded, ..days_from_wire(latest.days)? };
    let state = if latest.stale { State::Stale } else { State::Ok };
    let latest = Latest {
        symbol: Symbol::new(&latest.symbol).ok()?,
        quote: latest.update,
        stamp: stamp_from_wire(&latest.stamp?).ok()?,
        status: Status { state, since_us: latest.since_us },
        age: Duration::from_micros(latest.age_us),
        halt: statistics.halt.clone(),
    };
    Some(LatestWithStatistics { latest, statistics })
}

/// The trading days, the named fields, the session and the halt, if there are any.
pub(crate) fn days_to_wire(
    SymbolStatistics { days, fields, session, halt, .. }: &SymbolStatistics,
) -> Option<pb::ServerDays> {
    let session = session.as_ref().map(|SessionState { is_open, next_us, zone }| pb::server_days::Session {
        is_open: *is_open,
        next_us: *next_us,
        zone: zone.to_string(),
    });
    let mid = days.as_ref().and_then(|days| days.mid.as_ref()).map(day_to_wire);
    let traded = days.as_ref().and_then(|days| days.traded.as_ref()).map(day_to_wire);
    let halt = halt.as_deref().map(Into::into);
    let all = pb::ServerDays { mid, traded, session, halt, fields: fields.assignments().collect() };
    (all != pb::ServerDays::default()).then_some(all)
}

/// Statistics with only these parts. `None` if the message is malformed.
pub(crate) fn days_from_wire(days: Option<pb::ServerDays>) -> Option<SymbolStatistics> {
    let pb::ServerDays { mid, traded, session, halt, fields } = days.unwrap_or_default();
    let read = |day: Option<_>| day.map_or(Some(None), |day| day_from_wire(day).map(Some));
    let days = TradingDays { mid: read(mid)?, traded: read(traded)? };
    let state =
        |pb::server_days::Session { is_open, next_us, zone }| SessionState { is_open, next_us, zone: zone.into() };
    Some(SymbolStatistics {
        days: days.newest().map(|_| Box::new(days)),
        fields: NamedFields::from_assignments(fields.iter().map(String::as_str)).ok()?,
        session: session.map(state),
        halt: halt.map(halt_from_wire),
        ..SymbolStatistics::default()
    })
}

pub(crate) fn day_to_wire(day: &TradingDay) -> pb::server_days::Day {
    let encode_volume = |volume: Amount| {
        let mut bytes = vec![volume.scale()];
        volume.write_varint(0, &mut bytes);
        Bytes::from(bytes)
    };
    let has_own_volume = day.volume != day.daily.totals.map(|totals| totals.volume);
    pb::server_days::Day {
        bar: encode_bars(&series_of(day.price(), std::iter::once(day.daily))),
        previous_close: day.previous_close.map(|close| close.to_string()),
        previous_day: day.previous_day,
        volume: has_own_volume.then(|| day.volume.map(encode_volume).unwrap_or_default()),
    }
}

pub(crate) fn day_from_wire(day: pb::server_days::Day) -> Option<TradingDay> {
    let daily = decode_bars(day.bar).ok()?.bars().next()?;
    let volume = match day.volume.as_deref() {
        None => daily.totals.map(|totals| totals.volume),
        Some([]) => None,
        Some([scale, digits @ ..]) => Some(Amount::read_varint(&mut &*digits, 0, *scale)?),
    };
    let previous_close = day.previous_close.map(|close| Decimal::parse_signed(close.as_bytes())).transpose().ok()?;
    Some(TradingDay { daily, volume, previous_close, previous_day: day.previous_day })
}
