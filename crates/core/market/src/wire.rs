//! Requests and responses between the markets of two nodes, as protobuf.

mod commit_wire;

use std::{num::NonZeroU64, time::Duration};

use bytes::Bytes;
use prost::Message as _;
use smol_str::SmolStr;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    TraceContext,
    wire::{WireError, stamp_from_wire, stamp_to_wire},
};
use tickwire_quotes::Indexed;
use tickwire_quotes::{decimal_from_wire, decimal_to_wire};

pub(crate) use self::commit_wire::{
    decode_append_response, decode_forks_response, decode_survey_response, encode_append_response, encode_appends,
    encode_flush, encode_forks, encode_forks_response, encode_survey, encode_survey_response,
};
use tickwire_bars as bars;
use tickwire_timing::event_us;

use crate::{
    Batch, Decimal, DecimalError, Field, IngestReport, JoinSnapshot, Moment, PublisherMark, Quote, QuoteFields,
    Rejected, Rejection, Resume, Since, Source, State, Status, Symbol, SymbolError,
    aggregator::{commits::Append, surveys::SurveyQuery},
    books::{
        reading::BookQuery,
        wire::{decode_record, encode_record, query_from_wire},
    },
    halt::wire::halt_from_wire,
    ownership::{
        ForwardOrder, HandoverState, forward_wire,
        wire::{handover_from_wire, handover_to_wire},
    },
    recency::wire::{decode_with_recency, encode_recency},
    snapshot::Resumption,
    trades::{
        LedgerCopy, TradeQuery,
        wire::{add_terms, queries_from_wire, trade_from_wire},
    },
};

/// A request of another node.
#[derive(Debug)]
pub(crate) enum Request {
    /// Apply these quotes. The sender believes that this node owns their symbols. It would take `room` of these symbols.
    Forward { batch: Batch, order: ForwardOrder, room: u32, home: Option<NonZeroU64> },
    /// Return the snapshot for a client that joins on the other node.
    Snapshot { symbol: Symbol, resumption: Option<Resumption> },
    /// Take over these symbols.
    Handover(Vec<HandoverState>),
    /// Merge the derived state of these symbols.
    Derived(Vec<DerivedState>),
    /// Return trades for readers on the other node.
    Trades(Vec<TradeQuery>),
    /// Return views of books.
    Books(Vec<BookQuery>),
    /// Keep these trades.
    Append(Vec<Append>),
    /// Return the copies of trades that may be better than those of the new owner.
    Survey(Vec<SurveyQuery>),
    /// Merge these histories into the own ones.
    Forks(Vec<LedgerCopy>),
    /// Respond when the own symbols have other keepers than the sender.
    Flush,
}

/// The state that a tap derived from the updates of a symbol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DerivedState {
    pub(crate) symbol: Symbol,
    /// The tap's [`state_name`](crate::UpdateTap::state_name).
    pub(crate) tap: SmolStr,
    /// Only the tap itself can read it.
    pub(crate) state: Bytes,
}

/// A request with quotes that lacks its place in the order. So the quotes are encoded without the lock of that order.
pub(crate) struct EncodedForward(Vec<u8>);

impl EncodedForward {
    /// `now` is the time at which the quotes arrived.
    pub(crate) fn new<'a>(quotes: impl Iterator<Item = &'a Indexed>, now: Moment) -> Self {
        const ORDER_BYTES_MAX: usize = 40;
        let quotes = quotes.map(|indexed| &indexed.quote);
        let body = pb::request::Body::Forward(forward_wire::encode(quotes, now));
        let mut bytes = Vec::with_capacity(body.encoded_len() + ORDER_BYTES_MAX);
        body.encode(&mut bytes);
        Self(bytes)
    }

    /// Protobuf merges two messages in the same field.
    pub(crate) fn finish(
        mut self,
        ForwardOrder { number, first_unanswered }: ForwardOrder,
        room: u32,
        home: Option<NonZeroU64>,
    ) -> Bytes {
        let home = home.map_or(0, NonZeroU64::get);
        let order = pb::ForwardRequest { number, first_unanswered, room, home, ..Default::default() };
        pb::request::Body::Forward(order).encode(&mut self.0);
        self.0.into()
    }
}

