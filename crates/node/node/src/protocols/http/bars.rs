//! `GET /v1/bars/{symbol}`: open, high, low and close of the mid price or of trades.

mod formats;

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Query, State, rejection::QueryRejection},
    http::HeaderMap,
    response::Response,
};
use serde::Deserialize;
use tickwire_access::settings::ActiveSettings;
use tickwire_bars::{AnyBar, Bar, BarPrice, BarsQuery, CompactBars, Interval};
use tickwire_calendar::MarketHours;
use tickwire_history::charts::BarHistory;
use tickwire_market::{Moment, Symbol};
use tickwire_runtime::{cluster::wire::ReadLoad, telemetry};
use tickwire_topics::quotes::Prices;
use tokio::sync::Semaphore;

use self::formats::{BarsFormat, BarsPage};
use super::{
    Client, PathText, limit,
    quotes::owner_unreachable,
    ranges::TextFormat,
    symbol,
    times::{TimeParams, TimeRange, bar_range},
};
use crate::{
    Node,
    protocols::{http::versions::AcceptedVersion, problem::HttpProblem},
};

/// The default and the maximum number of bars of a response in JSON.
const LIMIT: usize = 100;
const LIMIT_MAX: usize = 10_000;

/// The maximum number of bars of a table: the minutes of a stock in a year, which are 8 MB.
const ROWS_MAX: usize = 100_000;

/// The maximum number of bars of a binary response: two years of minutes, which are 50 MB.
const RECORDS_MAX: usize = 1_100_000;

/// How many responses with more than [`LIMIT_MAX`] bars are made and sent at the same time. Each of them needs up to
/// 150 MB.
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
    #[serde(default)]
    adjusted: bool,
    /// The start of the first bar of the previous page, in microseconds.
    before: Option<i64>,
    format: Option<TextFormat>,
}

/// Returns the bars of a symbol, oldest first, and the high and low of its day.
pub(super) async fn read(
    State(state): State<Arc<Node>>,
    client: Client,
    AcceptedVersion(version): AcceptedVersion,
    PathText(text): PathText,
    headers: HeaderMap,
    params: Result<Query<BarsParams>, QueryRejection>,
) -> Result<Response, HttpProblem> {
    let settings = state.settings.load();
    let symbol = version.symbol(&settings, &client.principal, symbol(&text)?)?;
    let Query(params) = params.map_err(|error| invalid(error.body_text()))?;
    let format = BarsFormat::of(params.format, &headers);
    let query = query(&params, format, settings.config.bars.hours(&symbol).as_deref())?;
    if params.adjusted {
        needs_splits(&state)?;
    }
    if query.limit > LIMIT_MAX {
        super::needs_core(&state, &format!("send more than {LIMIT_MAX} bars at once"))?;
    }
    let price = params.price.as_deref().map(str::parse).transpose().map_err(|error| invalid(format!("{error}.")))?;
    let permit = (query.limit > LIMIT_MAX).then(|| LARGE_RESPONSES.try_acquire()).transpose().map_err(|_| {
        let detail = "Too many large responses with bars are under way.";
        telemetry::refused("busy", "a request for bars is refused", &detail);
        HttpProblem::busy(detail)
    })?;
    // Reading one bar beyond the limit shows whether the range has more.
    let mut history = read_history(&state, &symbol, BarsQuery { limit: query.limit + 1, ..query }, price).await?;
    history.missing.extend(std::mem::take(&mut history.lost));
    if history.bars.is_empty() && history.day.is_none() && history.missing.is_empty() {
        let first = match price {
            Some(BarPrice::Trade) => "trade",
            Some(BarPrice::Mid) => "quote that has bid and ask, or a last price,",
            None => "quote that has bid and ask or a last price, or its first trade,",
        };
        check_room(&state, &symbol, history.price).await?;
        let is_left_out = |series| !settings.config.bar_prices.includes(&symbol, series);
        if price.map_or(is_left_out(BarPrice::Mid) && is_left_out(BarPrice::Trade), is_left_out) {
            return Err(HttpProblem::not_found("unknown_symbol", format!("bars.price gives {symbol} no such bars.")));
        }
        let detail = format!("{symbol} has no bars yet; they begin with its first {first} while its market is open.");
        return Err(HttpProblem::not_found("unknown_symbol", detail));
    }
    // If the owner has no memory for this symbol's bars, the newest ones are absent, so it is named in `missing`.
    if history.day.is_none() && !history.bars.is_empty() && check_room(&state, &symbol, history.price).await.is_err() {
        let owner = state.market.owner_elsewhere(&symbol);
        history.missing.insert(owner.as_ref().unwrap_or(state.peers.local()).name.to_string());
    }
    let newer = match newer_page_start(query, &params) {
        Some(start) if params.fill && !history.bars.is_empty() => {
            Some((start, has_gap_from(&state, &symbol, history.price, query.interval, start).await?))
        }
        _ => None,
    };
    let answer = move || page(&settings, symbol, history, query, &params, newer).answer(format, permit);
    if query.limit <= LIMIT {
        return answer();
    }
    tokio::task::spawn_blocking(answer).await.map_err(|_| HttpProblem::internal())?
}

/// Where the previous, newer page begins, if the request continues one.
fn newer_page_start(query: BarsQuery, params: &BarsParams) -> Option<i64> {
    let before = params.before.filter(|before| query.to == Some(*before) && before % query.interval.micros() == 0);
    before.filter(|before| *before <= Moment::now().plausible_until())
}

