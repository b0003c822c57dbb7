//! `/v1/quotes`: publishes quotes and returns the latest ones.

use std::{collections::BTreeSet, convert::Infallible, sync::Arc};

use axum::{
    body::Body,
    extract::{Query, Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, Uri, header, request::Parts},
    response::Response,
};
use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, future, stream};
use serde::Deserialize;
use serde_json::{Value, json};
use tickwire_access::settings::ActiveSettings;
use tickwire_auth::Principal;
use tickwire_market::{
    Batch, BodyNotes, FieldNames, IngestReport, Latest, LatestError, Market, Rejected, Symbol, add_halt,
    decode::BodyError,
};
use tickwire_pubsub::{NodeId, json::append_members};
use tickwire_topics::{
    aggregates::payload,
    quotes::{QuotesPage, SymbolStatistics},
    reading::with_delay,
};

use super::{Client, PathText, Writer, body, limit, symbol, tables};
use crate::{
    Node,
    protocols::{http::versions::AcceptedVersion, problem::HttpProblem, publish, publish::REJECTIONS_MAX},
};

const ACCEPTED_TYPES: &str = "application/json, application/x-ndjson, text/csv";

/// The default number of quotes of a response.
const LIMIT: usize = 500;

/// How many quotes are sent at once, about 16 KiB.
const CHUNK: usize = 64;

/// The same in a cluster, where each chunk needs a request to every node.
const CLUSTER_CHUNK: usize = 250;

type JsonDecoder = fn(&FieldNames, &[u8], usize) -> Result<Batch, BodyError>;

/// `POST /v1/quotes`.
pub(super) async fn publish(
    State(state): State<Arc<Node>>,
    writer: Writer,
    request: Request,
) -> Result<Response, HttpProblem> {
    let (Parts { headers, uri, .. }, body) = request.into_parts();
    let body = body::read(&headers, body, state.settings.load().config.limits.body_bytes);
    let mut response = json_response(ingest(&state, &writer.principal, &headers, Some(&uri), body).await?);
    *response.status_mut() = StatusCode::ACCEPTED;
    Ok(response)
}

/// Returns the JSON of the report. The body is read only if the request is allowed.
pub(super) async fn ingest(
    state: &Node,
    principal: &Principal,
    headers: &HeaderMap,
    uri: Option<&Uri>,
    body: impl Future<Output = Result<Bytes, HttpProblem>>,
) -> Result<String, HttpProblem> {
    super::needs_core(state, "take quotes")?;
    principal.may_publish()?;
    let media_type = body::media_type(headers);
    let decode: Option<JsonDecoder> = match media_type.as_str() {
        "application/json" => Some(FieldNames::decode_json),
        "application/x-ndjson" | "application/ndjson" | "application/jsonl" => Some(FieldNames::decode_ndjson),
        "text/csv" => None,
        seen => return Err(body::unsupported(seen, ACCEPTED_TYPES)),
    };
    let body = body.await?;
    let quotes_max = state.market.config().batch_max;
    let names = state.market.field_names();
    let (notes, batch) = match decode {
        Some(decode) => {
            decode(names, &body, quotes_max).map(|batch| (BodyNotes::of_json(&batch), batch)).map_err(refused_body)?
        }
        None => tables::decode(&body, quotes_max, uri, names).map(|(batch, notes)| (Some(Box::new(notes)), batch))?,
    };
    // The owners of the symbols may take a while, so the memory of the body is freed now.
    drop(body);
    let report = publish::publish(&state.market, state.traces.as_deref(), principal, headers, batch).await;
    if report.is_busy() {
        let detail =
            "The node is overloaded. Quotes that are not in `rejected` were accepted; send the others again later.";
        return Err(members(&report, notes.as_deref())
            .fold(HttpProblem::busy(detail), |busy, (name, value)| busy.with(name, value)));
    }
    Ok(accepted_json(&report, notes.as_deref()))
}