pub(crate) fn encode_snapshot_request(symbol: &Symbol, resumption: Option<&Resumption>) -> Bytes {
    let since = resumption.map(|resumption| &resumption.since);
    encode_request(pb::request::Body::Snapshot(pb::SnapshotRequest {
        symbol: Bytes::copy_from_slice(symbol.as_str().as_bytes()),
        since_epoch: since.map(|since| since.epoch().to_owned()).unwrap_or_default(),
        since_seq: since.map(Since::seq).unwrap_or_default(),
        has_since: since.is_some(),
        merge_missed: resumption.is_some_and(|resumption| resumption.merge_missed),
    }))
}

pub(crate) fn encode_handover(symbols: &[HandoverState], now: Moment) -> Bytes {
    let symbols = symbols.iter().map(|state| handover_to_wire(state, now)).collect();
    encode_request(pb::request::Body::Handover(pb::HandoverRequest { symbols }))
}

/// The bars travel in a field of their own, and the states of other taps by name.
pub(crate) fn encode_derived(states: Vec<DerivedState>) -> Bytes {
    let mut request = pb::DerivedRequest::default();
    for DerivedState { symbol, tap, state } in states {
        let symbol = Bytes::copy_from_slice(symbol.as_str().as_bytes());
        if tap == bars::STATE_NAME {
            request.symbols.push(pb::derived_request::Of { symbol, state });
        } else {
            request.taps.push(pb::derived_request::TapState { symbol, tap: tap.into(), state });
        }
    }
    encode_request(pb::request::Body::Derived(request))
}

fn derived_from_wire(request: pb::DerivedRequest) -> Result<Vec<DerivedState>, WireError> {
    let derived = |symbol: &[u8], tap: SmolStr, state| match symbol_from_wire(symbol) {
        Ok(symbol) => Ok(DerivedState { symbol, tap, state }),
        Err(_) => Err(WireError::Field("derived.symbol")),
    };
    let bars =
        request.symbols.into_iter().map(|of| derived(&of.symbol, SmolStr::new_static(bars::STATE_NAME), of.state));
    let taps = request.taps.into_iter().map(|of| match of.tap.as_str() {
        bars::STATE_NAME => Err(WireError::Field("derived.taps.tap")),
        tap => derived(&of.symbol, tap.into(), of.state),
    });
    bars.chain(taps).collect()
}

/// The response to a request with derived state.
pub(crate) fn encode_derived_response() -> Bytes {
    encode_response(pb::response::Body::Derived(pb::DerivedResponse {}))
}

/// Whether a response is [`encode_derived_response`].
pub(crate) fn is_derived_response(bytes: Bytes) -> bool {
    matches!(pb::Response::decode(bytes), Ok(pb::Response { body: Some(pb::response::Body::Derived(_)) }))
}

/// The response to a handover: the positions of the refused symbols.
pub(crate) fn encode_handover_response(refused: Vec<u32>) -> Bytes {
    encode_response(pb::response::Body::Handover(pb::HandoverResponse { refused }))
}

/// Decodes the response to a handover.
pub(crate) fn decode_handover_response(bytes: Bytes) -> Result<Vec<u32>, WireError> {
    match pb::Response::decode(bytes)?.body {
        Some(pb::response::Body::Handover(response)) => Ok(response.refused),
        _ => Err(WireError::Field("response.handover")),
    }
}

pub(crate) fn encode_request(body: pb::request::Body) -> Bytes {
    pb::Request { body: Some(body) }.encode_to_vec().into()
}