/// Whether the first bar from a time on has a gap. A query returns the newest bars of its range, so the range grows
/// while it is empty, and shrinks while it has too many.
async fn has_gap_from(
    state: &Node,
    symbol: &Symbol,
    price: BarPrice,
    interval: Interval,
    mut from: i64,
) -> Result<bool, HttpProblem> {
    let mut length = interval.micros();
    while from <= Moment::now().plausible_until() {
        let to = from.saturating_add(length);
        let query = BarsQuery { interval, from: Some(from), to: Some(to), limit: LIMIT };
        let bars = read_history(state, symbol, query, Some(price)).await?.bars;
        match bars.iter().next() {
            Some(first) if bars.len() < LIMIT => return Ok(first.gap),
            Some(_) => length /= 64,
            None => {
                from = to;
                length = length.saturating_mul(8);
            }
        }
    }
    Ok(false)
}

/// `newer` has the start of the previous page, and whether its first bar has a gap.
fn page(
    settings: &ActiveSettings,
    symbol: Symbol,
    mut history: BarHistory,
    query: BarsQuery,
    params: &BarsParams,
    newer: Option<(i64, bool)>,
) -> BarsPage {
    let BarsQuery { interval, limit, .. } = query;
    if params.adjusted {
        adjust(settings, &symbol, interval, &mut history);
    }
    if params.fill {
        // The intervals between this page and the previous, newer one must be filled too. A placeholder bar marks where
        // that page begins, and is cut off below.
        let last = history.bars.iter_any().next_back();
        if let Some(((start, gap), last)) = newer.zip(last) {
            history.bars =
                history.bars.iter_any().chain([AnyBar { bar: Bar { start, gap, ..last.bar }, ..last }]).collect();
        }
        history.bars = history.bars.fill(interval, limit + 2, settings.config.bars.hours(&symbol).as_deref());
    }
    let range = i64::MIN..query.to.unwrap_or(i64::MAX);
    let count = history.bars.count_in(&range);
    if history.bars.len() > count.min(limit) {
        history.bars = CompactBars::unite(vec![history.bars], range, limit);
    }
    BarsPage { delay: settings.delay_of(&symbol), symbol, interval, history, has_more: count > limit }
}

/// Refuses to adjust bars at an edge node without instruments, which cannot know whether the core cluster has stock
/// splits.
pub(super) fn needs_splits(state: &Node) -> Result<(), HttpProblem> {
    let has_file = !state.settings.load().instruments.is_empty();
    if has_file { Ok(()) } else { super::needs_core(state, "adjust bars without market.instruments") }
}

/// Adjusts bars for the stock splits whose trading day has begun.
pub(super) fn adjust(settings: &ActiveSettings, symbol: &Symbol, interval: Interval, history: &mut BarHistory) {
    let splits = settings.instruments.splits(symbol);
    let hours = settings.config.bars.hours(symbol);
    let now = Moment::now().unix_us;
    let today = hours.as_ref().map_or(now, |hours| hours.newest_day(now));
    history.bars = splits.adjust(std::mem::take(&mut history.bars), interval, hours.as_deref(), today);
    if let Some(day) = &mut history.day {
        let ratio = splits.between(day.start, today);
        day.high = ratio.price(day.high);
        day.low = ratio.price(day.low);
    }
}

/// Reads bars from the owner of a symbol.
pub(super) async fn read_history(
    state: &Node,
    symbol: &Symbol,
    query: BarsQuery,
    price: Option<BarPrice>,
) -> Result<BarHistory, HttpProblem> {
    state.bars.series_history(symbol, query, price).await.map_err(|error| owner_unreachable(&error))
}

/// For a symbol without bars: refuses it if the cause is that the memory for bars is full on its owner.
pub(super) async fn check_room(state: &Node, symbol: &Symbol, price: BarPrice) -> Result<(), HttpProblem> {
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

/// Whether the owner of a symbol without bars has no room for them. Another node counts as full if the market is open
/// and the node reports that it has no room.
async fn is_owner_full(state: &Node, symbol: &Symbol, price: BarPrice) -> bool {
    const DEADLINE: Duration = Duration::from_secs(2);
    let Some(owner) = state.market.owner_elsewhere(symbol) else {
        return match price {
            BarPrice::Mid => state.quotes.bars.is_full_for(symbol),
            BarPrice::Trade => state.quotes.trade_bars.is_full_for(symbol),
        };
    };
    let hours = state.settings.load().config.bars.hours(symbol);
    if hours.is_some_and(|hours| hours.period_at(Moment::now().unix_us).trading_day.is_none()) {
        return false;
    }
    let load = state.peers.ask(&owner, &ReadLoad, DEADLINE).await;
    load.is_ok_and(|load| load.has_room_for_bars == Some(false))
}

fn query(params: &BarsParams, format: BarsFormat, hours: Option<&MarketHours>) -> Result<BarsQuery, HttpProblem> {
    let interval: Interval =
        params.interval.as_deref().unwrap_or("1m").parse().map_err(|error| invalid(format!("{error}.")))?;
    let limit = match format {
        BarsFormat::Json => limit(params.limit, LIMIT, LIMIT_MAX),
        // A saved CSV file cannot show that more bars exist, so its default limit is high.
        BarsFormat::Csv => limit(params.limit, LIMIT_MAX, ROWS_MAX),
        BarsFormat::Records => limit(params.limit, LIMIT, RECORDS_MAX),
    }?;
    let times = TimeParams { from: params.from.as_deref(), to: params.to.as_deref() };
    let TimeRange { from, to } = bar_range(times, interval, hours)?;
    Ok(BarsQuery { interval, from, to: to.into_iter().chain(params.before).min(), limit })
}

fn invalid(detail: String) -> HttpProblem {
    HttpProblem::bad_request("invalid_params", detail)
}
