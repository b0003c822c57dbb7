//! `GET /v1/bars/{symbol}`: open, high, low and close of the mid price or of trades.

use std::{sync::Arc, time::Duration};

use axum::{
    body::Body,
    extract::{Query, State, rejection::QueryRejection},
    http::{HeaderMap, HeaderValue, header},
    response::{IntoResponse as _, Response},
};
use serde::Deserialize;
use serde_json::json;
use tickwire_market::{
    Moment, Symbol,
    bars::{BarPrice, BarRecords, BarsConfig, BarsQuery, Interval},
    parse_ts,
};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::{
    Client, HttpState, PathText,
    large_body::LargeBody,
    limit, may_read,
    quotes::{json_answer, owner_unreachable},
    symbol,
};
use crate::{
    doors::problem::HttpProblem,
    runtime::{
        cluster::wire::ReadLoad,
        memory_budget::MemoryBudget,
        telemetry::{self, truncated},
    },
    storage::bar_history::BarHistory,
    topics::{derived::payload, quotes::Prices},
};

/// The default and the maximum number of bars of a response in JSON.
const LIMIT: usize = 100;
const LIMIT_MAX: usize = 10_000;

/// The maximum number of bars of a binary response: two years of minutes, which are 50 MB.
const RECORDS_MAX: usize = 1_100_000;

/// The media type of binary responses.
const RECORDS: &str = "application/vnd.tickwire.bars";

/// How many responses with more than [`LIMIT_MAX`] bars are made and sent at the same time. Each of them needs up to 150 MB.
static LARGE_RESPONSES: Semaphore = Semaphore::const_new(2);

#[derive(Debug, Deserialize)]
pub(super) struct BarsParams {
    interval: Option<String>,
    price: Option<String>,
    from: Option<String>,
    to: Option<String>,
    limit: Option<usize>,
    #[serde(default)]
    fill: bool,
}

/// Returns the bars of a symbol, oldest first, and the high and low of its day.
pub(super) async fn read(
    State(state): State<Arc<HttpState>>,
    client: Client,
    PathText(text): PathText,
    headers: HeaderMap,
    params: Result<Query<BarsParams>, QueryRejection>,
) -> Result<Response, HttpProblem> {
    let symbol = symbol(&text)?;
    may_read(&state.live.load(), &client.principal, &symbol)?;
    let Query(params) = params.map_err(|error| invalid(error.body_text()))?;
    let is_binary =
        headers.get_all(header::ACCEPT).iter().any(|accept| accept.as_bytes().starts_with(RECORDS.as_bytes()));
    let query = query(&params, if is_binary { RECORDS_MAX } else { LIMIT_MAX })?;
    if query.limit > LIMIT_MAX {
        super::needs_core(&state, &format!("send more than {LIMIT_MAX} bars at once"))?;
    }
    let price = params.price.as_deref().map(str::parse).transpose().map_err(|error| invalid(format!("{error}.")))?;
    let price = price.or(is_binary.then_some(BarPrice::Mid));
    let permit = (query.limit > LIMIT_MAX).then(|| LARGE_RESPONSES.try_acquire()).transpose().map_err(|_| {
        let detail = "Too many large responses with bars are under way.";
        telemetry::refused("busy", "a request for bars is refused", &detail);
        HttpProblem::busy(detail)
    })?;
    let mut history = read_history(&state, &symbol, query, price).await?;
    if history.bars.is_empty() && history.day.is_none() && history.missing.is_empty() {
        let first = match price {
            Some(BarPrice::Trade) => "trade",
            Some(BarPrice::Mid) => "quote that has bid and ask",
            None => "quote that has bid and ask, or its first trade,",
        };
        check_room(&state, &symbol, history.price).await?;
        let detail = format!("{symbol} has no bars yet; they begin with its first {first} while its market is open.");
        return Err(HttpProblem::not_found("unknown_symbol", detail));
    }
    history.missing.extend(std::mem::take(&mut history.lost));
    if params.fill {
        let hours = state.live.load().config.bars.hours(&symbol);
        history.bars = history.bars.fill(query.interval, query.limit, hours.as_deref());
    }
    if is_binary {
        records(history, permit).await
    } else {
        Ok(json_answer(json_body(&symbol, query.interval, &history)))
    }
}

/// Reads bars from the owner of a symbol. An older node does not understand a request with a name that it does not know.
pub(super) async fn read_history(
    state: &HttpState,
    symbol: &Symbol,
    query: BarsQuery,
    price: Option<BarPrice>,
) -> Result<BarHistory, HttpProblem> {
    state.bars.series_history(symbol, query, price).await.map_err(|error| match state.market.check_symbol(symbol) {
        Ok(()) => owner_unreachable(&error),
        Err(older_node) => HttpProblem::bad_request("invalid_symbol", format!("{older_node}.")),
    })
}