/// `now` is the time of arrival.
pub(crate) fn decode_request(bytes: Bytes, now: Moment) -> Result<Request, WireError> {
    match pb::Request::decode(bytes)?.body.ok_or(WireError::Field("request.body"))? {
        pb::request::Body::Forward(pb::ForwardRequest { quotes, number, first_unanswered, room, home, packed }) => {
            let batch = forward_wire::decode(&packed, quotes).ok_or(WireError::Field("forward.packed"))?;
            let order = ForwardOrder { number, first_unanswered };
            Ok(Request::Forward { batch, order, room, home: NonZeroU64::new(home) })
        }
        pb::request::Body::Snapshot(request) => {
            let symbol = symbol_from_wire(&request.symbol).map_err(|_| WireError::Field("symbol"))?;
            let since = request.has_since.then(|| Since::new(&request.since_epoch, request.since_seq)).transpose();
            let since = since.map_err(|_| WireError::Field("since_epoch"))?;
            let resumption = since.map(|since| Resumption { since, merge_missed: request.merge_missed });
            Ok(Request::Snapshot { symbol, resumption })
        }
        pb::request::Body::Handover(handover) => {
            let symbols = handover.symbols.into_iter().map(|state| handover_from_wire(state, now));
            Ok(Request::Handover(symbols.collect::<Result<_, _>>()?))
        }
        pb::request::Body::Derived(derived) => Ok(Request::Derived(derived_from_wire(derived)?)),
        pb::request::Body::Append(request) => Ok(Request::Append(commit_wire::appends_from_wire(request, now)?)),
        pb::request::Body::Survey(request) => Ok(Request::Survey(commit_wire::survey_from_wire(&request, now)?)),
        pb::request::Body::Forks(request) => Ok(Request::Forks(commit_wire::ledgers_from_wire(request.ledgers)?)),
        pb::request::Body::Flush(_) => Ok(Request::Flush),
        pb::request::Body::Trades(request) => Ok(Request::Trades(queries_from_wire(request)?)),
        pb::request::Body::Books(request) => {
            Ok(Request::Books(request.queries.iter().map(query_from_wire).collect::<Result<_, _>>()?))
        }
    }
}

pub(crate) fn encode_report(report: &IngestReport) -> Bytes {
    let rejected = report.rejected.iter().map(|Rejected { index, rejection }| pb::forward_response::Outcome {
        index: *index,
        code: rejection.code().to_owned(),
        error: rejection.to_string(),
        retryable: rejection.retryable(),
    });
    encode_response(pb::response::Body::Forward(pb::ForwardResponse {
        accepted: report.accepted,
        duplicates: report.duplicates,
        without_bar: report.without_bar,
        rejected: rejected.collect(),
    }))
}

/// Decodes the owner's report on `quotes` forwarded quotes.
pub(crate) fn decode_report(bytes: Bytes, quotes: usize) -> Result<IngestReport, WireError> {
    let Some(pb::response::Body::Forward(response)) = pb::Response::decode(bytes)?.body else {
        return Err(WireError::Field("response.forward"));
    };
    let reported = usize::try_from(response.accepted).unwrap_or(usize::MAX).saturating_add(response.rejected.len());
    if reported != quotes || response.rejected.iter().any(|outcome| outcome.index as usize >= quotes) {
        return Err(WireError::Field("response.forward.rejected"));
    }
    let rejected = response.rejected.into_iter().map(|outcome| Rejected {
        index: outcome.index,
        rejection: if outcome.code == Rejection::Busy.code() {
            Rejection::Busy
        } else if outcome.code == Rejection::NotOwner.code() {
            Rejection::NotOwner
        } else {
            Rejection::Remote { code: outcome.code, message: outcome.error, retryable: outcome.retryable }
        },
    });
    Ok(IngestReport {
        accepted: response.accepted,
        duplicates: response.duplicates,
        without_bar: response.without_bar,
        rejected: rejected.collect(),
    })
}

