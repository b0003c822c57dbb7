//! Forwarded quotes in a fixed layout: the field `packed` of `ForwardRequest` in `mesh.proto`. Behind a load balancer, most quotes are forwarded.

use tickwire_proto::mesh::v1 as pb;
use tickwire_quotes::{Recency, RecordKind};

use super::packed_wire::{Reader, write_decimal, write_text};
use crate::{
    Batch, Moment, PublisherMark, Quote, QuoteFields, Source, Symbol,
    wire::{quote_from_wire, quote_to_wire},
};

const UNPACKED: u8 = 0;
const PACKED: u8 = 1;

const QUOTE_BYTES_USUAL: usize = 128;

/// Packs the plain quotes. All other records stay messages of their own.
pub(crate) fn encode<'a>(records: impl Iterator<Item = &'a Quote>, now: Moment) -> pb::ForwardRequest {
    let mut packed = Vec::with_capacity(records.size_hint().0 * QUOTE_BYTES_USUAL);
    let mut quotes = Vec::new();
    for record in records {
        let start = packed.len();
        if write(&mut packed, record).is_none() {
            packed.truncate(start);
            packed.push(UNPACKED);
            quotes.push(quote_to_wire(record, now));
        }
    }
    pb::ForwardRequest { quotes, packed: packed.into(), ..pb::ForwardRequest::default() }
}

/// `None` if the layout has no place for a part of the record.
fn write(out: &mut Vec<u8>, quote: &Quote) -> Option<()> {
    let is_plain = matches!(quote.kind(), RecordKind::Quote)
        && quote.id().is_none()
        && quote.trace().is_none()
        && quote.trading_status().is_none()
        && quote.named_fields().is_none()
        && quote.recency() == Recency::default();
    let sides = quote.sides().filter(|sides| is_plain && sides.bid.or(sides.ask).is_some())?;
    let last = quote.last();
    out.push(PACKED);
    write_text(out, quote.symbol().as_str())?;
    write_text(out, quote.source().map_or("", Source::as_str))?;
    out.extend_from_slice(&quote.ts().unwrap_or(0).to_le_bytes());
    out.extend_from_slice(&[quote.ts().is_some().into(), quote.mark().is_some().into()]);
    for number in
        [sides.bid, sides.ask, sides.bid_size, sides.ask_size, last.map(|it| it.price), last.and_then(|it| it.size)]
    {
        write_decimal(out, number);
    }
    if let Some(mark) = quote.mark() {
        write_text(out, &mark.publisher)?;
        out.extend_from_slice(&mark.pseq.to_le_bytes());
    }
    Some(())
}

/// `None` if the bytes are malformed. Without any, the records are `others`.
pub(crate) fn decode(packed: &[u8], others: Vec<pb::Quote>) -> Option<Batch> {
    let mut records = Vec::with_capacity(packed.len() / QUOTE_BYTES_USUAL * 2);
    let mut others = others.into_iter().map(quote_from_wire);
    let mut reader = Reader(packed);
    while let Some([kind]) = reader.bytes() {
        records.push(match kind {
            PACKED => {
                let mut quote = Quote::new(read(&mut reader)?);
                quote.iter_mut().for_each(Quote::decode_labels);
                quote
            }
            UNPACKED => others.next()?,
            _ => return None,
        });
    }
    Some(records.into_iter().chain(others).collect())
}

fn read(reader: &mut Reader<'_>) -> Option<QuoteFields> {
    let symbol = Symbol::new(reader.text()?).ok()?;
    let source = Source::named(reader.text()?);
    let ts = i64::from_le_bytes(reader.bytes()?);
    let [has_ts, has_mark] = reader.bytes()?;
    let [bid, ask, bid_size, ask_size, last, last_size] = reader.decimals()?;
    let mark = match has_mark {
        0 => None,
        _ => Some(PublisherMark { publisher: reader.text()?.into(), pseq: u64::from_le_bytes(reader.bytes()?) }),
    };
    let ts = (has_ts != 0).then_some(ts);
    Some(QuoteFields { symbol, bid, ask, bid_size, ask_size, last, last_size, ts, id: None, mark, source })
}

#[test]
fn packed_and_other_records_keep_their_fields_and_order() {
    let lines = br#"{"symbol":"A","bid":"1.10","ask":"1.2","bid_size":3,"ask_size":4,"last":5,"last_size":6,"ts":1700000000000000}
        {"symbol":"A","trade":"t1","last":"7","last_size":"1","ts":1700000000000001}
        {"symbol":"B","ask":"2","publisher":"feed","pseq":9}
        {"symbol":"B","bid":"0","ask":"0"}
        {"symbol":"B","bid":"1","id":"q1"}
        {"symbol":"C","bid":"1"}"#;
    let sent = crate::decode::decode_ndjson(lines, 9).unwrap();
    let request = encode(sent.quotes(), Moment::now());
    assert_eq!((sent.quotes().count(), request.quotes.len()), (6, 3));
    let received = decode(&request.packed, request.quotes.clone()).unwrap();
    assert_eq!(format!("{:?}", Vec::from_iter(received.quotes())), format!("{:?}", Vec::from_iter(sent.quotes())));
    assert!(decode(&request.packed, Vec::new()).is_none());
    assert!(decode(&request.packed[..request.packed.len() - 1], request.quotes).is_none());
}
