//! Book records, moving books and views between nodes.

use std::{num::NonZeroU32, time::Duration};

use bytes::Bytes;
use prost::Message as _;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::wire::{WireError, stamp_from_wire, stamp_to_wire};
use tickwire_quotes::{
    BookFields, BookKind, BookRecord, Level, PriceStep, ViewShape, decimal_from_wire, decimal_to_wire, invalid_book,
};

use super::{
    owned::HandedBook,
    reading::{BookAnswer, BookQuery, BookReading, StaleReason},
};
use crate::{
    Decimal, Moment, Quote, QuoteFields, Rejection,
    ownership::wire::micros,
    wire::{encode_request, encode_response, quote_from_wire, quote_to_wire, symbol_from_wire},
};

#[inline(never)]
pub(crate) fn encode_record(record: &BookRecord) -> Bytes {
    let fields = record.fields();
    let [bids_known_to, asks_known_to] = fields.known_to.map(|price| price.map(decimal_to_wire));
    let record = pb::BookRecord {
        kind: fields.kind.as_str().to_owned(),
        bids: levels_to_wire(&fields.bids),
        asks: levels_to_wire(&fields.asks),
        seq: fields.seq,
        prev: fields.prev,
        bids_known_to,
        asks_known_to,
        window: fields.window.map_or(0, NonZeroU32::get),
        publisher: fields.publisher.as_deref().map(Into::into),
    };
    record.encode_to_vec().into()
}

#[inline(never)]
pub(crate) fn decode_record(fields: QuoteFields, bytes: &[u8]) -> Result<Quote, Rejection> {
    let unreadable = || invalid_book("the record of another node cannot be read");
    let record = pb::BookRecord::decode(bytes).map_err(|_| unreadable())?;
    let book = BookFields {
        kind: BookKind::parse(record.kind.as_bytes())?,
        bids: levels_from_wire(&record.bids).ok_or_else(unreadable)?,
        asks: levels_from_wire(&record.asks).ok_or_else(unreadable)?,
        seq: record.seq,
        prev: record.prev,
        is_partial: false,
        known_to: [record.bids_known_to, record.asks_known_to].map(|price| decimal_from_wire(&price?)),
        window: NonZeroU32::new(record.window),
        publisher: record.publisher.map(Into::into),
    };
    Quote::new_book(fields, BookRecord::new(book)?)
}

fn levels_to_wire(levels: &[Level]) -> Vec<u64> {
    let parts = |number: Decimal| {
        let [whole, fraction] = number.split();
        [whole, fraction, number.scale().into()]
    };
    levels.iter().flat_map(|level| [level.price, level.size]).flat_map(parts).collect()
}

fn levels_from_wire(parts: &[u64]) -> Option<Vec<Level>> {
    let number = |[whole, fraction, scale]: [u64; 3]| Decimal::join([whole, fraction], scale.try_into().ok()?);
    let (numbers, []) = parts.as_chunks::<3>() else { return None };
    let (levels, []) = numbers.as_chunks::<2>() else { return None };
    levels.iter().map(|&[price, size]| Some(Level { price: number(price)?, size: number(size)? })).collect()
}

pub(crate) fn handed_to_wire(book: &HandedBook, now: Moment) -> pb::HandedBook {
    pb::HandedBook {
        snapshot: Some(quote_to_wire(&book.snapshot, now)),
        stale: stale_to_wire(book.stale),
        age_us: micros(now.since(book.last_record)),
        version: book.version,
    }
}

pub(crate) fn handed_from_wire(book: pb::HandedBook, now: Moment) -> Result<HandedBook, WireError> {
    let snapshot = book.snapshot.and_then(|snapshot| quote_from_wire(snapshot).ok());
    Ok(HandedBook {
        snapshot: snapshot.ok_or(WireError::Field("handed.book"))?,
        stale: stale_from_wire(&book.stale),
        last_record: now.before(Duration::from_micros(book.age_us)),
        version: book.version,
    })
}

fn stale_to_wire(reason: Option<StaleReason>) -> String {
    reason.map_or("", StaleReason::as_str).to_owned()
}

/// An unknown reason of a later version must not make a book live.
fn stale_from_wire(name: &str) -> Option<StaleReason> {
    let known = StaleReason::ALL.into_iter().find(|reason| reason.as_str() == name);
    (!name.is_empty()).then(|| known.unwrap_or(StaleReason::Gap))
}

pub(crate) fn encode_queries(queries: &[BookQuery]) -> Bytes {
    let encode = |query: &BookQuery| pb::books_request::Query {
        symbol: Bytes::copy_from_slice(query.symbol.as_str().as_bytes()),
        depth: query.shape.depth.try_into().unwrap_or(u32::MAX),
        step: query.shape.step.map(|step| decimal_to_wire(step.get())),
        known: query.known.map(stamp_to_wire),
    };
    encode_request(pb::request::Body::Books(pb::BooksRequest { queries: queries.iter().map(encode).collect() }))
}

pub(crate) fn query_from_wire(query: &pb::books_request::Query) -> Result<BookQuery, WireError> {
    let step = |step| decimal_from_wire(step).and_then(PriceStep::new).ok_or(WireError::Field("books.step"));
    Ok(BookQuery {
        symbol: symbol_from_wire(&query.symbol).map_err(|_| WireError::Field("books.symbol"))?,
        shape: ViewShape { depth: query.depth as usize, step: query.step.as_ref().map(step).transpose()? },
        known: query.known.as_ref().map(stamp_from_wire).transpose()?,
    })
}

pub(crate) fn encode_answers(answers: Vec<BookAnswer>) -> Bytes {
    let encode = |answer| match answer {
        BookAnswer::Book(BookReading { version, view, stale, age }) => pb::books_response::Answer {
            moved: false,
            version: Some(stamp_to_wire(version)),
            view,
            stale: stale_to_wire(stale),
            age_us: micros(age),
        },
        other => pb::books_response::Answer { moved: other != BookAnswer::NoBook, ..Default::default() },
    };
    encode_response(pb::response::Body::Books(pb::BooksResponse { answers: answers.into_iter().map(encode).collect() }))
}

/// Decodes the answers to `count` queries.
pub(crate) fn decode_answers(bytes: Bytes, count: usize) -> Result<Vec<BookAnswer>, WireError> {
    match pb::Response::decode(bytes)?.body {
        Some(pb::response::Body::Books(response)) if response.answers.len() == count => {
            response.answers.into_iter().map(answer_from_wire).collect()
        }
        _ => Err(WireError::Field("response.books")),
    }
}

fn answer_from_wire(answer: pb::books_response::Answer) -> Result<BookAnswer, WireError> {
    let Some(version) = &answer.version else {
        return Ok(if answer.moved { BookAnswer::Later } else { BookAnswer::NoBook });
    };
    Ok(BookAnswer::Book(BookReading {
        version: stamp_from_wire(version)?,
        view: answer.view,
        stale: stale_from_wire(&answer.stale),
        age: Duration::from_micros(answer.age_us),
    }))
}