/// `None` means that the symbol is not in the configured list.
pub(crate) fn encode_snapshot(snapshot: Option<JoinSnapshot>) -> Bytes {
    let Some(snapshot) = snapshot else {
        return encode_response(pb::response::Body::Snapshot(pb::SnapshotResponse::default()));
    };
    let age_us = snapshot.age.map_or(0, |age| u64::try_from(age.as_micros()).unwrap_or(u64::MAX));
    encode_response(pb::response::Body::Snapshot(pb::SnapshotResponse {
        known: true,
        recovered: snapshot.recovered(),
        quote: snapshot.quote.unwrap_or_default(),
        stamp: snapshot.floor.map(stamp_to_wire),
        missed: snapshot.missed,
        state: snapshot.status.state.as_str().to_owned(),
        since_us: snapshot.status.since_us,
        age_us,
        moved: false,
        halt: snapshot.halt.as_deref().map(Into::into),
    }))
}

/// The response of a node that does not own the symbol.
pub(crate) fn encode_not_owner() -> Bytes {
    encode_response(pb::response::Body::Snapshot(pb::SnapshotResponse { moved: true, ..Default::default() }))
}

/// The response to a request for a snapshot.
#[derive(Debug)]
pub(crate) enum SnapshotResponse {
    /// The snapshot.
    Snapshot(JoinSnapshot),
    /// The symbol is not in the configured list.
    UnknownSymbol,
    /// The node does not own the symbol.
    NotOwner,
}

/// Decodes the response to a request for a snapshot. The reason for a failed resume is not sent, because the owner counts it.
pub(crate) fn decode_snapshot(bytes: Bytes) -> Result<SnapshotResponse, WireError> {
    let Some(pb::response::Body::Snapshot(response)) = pb::Response::decode(bytes)?.body else {
        return Err(WireError::Field("response.snapshot"));
    };
    if response.moved {
        return Ok(SnapshotResponse::NotOwner);
    }
    if !response.known {
        return Ok(SnapshotResponse::UnknownSymbol);
    }
    let floor = stamp_from_wire(&response.stamp.ok_or(WireError::Field("stamp"))?)?;
    let quote = Some(response.quote).filter(|quote| !quote.is_empty());
    let snapshot = JoinSnapshot {
        epoch: floor.epoch.tag(),
        seq: floor.seq,
        floor: Some(floor),
        resume: if response.recovered { Resume::Recovered } else { Resume::NotAsked },
        missed: response.missed,
        // An unknown state of a later version must not mark a value as live.
        status: Status {
            state: if response.state == State::Ok.as_str() { State::Ok } else { State::Stale },
            since_us: response.since_us,
        },
        age: quote.as_ref().map(|_| Duration::from_micros(response.age_us)),
        quote,
        halt: response.halt.map(halt_from_wire),
    };
    Ok(SnapshotResponse::Snapshot(snapshot))
}

pub(crate) fn encode_response(body: pb::response::Body) -> Bytes {
    pb::Response { body: Some(body) }.encode_to_vec().into()
}

#[inline(always)]
pub(crate) fn quote_to_wire(quote: &Quote, now: Moment) -> pb::Quote {
    let sides = quote.sides().copied().unwrap_or_default();
    let has_no_orders = quote.sides().is_some_and(|sides| sides.bid.is_none() && sides.ask.is_none());
    let mark = quote.mark();
    let (ts, ts_ahead) = ts_to_wire(quote.ts(), now);
    let mut encoded = pb::Quote {
        symbol: Bytes::copy_from_slice(quote.symbol().as_str().as_bytes()),
        // A bid of zero is how a publisher writes that there are no orders. Without it, the owner would keep its bid and ask.
        bid: sides.bid.or(has_no_orders.then_some(Decimal::ZERO)).map(decimal_to_wire),
        ask: sides.ask.map(decimal_to_wire),
        bid_size: sides.bid_size.map(decimal_to_wire),
        ask_size: sides.ask_size.map(decimal_to_wire),
        last: quote.last().map(|last| decimal_to_wire(last.price)),
        last_size: quote.last().and_then(|last| last.size).map(decimal_to_wire),
        ts,
        has_ts: quote.ts().is_some(),
        id: quote.encode_id(),
        publisher: mark.map(|mark| mark.publisher.to_string()).unwrap_or_default(),
        pseq: mark.map(|mark| mark.pseq).unwrap_or_default(),
        has_pseq: mark.is_some(),
        source: quote.source().map(|source| source.as_str().to_owned()).unwrap_or_default(),
        ts_ahead,
        // Without this flag, a node of 0.7.0 would guess the unit of `ts`.
        ts_checked: true,
        trace: quote.trace().map(|cause| cause.to_bytes().into()).unwrap_or_default(),
        action: 0,
        side: 0,
        effect: 0,
        auction: 0,
        follows_gap: false,
        book: quote.book().map(encode_record),
        recency: encode_recency(quote),
    };
    if let Some(terms) = quote.trade() {
        add_terms(&mut encoded, terms);
    }
    encoded
}

