//! Access to private parsers for the fuzz targets.

use bytes::Bytes;
use tickwire_quotes::BatchParts;

use crate::{
    Moment,
    ownership::wire::{Message, decode_message, encode_claims, encode_forgotten, encode_ready_seen, encode_replicas},
    trades::wire::{decode_pages, encode_pages, encode_queries},
    wire::{self, Request, SnapshotResponse},
};

/// Parses bytes as each message between nodes. For each message that can be parsed, returns its content, and its content after another
/// round trip.
#[must_use]
pub fn mesh_messages(bytes: &Bytes) -> Vec<(String, String)> {
    let now = Moment::now();
    let request = show_request(bytes.clone(), now).map(|(shown, again)| {
        let again = again.and_then(|again| show_request(again, now));
        (shown, again.map_or_else(|| "second decoding failed".to_owned(), |(shown, _)| shown))
    });
    let reports = (0..4).filter_map(|quotes| {
        let report = wire::decode_report(bytes.clone(), quotes).ok()?;
        let again = wire::decode_report(wire::encode_report(&report), quotes);
        Some((format!("{:?}", Ok::<_, ()>(report)), format!("{:?}", again.map_err(|error| error.to_string()))))
    });
    let snapshot = wire::decode_snapshot(bytes.clone()).ok().map(|answer| {
        let shown = format!("{answer:?}");
        let again = match answer {
            SnapshotResponse::Snapshot(snapshot) => wire::encode_snapshot(Some(snapshot)),
            SnapshotResponse::UnknownSymbol => wire::encode_snapshot(None),
            SnapshotResponse::NotOwner => wire::encode_not_owner(),
        };
        (shown, wire::decode_snapshot(again).map_or_else(|error| error.to_string(), |again| format!("{again:?}")))
    });
    let message = decode_message(bytes, now).ok().map(|message| {
        let again = match &message {
            Message::Claims { claims, complete } => encode_claims(claims, *complete, now),
            Message::ReadySeen => encode_ready_seen(),
            Message::Replicas(replicas) => encode_replicas(replicas.iter(), now),
            Message::Forgotten(forgotten) => encode_forgotten(forgotten, now),
            Message::Moving { symbols, to } => crate::ownership::wire::encode_moving(symbols.iter(), to),
            Message::Unknown => Bytes::new(),
        };
        let again = decode_message(&again, now);
        (format!("{message:?}"), again.map_or_else(|error| error.to_string(), |again| format!("{again:?}")))
    });
    let pages = decode_pages(bytes.clone()).ok().map(|pages| {
        let again = decode_pages(encode_pages(&pages));
        (format!("{pages:?}"), again.map_or_else(|error| error.to_string(), |again| format!("{again:?}")))
    });
    let bars = tickwire_bars::read_twice(bytes);
    request.into_iter().chain(reports).chain(snapshot).chain(message).chain(pages).chain(bars).collect()
}

/// The content of a request, and the request encoded again.
fn show_request(bytes: Bytes, now: Moment) -> Option<(String, Option<Bytes>)> {
    Some(match wire::decode_request(bytes, now).ok()? {
        Request::Forward { batch, order, room, home } => {
            // Rejected quotes leave gaps in the indexes, so the indexes are left out.
            let shown = format!("{:?}", batch.quotes().collect::<Vec<_>>());
            (
                shown,
                Some(wire::EncodedForward::new(BatchParts::from(batch).quotes.iter(), now).finish(order, room, home)),
            )
        }
        Request::Snapshot { symbol, resumption } => {
            (format!("{symbol} {resumption:?}"), Some(wire::encode_snapshot_request(&symbol, resumption.as_ref())))
        }
        Request::Append(appends) => (format!("{appends:?}"), Some(wire::encode_appends(&appends, now))),
        Request::Survey(queries) => (format!("{queries:?}"), Some(wire::encode_survey(&queries, now))),
        Request::Forks(forks) => (format!("{forks:?}"), Some(wire::encode_forks(&forks))),
        Request::Flush => ("flush".to_owned(), Some(wire::encode_flush())),
        Request::Handover(symbols) => (format!("{symbols:?}"), Some(wire::encode_handover(&symbols, now))),
        Request::Derived(symbols) => (format!("{symbols:?}"), Some(wire::encode_derived(symbols))),
        Request::Trades(queries) => (format!("{queries:?}"), Some(encode_queries(&queries))),
        Request::Books(queries) => (format!("{queries:?}"), Some(crate::books::wire::encode_queries(&queries))),
    })
}
