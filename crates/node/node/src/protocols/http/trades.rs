//! `GET /v1/trades/{symbol}`: the recent trades of a symbol, from its deduplication window.

use std::sync::Arc;

use axum::{
    extract::{Query, State, rejection::QueryRejection},
    http::HeaderMap,
    response::Response,
};
use serde::Deserialize;
use tickwire_market::{LatestError, Market, Since, Symbol, TradeRange, TradeRangeQuery};
use tickwire_pubsub::json::append_members;
use tickwire_runtime::telemetry::truncated;
use tickwire_topics::{reading::with_delay, trades::SNAPSHOT_TRADES};

use super::{
    Client, PathText, limit,
    quotes::{json_response, owner_unreachable},
    ranges::{NEXT, TextFormat, csv_response, page_members, set_header, wants_csv},
    symbol,
    times::{TimeParams, TimeRange, trade_range},
    versions::DELAY,
};
use crate::{
    Node,
    protocols::{http::versions::AcceptedVersion, problem::HttpProblem},
};

/// The most trades in a response, about 2 MB.
const LIMIT_MAX: usize = 20_000;

#[derive(Debug, Deserialize)]
pub(super) struct TradesParams {
    since: Option<String>,
    limit: Option<usize>,
    from: Option<String>,
    to: Option<String>,
    /// The number of the first trade of the previous page.
    before: Option<u64>,
    format: Option<TextFormat>,
}

/// Returns the newest trades, those after a position, or those of a range of time, oldest first.
pub(super) async fn read(
    State(state): State<Arc<Node>>,
    client: Client,
    AcceptedVersion(version): AcceptedVersion,
    PathText(text): PathText,
    headers: HeaderMap,
    params: Result<Query<TradesParams>, QueryRejection>,
) -> Result<Response, HttpProblem> {
    let symbol = version.symbol(&state.settings.load(), &client.principal, symbol(&text)?)?;
    let Query(params) = params.map_err(|error| HttpProblem::bad_request("invalid_params", error.body_text()))?;
    let since = params.since.as_deref().map(read_since).transpose()?;
    let is_csv = wants_csv(params.format, &headers);
    let is_range = is_csv || params.from.is_some() || params.to.is_some() || params.before.is_some();
    let limit = limit(params.limit, if is_range || since.is_some() { LIMIT_MAX } else { SNAPSHOT_TRADES }, LIMIT_MAX)?;
    let refused = |error| not_read(&symbol, error);
    let delay = state.settings.load().delay_of(&symbol);
    if !is_range {
        let page = state.market.trades(symbol.clone(), since, limit).await.map_err(refused)?;
        return Ok(json_response(with_delay(page.to_json(), delay)));
    }
    let times = TimeParams { from: params.from.as_deref(), to: params.to.as_deref() };
    let TimeRange { from, to } = trade_range(times, state.settings.load().config.bars.hours(&symbol).as_deref())?;
    let query =
        TradeRangeQuery { time: from.unwrap_or(i64::MIN)..to.unwrap_or(i64::MAX), since, before: params.before, limit };
    let range = read_range(&state.market, &symbol, query).await.map_err(refused)?;
    let next = range.next_before().map(|seq| seq.to_string());
    let mut response = match is_csv {
        true => csv_response(&format!("{symbol}_trades"), range.to_csv()),
        false => json_response(with_delay(range_json(&range, next.as_deref()).into(), delay)),
    };
    set_header(&mut response, NEXT, next.as_deref());
    set_header(&mut response, DELAY, delay.map(|delay| delay.to_string()).as_deref());
    set_header(&mut response, "x-tickwire-forgotten", range.is_forgotten().then_some("true"));
    Ok(response)
}

pub(super) fn not_read(symbol: &Symbol, error: LatestError) -> HttpProblem {
    match error {
        LatestError::UnknownSymbol => {
            HttpProblem::not_found("unknown_symbol", format!("This server does not accept {symbol}."))
        }
        LatestError::OwnerUnreachable => owner_unreachable(&error),
    }
}

async fn read_range(market: &Market, symbol: &Symbol, query: TradeRangeQuery) -> Result<TradeRange, LatestError> {
    let mut range = TradeRange::new(query, &market.trades(symbol.clone(), None, 1).await?);
    while let Some((since, limit)) = range.wanted() {
        let page = market.trades(symbol.clone(), Some(since), limit).await?;
        range = range.with_page(page).ok_or(LatestError::OwnerUnreachable)?;
    }
    Ok(range)
}

fn range_json(range: &TradeRange, next: Option<&str>) -> Vec<u8> {
    let members = format!(r#""recovered":false,"forgotten":{},{}"#, range.is_forgotten(), page_members(next));
    let mut json = Vec::new();
    append_members(&mut json, &range.to_json(), |out| out.extend(members.bytes()));
    json
}

fn read_since(text: &str) -> Result<Since, HttpProblem> {
    let since = text.rsplit_once('/').and_then(|(epoch, seq)| Since::new(epoch, seq.parse().ok()?).ok());
    since.ok_or_else(|| {
        let detail =
            format!("since is {:?}, expected the epoch and the seq of a message as EPOCH/SEQ.", truncated(text));
        HttpProblem::bad_request("invalid_params", detail)
    })
}