/// For a symbol without bars: refuses it if the cause is that the memory for bars is full on its owner.
pub(super) async fn check_room(state: &HttpState, symbol: &Symbol, price: BarPrice) -> Result<(), HttpProblem> {
    let prices = state.market.latest(symbol).wait().await.map(|latest| Prices::of(&latest)).unwrap_or_default();
    let should_have_bars = match price {
        BarPrice::Mid => prices.mid().is_some() && state.quotes.bars.is_built_for(symbol),
        BarPrice::Trade => prices.last.is_some() && state.quotes.trade_bars.is_built_for(symbol),
    };
    if !should_have_bars || !is_owner_full(state, symbol, price).await {
        return Ok(());
    }
    let detail = format!(
        "{symbol} has no bars because the memory for bars is full. Give the node more memory, add nodes, or remove symbols."
    );
    telemetry::refused("bars_full", "a request for bars is refused", &detail);
    Err(HttpProblem::not_found("bars_full", detail))
}

/// Whether the owner of a symbol without bars has no room for them. Other nodes do not report this. It follows from an open market and more symbols than
/// a node like this one has room for.
async fn is_owner_full(state: &HttpState, symbol: &Symbol, price: BarPrice) -> bool {
    const DEADLINE: Duration = Duration::from_secs(2);
    let Some(owner) = state.market.owner_elsewhere(symbol) else {
        return match price {
            BarPrice::Mid => state.quotes.bars.is_full_for(symbol),
            BarPrice::Trade => state.quotes.trade_bars.is_full_for(symbol),
        };
    };
    let hours = state.live.load().config.bars.hours(symbol);
    if hours.is_some_and(|hours| hours.period_at(Moment::now().unix_us).trading_day.is_none()) {
        return false;
    }
    let load = state.peers.ask(&owner, &ReadLoad, DEADLINE).await;
    let room =
        MemoryBudget::of(&state.live.load().settings).map_or(usize::MAX, |budget| budget.symbols_with_bars(price));
    load.is_ok_and(|load| load.symbols > BarsConfig::default().symbols.min(room) as u64)
}

fn query(params: &BarsParams, limit_max: usize) -> Result<BarsQuery, HttpProblem> {
    let interval: Interval =
        params.interval.as_deref().unwrap_or("1m").parse().map_err(|error| invalid(format!("{error}.")))?;
    let limit = limit(params.limit, LIMIT, limit_max)?;
    let (from, to) = (time("from", params.from.as_deref())?, time("to", params.to.as_deref())?);
    Ok(BarsQuery { interval, from, to, limit })
}

/// The bars as records of fixed size.
async fn records(
    BarHistory { bars, missing, .. }: BarHistory,
    permit: Option<SemaphorePermit<'static>>,
) -> Result<Response, HttpProblem> {
    let encode = move || match permit {
        Some(permit) => BarRecords::new(bars).map(|rest| Body::new(LargeBody { rest, _permit: permit })),
        None => bars.to_records().map(Body::from),
    };
    let body = tokio::task::spawn_blocking(encode).await.map_err(|_| HttpProblem::internal())?;
    let body = body.ok_or_else(|| {
        invalid("The prices have too many digits for the binary format; ask for application/json.".to_owned())
    })?;
    let headers = [(header::CONTENT_TYPE, RECORDS), (header::CACHE_CONTROL, "no-store")];
    let mut response = (headers, body).into_response();
    let missing = missing.into_iter().collect::<Vec<_>>().join(",");
    if let Some(missing) = HeaderValue::try_from(missing).ok().filter(|missing| !missing.is_empty()) {
        response.headers_mut().insert("x-tickwire-missing", missing);
    }
    Ok(response)
}

fn json_body(symbol: &Symbol, interval: Interval, BarHistory { price, bars, day, missing, .. }: &BarHistory) -> String {
    let day = day.map(
        |day| json!({"start": day.start, "high": day.high.to_string(), "low": day.low.to_string(), "gap": day.gap}),
    );
    let (symbol, interval, day) = (json!(symbol.as_str()), interval.name(), json!(day));
    let mut json = format!(r#"{{"symbol":{symbol},"interval":"{interval}","price":"{}","day":{day}"#, price.name());
    if !missing.is_empty() {
        json.push_str(&format!(r#","missing":{}"#, json!(missing)));
    }
    json.push_str(r#","bars":"#);
    payload::write_bars(&mut json, bars.iter_any());
    json.push('}');
    json
}

fn time(name: &str, text: Option<&str>) -> Result<Option<i64>, HttpProblem> {
    let wrong = |text| {
        invalid(format!(
            "{name} is {:?}, expected the time since 1970 in seconds, milliseconds, microseconds or nanoseconds, or a time with its zone such as \
             2026-03-04T12:30:00Z.",
            truncated(text)
        ))
    };
    text.map(|text| parse_ts(text.as_bytes()).map_err(|_| wrong(text))).transpose()
}

fn invalid(detail: String) -> HttpProblem {
    HttpProblem::bad_request("invalid_params", detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_accepts_the_times_that_publishers_send() {
        let read = |from: &str| {
            let params = BarsParams {
                interval: None,
                price: None,
                from: Some(from.to_owned()),
                to: None,
                limit: None,
                fill: false,
            };
            query(&params, LIMIT_MAX).ok()?.from
        };
        // In a query, the plus sign of an offset arrives as a space.
        for text in
            ["1714555800", "1714555800000", "1714555800000000", "2024-05-01T09:30Z", "2024-05-01T11:30:00 02:00"]
        {
            assert_eq!(read(text), Some(1_714_555_800_000_000), "{text}");
        }
        assert_eq!(read("yesterday"), None);
    }
}