/// The sender has validated the quote, but its version may have weaker rules.
#[inline(always)]
pub(crate) fn quote_from_wire(quote: pb::Quote) -> Result<Quote, Rejection> {
    let mut record = match &quote.recency {
        None => record_from_wire(&quote),
        Some(recency) => decode_with_recency(&quote, recency),
    };
    record.iter_mut().for_each(Quote::decode_labels);
    record
}

#[inline(always)]
pub(crate) fn fields_from_wire(quote: &pb::Quote) -> Result<QuoteFields, Rejection> {
    let number = |field, number: Option<pb::Decimal>| match number {
        None => Ok(None),
        Some(number) => decimal_from_wire(&number)
            .map(Some)
            .ok_or_else(|| Rejection::number(field, DecimalError::TooManyDigits, b"")),
    };
    let is_trade = quote.action != 0;
    let has_mark = quote.has_pseq || (is_trade && !quote.publisher.is_empty());
    Ok(QuoteFields {
        symbol: symbol_from_wire(&quote.symbol)?,
        bid: number(Field::Bid, quote.bid)?,
        ask: number(Field::Ask, quote.ask)?,
        bid_size: number(Field::BidSize, quote.bid_size)?,
        ask_size: number(Field::AskSize, quote.ask_size)?,
        last: number(Field::Last, quote.last)?,
        last_size: number(Field::LastSize, quote.last_size)?,
        ts: ts_from_wire(quote.has_ts, quote.ts, quote.ts_ahead),
        id: (!quote.id.is_empty() && !is_trade).then(|| quote.id.as_str().into()),
        mark: has_mark.then(|| PublisherMark { publisher: quote.publisher.as_str().into(), pseq: quote.pseq }),
        source: Source::named(&quote.source),
    })
}

/// Decodes a record without its recency.
#[inline(always)]
pub(crate) fn record_from_wire(quote: &pb::Quote) -> Result<Quote, Rejection> {
    let fields = fields_from_wire(quote)?;
    let mut received = match quote.action != 0 {
        true => trade_from_wire(
            fields,
            &quote.id,
            [quote.action, quote.side, quote.effect, quote.auction],
            quote.follows_gap,
        )?,
        false => match &quote.book {
            None => Quote::new(fields)?,
            Some(record) => decode_record(fields, record)?,
        },
    };
    received.set_trace(TraceContext::from_bytes(&quote.trace));
    Ok(received)
}

pub(crate) fn symbol_from_wire(bytes: &[u8]) -> Result<Symbol, SymbolError> {
    Symbol::new(std::str::from_utf8(bytes).map_err(|_| SymbolError::new(bytes))?)
}

/// The fields `ts` and `ts_ahead` for the time that a publisher sent with a quote. The first is never ahead of the clock.
pub(crate) fn ts_to_wire(ts: Option<i64>, accepted: Moment) -> (i64, i64) {
    let ts = ts.unwrap_or_default();
    match event_us(ts, accepted.unix_us) {
        event_us if event_us == ts => (ts, 0),
        event_us => (event_us, ts),
    }
}