fn accepted_json(report: &IngestReport, notes: Option<&BodyNotes>) -> String {
    let IngestReport { accepted, duplicates, without_bar, rejected } = report;
    if rejected.is_empty() && *without_bar == 0 && notes.is_none_or(|notes| notes.warnings.is_empty()) {
        return format!(r#"{{"accepted":{accepted},"duplicates":{duplicates},"rejected":[],"rejected_total":0}}"#);
    }
    members(report, notes).collect::<Value>().to_string()
}

pub(super) fn refused_body(error: BodyError) -> HttpProblem {
    match error {
        BodyError::Malformed(_) => HttpProblem::bad_request(error.code(), format!("The body cannot be read: {error}.")),
        BodyError::TooManyQuotes { .. } => {
            HttpProblem::new(StatusCode::PAYLOAD_TOO_LARGE, error.code(), "The body is too large", format!("{error}."))
        }
    }
}

fn members(report: &IngestReport, notes: Option<&BodyNotes>) -> impl Iterator<Item = (&'static str, Value)> {
    let rejected = report.rejected.iter().take(REJECTIONS_MAX).map(|rejected| rejection(rejected, notes)).collect();
    let warnings = notes.filter(|notes| !notes.warnings.is_empty()).map(|notes| ("warnings", json!(notes.warnings)));
    let always = [
        ("accepted", json!(report.accepted)),
        ("duplicates", json!(report.duplicates)),
        ("rejected", rejected),
        ("rejected_total", json!(report.rejected.len())),
    ];
    let without_bar = (report.without_bar > 0).then(|| ("without_bar", json!(report.without_bar)));
    always.into_iter().chain(without_bar).chain(warnings)
}

fn rejection(rejected: &Rejected, notes: Option<&BodyNotes>) -> Value {
    let Rejected { index, rejection } = rejected;
    let mut entry = json!({"index": index, "error": rejection.to_string(), "code": rejection.code(), "retryable": rejection.retryable()});
    if let Some(line) = notes.and_then(|notes| notes.line(*index)) {
        entry["line"] = json!(line);
    }
    entry
}

#[derive(Debug, Deserialize)]
pub(super) struct ListParams {
    symbols: Option<String>,
    after: Option<String>,
    limit: Option<usize>,
}

/// `GET /v1/quotes`: the latest quotes of the whole cluster that the client may read, sorted by symbol.
pub(super) async fn list(
    State(state): State<Arc<Node>>,
    client: Client,
    AcceptedVersion(version): AcceptedVersion,
    params: Result<Query<ListParams>, axum::extract::rejection::QueryRejection>,
) -> Result<Response, HttpProblem> {
    state.settings.load().may_list(&client.principal)?;
    let Query(params) = params.map_err(|error| HttpProblem::bad_request("invalid_params", error.body_text()))?;
    let limit = limit(params.limit, LIMIT, Market::LIST_MAX)?;
    let after = params.after.as_deref().filter(|after| !after.is_empty());
    if let Some(Err(error)) = after.map(Symbol::new) {
        return Err(HttpProblem::bad_request("invalid_params", format!("after: {error}.")));
    }
    if let Some(names) = &params.symbols {
        return super::named_quotes::list(&state, &client.principal, names, version, after, limit).await;
    }
    let after = after.map(str::to_owned);
    let mut listing = Listing {
        state,
        principal: client.principal,
        after,
        left: limit,
        has_begun: false,
        has_quotes: false,
        missing: BTreeSet::new(),
    };
    let first = listing.next_chunk().await.unwrap_or_default();
    if listing.left == 0 {
        return Ok(json_response(first));
    }
    let first = stream::iter([Ok::<_, Infallible>(first)]);
    let rest = stream::unfold(listing, async |mut listing| Some((Ok(listing.next_chunk().await?), listing)));
    Ok(json_response(Body::from_stream(first.chain(rest))))
}

/// A list that is sent in chunks as the client reads them, so that a slow client needs little memory.
struct Listing {
    state: Arc<Node>,
    principal: Principal,
    /// The last symbol of the previous chunk.
    after: Option<String>,
    /// How many more symbols may follow. 0 when the response is complete.
    left: usize,
    has_begun: bool,
    /// Whether the next quote needs a comma.
    has_quotes: bool,
    /// Nodes that did not answer.
    missing: BTreeSet<NodeId>,
}

impl Listing {
    /// The next part of the response. `None` after the last one.
    async fn next_chunk(&mut self) -> Option<Bytes> {
        if self.left == 0 {
            return None;
        }
        let page = if self.state.quotes.peers.is_single_node() {
            let limit = self.left.min(CHUNK);
            let quotes = self.state.quotes.own_quotes(self.after.as_deref(), limit);
            QuotesPage { is_last: quotes.len() < limit, quotes }
        } else {
            let limit = self.left.min(CLUSTER_CHUNK);
            Box::pin(self.state.quotes.list(self.after.take(), limit, &mut self.missing)).await
        };
        Some(self.write(&page))
    }

    fn write(&mut self, QuotesPage { quotes, is_last }: &QuotesPage) -> Bytes {
        let settings = self.state.settings.load();
        let mut out = Vec::with_capacity(quotes.len() * 256 + 64);
        if !std::mem::replace(&mut self.has_begun, true) {
            out.extend_from_slice(b"{\"quotes\":[");
        }
        let is_readable = |symbol: &Symbol| settings.is_listed_for(&self.principal, symbol);
        for quote in quotes {
            if !is_readable(&quote.latest.symbol) {
                continue;
            }
            if std::mem::replace(&mut self.has_quotes, true) {
                out.push(b',');
            }
            write_quote(&mut out, &quote.latest, &quote.statistics, &settings);
        }
        // The position counts all symbols, also those that the client may not read.
        let mut last = quotes.last().filter(|_| !is_last).map(|last| last.latest.symbol.clone());
        self.left = if last.is_some() { self.left - quotes.len() } else { 0 };
        // But `next` must not reveal such a symbol, so the page goes on to the next readable one.
        if let Some(hidden) = last.take_if(|last| self.left == 0 && !is_readable(last)) {
            last = before_next(hidden, self.state.market.known_symbols(), is_readable);
            self.left = usize::from(last.is_some());
        }
        let last = last.map(|last| last.to_string());
        if self.left == 0 {
            out.extend_from_slice(b"],\"next\":");
            out.extend_from_slice(json!(last).to_string().as_bytes());
            if !self.missing.is_empty() {
                let missing: Vec<_> = self.missing.iter().map(|node| &*node.name).collect();
                out.extend_from_slice(format!(",\"missing\":{}", json!(missing)).as_bytes());
            }
            out.push(b'}');
        }
        self.after = last;
        out.into()
    }
}

/// The position from which a list continues with the first wanted symbol after `start`. `None` if there is no such
/// symbol.
fn before_next(start: Symbol, symbols: Vec<Symbol>, is_wanted: impl Fn(&Symbol) -> bool) -> Option<Symbol> {
    let next = symbols.iter().filter(|symbol| **symbol > start && is_wanted(symbol)).min()?.clone();
    symbols.into_iter().filter(|symbol| *symbol < next).chain([start]).max()
}

/// `GET /v1/quotes/{symbol}`.
pub(super) async fn one(
    State(state): State<Arc<Node>>,
    client: Client,
    AcceptedVersion(version): AcceptedVersion,
    PathText(text): PathText,
) -> Result<Response, HttpProblem> {
    let symbol = version.symbol(&state.settings.load(), &client.principal, symbol(&text)?)?;
    let latest = state.market.latest(&symbol).wait();
    let statistics = state.derived_source.statistics_of(&symbol).map(Ok);
    match future::try_join(latest, statistics).await {
        Ok((latest, statistics)) => {
            let statistics = SymbolStatistics { halt: latest.halt.clone(), ..statistics };
            let mut out = Vec::new();
            write_quote(&mut out, &latest, &statistics, &state.settings.load());
            Ok(json_response(out))
        }
        Err(LatestError::UnknownSymbol) => Err(unknown_symbol(&symbol)),
        Err(error @ LatestError::OwnerUnreachable) => Err(owner_unreachable(&error)),
    }
}

/// Writes a quote with its last 24 hours and its instrument, if these are known.
pub(super) fn write_quote(
    out: &mut Vec<u8>,
    latest: &Latest,
    statistics: &SymbolStatistics,
    settings: &ActiveSettings,
) {
    let mut quote =
        with_delay(add_halt(latest.to_json(), statistics.halt.as_deref()), settings.delay_of(&latest.symbol));
    if let Some(instrument) = settings.instruments.get(&latest.symbol) {
        let mut described = Vec::new();
        append_members(&mut described, &quote, |out| {
            out.extend(format!("\"instrument\":{}", json!(instrument)).bytes())
        });
        quote = described.into();
    }
    if statistics.is_empty() {
        return out.extend_from_slice(&quote);
    }
    append_members(out, &quote, |out| {
        out.extend_from_slice(b"\"stats\":");
        out.extend_from_slice(payload::statistics(statistics).as_bytes());
    });
}

/// The response if there was no quote of a symbol.
pub(super) fn unknown_symbol(symbol: &Symbol) -> HttpProblem {
    let detail = format!("{symbol} has no quotes; GET /v1/quotes lists all symbols with quotes.");
    HttpProblem::not_found("unknown_symbol", detail)
}

/// The response if the owner of a symbol does not answer.
pub(super) fn owner_unreachable(error: &dyn std::error::Error) -> HttpProblem {
    let title = "The value cannot be read at the moment";
    HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, "owner_unreachable", title, format!("{error}."))
        .header(header::RETRY_AFTER, HeaderValue::from_static("1"))
}

/// A JSON response that must not be cached.
pub fn json_response(body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    response.headers_mut().insert(header::CONTENT_TYPE, const { HeaderValue::from_static("application/json") });
    response.headers_mut().insert(header::CACHE_CONTROL, const { HeaderValue::from_static("no-store") });
    response
}