pub(crate) fn ts_from_wire(has_ts: bool, ts: i64, ts_ahead: i64) -> Option<i64> {
    has_ts.then_some(if ts_ahead == 0 { ts } else { ts_ahead })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwarded_quote_round_trips() {
        let mut fields = QuoteFields::new(Symbol::new("EURUSD").unwrap());
        fields.bid = Some("999999999999999999.999999999999999999".parse().unwrap());
        fields.bid_size = Some("0".parse().unwrap());
        fields.last = Some("1.10".parse().unwrap());
        fields.ts = Some(0);
        fields.id = Some("x".into());
        fields.mark = Some(PublisherMark { publisher: "p".into(), pseq: 0 });
        fields.source = Some(Source::Simulated);
        let sent = Indexed { index: 9, quote: Quote::new(fields).unwrap() };
        let order = ForwardOrder { number: 7, first_unanswered: 5 };
        let encoded = EncodedForward::new([&sent].into_iter(), Moment::now()).finish(order, 3, NonZeroU64::new(4));
        let Request::Forward { batch, order: decoded, room, home } = decode_request(encoded, Moment::now()).unwrap()
        else {
            panic!("a forwarded batch");
        };
        assert_eq!((decoded, room, home), (order, 3, NonZeroU64::new(4)));
        assert_eq!(format!("{:?}", batch.quotes().next().unwrap()), format!("{:?}", sent.quote));
    }

    fn forwarded(quote: pb::Quote) -> Quote {
        quote_from_wire(quote).unwrap()
    }

    #[test]
    fn forwarded_quote_replaces_both_sides_if_there_are_no_orders() {
        let mut fields = QuoteFields::new(Symbol::new("EURUSD").unwrap());
        fields.ask_size = Some(Decimal::ZERO);
        let quote = Quote::new(fields).unwrap();
        assert_eq!(forwarded(quote_to_wire(&quote, Moment::now())).sides(), Some(&crate::Sides::default()));
    }

    #[test]
    fn forwarded_quote_keeps_a_time_that_is_ahead_of_the_clock() {
        let now = Moment::now();
        let ahead = now.unix_us + 3_600_000_000;
        let mut fields = QuoteFields::new(Symbol::new("EURUSD").unwrap());
        (fields.bid, fields.ts) = (Some("1".parse().unwrap()), Some(ahead));
        let encoded = quote_to_wire(&Quote::new(fields).unwrap(), now);
        assert_eq!(encoded.ts, now.unix_us);
        assert_eq!(forwarded(encoded).ts(), Some(ahead));
    }

    #[test]
    fn bars_and_other_taps_travel_in_separate_fields() {
        let derived = |tap: &str, state: &'static [u8]| DerivedState {
            symbol: Symbol::new("EURUSD").unwrap(),
            tap: tap.into(),
            state: Bytes::from_static(state),
        };
        let states = vec![derived("bars", b"1"), derived("statistics", b"2")];
        let encoded = encode_derived(states.clone());
        let Some(pb::request::Body::Derived(request)) = pb::Request::decode(encoded.clone()).unwrap().body else {
            panic!("not a request for derived state");
        };
        assert_eq!(request.symbols.iter().map(|of| &of.state[..]).collect::<Vec<_>>(), [b"1"]);
        assert!(matches!(decode_request(encoded, Moment::now()), Ok(Request::Derived(read)) if read == states));
    }

    #[test]
    fn malformed_messages_are_errors() {
        for bytes in [&b""[..], b"\xff", b"\x0a\xff"] {
            assert!(decode_request(Bytes::copy_from_slice(bytes), Moment::now()).is_err());
            assert!(decode_report(Bytes::copy_from_slice(bytes), 0).is_err());
            assert!(decode_snapshot(Bytes::copy_from_slice(bytes)).is_err());
        }
        let report = IngestReport { accepted: 1, ..IngestReport::default() };
        assert!(decode_report(encode_report(&report), 2).is_err(), "the report must cover every quote");
    }
}
