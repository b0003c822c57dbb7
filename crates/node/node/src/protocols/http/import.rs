//! `POST /v1/bars/{symbol}`: imports a table of bars.

use std::{ops::Range, sync::Arc};

use axum::{
    body::HttpBody as _,
    extract::{Query, Request, State, rejection::QueryRejection},
    http::{HeaderValue, StatusCode, header},
    response::Response,
};
use serde::Deserialize;
use serde_json::{Value, json};
use tickwire_bars::{
    Amount, AnyBar, Bar, BarImport, BarPrice, BarsQuery, ImportCounts, Interval, SeriesBar as _, TradeBar,
};
use tickwire_calendar::MarketHours;
use tickwire_history::charts::SeriesName;
use tickwire_market::{BarBody, BarRow, BarTimes, Moment, PriceRange, Symbol, TableBar, read_bar_body};
use tickwire_runtime::telemetry;
use tickwire_storage::persistence::imported::ImportError;

use super::{
    PathText, Writer, body,
    calendar::SymbolCalendar,
    quotes::json_response,
    symbol,
    times::{TimeParams, bar_range},
};
use crate::{Node, protocols::problem::HttpProblem};

/// The most bars in one request.
const BARS_MAX: usize = 100_000;

/// A misspelt parameter would import other bars than the user means.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ImportParams {
    interval: String,
    price: Option<String>,
    #[serde(default)]
    replace: bool,
    from: Option<String>,
    to: Option<String>,
    keep: Option<String>,
    columns: Option<String>,
    times: Option<Times>,
    #[serde(default)]
    check: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Times {
    Start,
    End,
}

/// A table whose bars can all be imported.
struct CheckedTable {
    price: BarPrice,
    import: BarImport,
    /// The starts of the bars that the sender has skipped as invalid.
    skipped: Vec<i64>,
    outside_sessions: usize,
    warnings: Vec<String>,
}

/// Imports all bars of the body, or none.
pub(super) async fn write(
    State(state): State<Arc<Node>>,
    writer: Writer,
    PathText(text): PathText,
    params: Result<Query<ImportParams>, QueryRejection>,
    request: Request,
) -> Result<Response, HttpProblem> {
    super::needs_core(&state, "import bars")?;
    writer.principal.may_administer()?;
    let Query(params) = params.map_err(|error| invalid(error.body_text())).inspect_err(log_refusal)?;
    let symbol = symbol(text.trim_end_matches('/'))?;
    if let Some(original) = state.settings.load().delays.original_of(&symbol) {
        let reason = format!("{symbol} is a delayed copy; import {original}, which gives both symbols the bars");
        return Err(problem(ImportError::Refused(reason))).inspect_err(log_refusal);
    }
    if !state.persistence.is_configured() {
        let reason = "imported bars need a store; set [store] on all nodes".to_owned();
        return Err(problem(ImportError::Refused(reason))).inspect_err(log_refusal);
    }
    let bytes =
        request.body().size_hint().exact().filter(|_| !request.headers().contains_key(header::CONTENT_ENCODING));
    let permit = state.bars.imports.turns.admit(bytes.and_then(|bytes| bytes.try_into().ok()));
    let _permit =
        permit.ok_or_else(|| HttpProblem::busy("Too many imports are under way.")).inspect_err(log_refusal)?;
    let (parts, body) = request.into_parts();
    let body = body::read(&parts.headers, body, state.settings.load().config.limits.body_bytes).await?;
    let only_checks = params.check;
    let hours = state.settings.load().config.bars.hours(&symbol);
    let guesses_replaced_series = params.replace && params.price.is_none();
    let name = symbol.clone();
    let imported = state.quotes.charts.imported.only_price(&symbol);
    let range = state.market.field_names().signed().range_of(symbol.as_str());
    let table =
        tokio::task::spawn_blocking(move || read_table(&name, &body, &params, imported, hours.as_deref(), range));
    let table = table.await.map_err(|_| HttpProblem::internal())?.inspect_err(log_refusal)?;
    let live_price =
        state.quotes.charts.only_live_price(&symbol).await.filter(|live| *live != table.price).map(BarPrice::name);
    if let Some(live) = live_price.filter(|_| guesses_replaced_series) {
        let detail =
            format!("The table looks like bars of {}, but {symbol} has bars of {live}; set price.", table.price.name());
        return Err(invalid(detail)).inspect_err(log_refusal);
    }
    let mut answer = import(&state, &symbol, table, only_checks).await.map_err(problem).inspect_err(log_refusal)?;
    if let Some(live) = live_price {
        answer["live_price"] = json!(live);
    }
    if !only_checks {
        tracing::info!(by = ?writer.principal.identity(), %answer, "imported bars");
    }
    Ok(json_response(answer.to_string()))
}

async fn import(state: &Node, symbol: &Symbol, table: CheckedTable, only_checks: bool) -> Result<Value, ImportError> {
    let CheckedTable { price, mut import, skipped, outside_sessions, mut warnings } = table;
    let interval = import.interval;
    let name = SeriesName::new(symbol, price);
    state.bars.check_import(&name).await?;

    let marked = if only_checks { 0 } else { mark_skipped(state, &name, &mut import, &skipped).await? };
    let for_copy = if only_checks { None } else { delayed_part(state, symbol, &import, &mut warnings) };
    let ImportCounts { added, replaced, removed, skipped, changed_closes } =
        if only_checks { ImportCounts::default() } else { state.bars.import(name, import).await? };
    if let Some((copy, import)) = for_copy {
        let copied = state.bars.import(SeriesName::new(&copy, price), import).await?;
        if copied.added > added {
            warnings.push(format!("{copy} has received {} bars, which the counts leave out", copied.added));
        }
    }
    let mut answer = json!({
        "symbol": symbol.as_str(), "interval": interval.name(), "price": price.name(),
        "added": added, "replaced": replaced, "removed": removed, "skipped": skipped, "outside_sessions": outside_sessions,
        "invalid": marked,
    });
    if changed_closes > 0 {
        warnings.push(format!(
            "the close of a day of {symbol} has changed; if the bars lack the closing auction, replace the day too"
        ));
    }
    if !warnings.is_empty() {
        answer["warnings"] = json!(warnings);
    }
    Ok(answer)
}

/// The delayed copy of a symbol, and the part of an import that is old enough for it.
fn delayed_part(
    state: &Node,
    symbol: &Symbol,
    import: &BarImport,
    warnings: &mut Vec<String>,
) -> Option<(Symbol, BarImport)> {
    let settings = state.settings.load();
    let copy = settings.delays.copy_of(symbol.as_str())?;
    let mut part = import.clone();
    part.end_at(
        settings.config.bars.hours(symbol).as_deref(),
        state.quotes.sessions.time_of(&copy, Moment::now().unix_us),
    );
    if part != *import {
        warnings
            .push(format!("the newest bars are too recent for {copy}; repeat the import when its delay has passed"));
    }
    (!part.time().is_empty()).then_some((copy, part))
}

async fn mark_skipped(
    state: &Node,
    name: &SeriesName,
    import: &mut BarImport,
    starts: &[i64],
) -> Result<usize, ImportError> {
    let Some(&first) = starts.first() else { return Ok(0) };
    let query = BarsQuery { interval: import.interval, from: None, to: Some(first), limit: 1 };
    let history = state.bars.series_history(&name.symbol, query, Some(name.price())).await;
    let history = history.ok().filter(|history| history.missing.is_empty());
    let history = history.ok_or_else(|| ImportError::Unavailable("the earlier bars cannot be read".to_owned()))?;
    let earlier = history.bars.iter_any().next();
    let hours = state.settings.load().config.bars.hours(&name.symbol);
    Ok(import.mark_skipped(starts, earlier, hours.as_deref(), Moment::now().unix_us))
}

fn read_table(
    symbol: &Symbol,
    body: &[u8],
    params: &ImportParams,
    imported: Option<BarPrice>,
    hours: Option<&MarketHours>,
    range: PriceRange,
) -> Result<CheckedTable, HttpProblem> {
    let interval: Interval = params.interval.parse().map_err(|error| invalid(format!("{error}.")))?;
    let now = Moment::now().unix_us;
    let times = params.times.map(|times| if times == Times::End { BarTimes::End } else { BarTimes::Start });
    let rows = read_bar_body(body, interval, params.columns.as_deref(), times, &SymbolCalendar { hours, now, range });
    let BarBody { bars: rows, mut skipped, symbol: named, has_volume, notes: mut warnings, verdicts } =
        rows.map_err(|error| invalid_bars(error.line, &error.message))?;
    warnings.extend(verdicts.warnings());
    // A replacement removes the bars at the times of rows without prices.
    if params.replace && verdicts.rows(BarRow::WITHOUT_PRICES) > 0 {
        skipped.clear();
    }
    let other = named.filter(|named| !named.eq_ignore_ascii_case(symbol.as_str()));
    warnings.extend(other.map(|named| format!("the table names the symbol {named:?}, but its bars go to {symbol}")));
    if rows.len() + skipped.len() > BARS_MAX {
        let detail = format!("The body has more than {BARS_MAX} bars; send it in parts, or use `tickwire import`.");
        return Err(HttpProblem::new(StatusCode::PAYLOAD_TOO_LARGE, "body_too_large", "The body is too large", detail));
    }
    let price = match &params.price {
        Some(price) => price.parse().map_err(|error| invalid(format!("{error}.")))?,
        None if rows.is_empty() => {
            return Err(invalid("A body without bars needs price=trade or price=mid.".to_owned()));
        }
        None if rows.iter().any(|row| row.volume.is_some_and(|volume| !volume.is_zero())) => BarPrice::Trade,
        // A table whose volumes are all zero or unknown joins the series that was imported before, so that a stock's
        // day without trades stays with its other days.
        None => imported.filter(|_| has_volume).unwrap_or(BarPrice::Mid),
    };
    if params.replace && !skipped.is_empty() {
        return Err(invalid("A table with skipped bars cannot replace others.".to_owned()));
    }
    // Without any valid row, the sender can only have guessed the series.
    let price = imported.filter(|_| rows.is_empty() && !skipped.is_empty()).unwrap_or(price);
    let mut import = BarImport {
        interval,
        bars: rows.iter().map(|row| bar(row, price)).collect(),
        replaced: None,
        kept: kept(params)?,
    };
    import.replaced = replaced(params, &import, hours)?;
    if let Some((index, reason)) = import.first_invalid(hours, now) {
        let start = jiff::Timestamp::from_microsecond(rows[index].start).unwrap_or_default();
        return Err(invalid_bars(Some(rows[index].line), &format!("the bar of {start} is refused: {reason}")));
    }
    warnings.extend(import.doubts(hours).map(str::to_owned));
    import.keep_unfinished(hours, now);
    Ok(CheckedTable { price, skipped, outside_sessions: import.remove_closed(hours), import, warnings })
}

fn replaced(
    params: &ImportParams,
    import: &BarImport,
    hours: Option<&MarketHours>,
) -> Result<Option<Range<i64>>, HttpProblem> {
    let asked =
        bar_range(TimeParams { from: params.from.as_deref(), to: params.to.as_deref() }, import.interval, hours)?;
    if !params.replace {
        let has_range = asked.from.or(asked.to).is_some();
        return if has_range { Err(invalid("from and to need replace=true.".to_owned())) } else { Ok(None) };
    }
    let of_bars = (!import.bars.is_empty()).then(|| import.time());
    match (asked.from.or(of_bars.as_ref().map(|time| time.start)), asked.to.or(of_bars.map(|time| time.end))) {
        (Some(from), Some(to)) if from < to => Ok(Some(from..to)),
        (Some(_), Some(_)) => Err(invalid("The replaced range is empty: from must be before to.".to_owned())),
        _ => Err(invalid("A body without bars needs from and to.".to_owned())),
    }
}

fn kept(params: &ImportParams) -> Result<Vec<Range<i64>>, HttpProblem> {
    let Some(text) = &params.keep else { return Ok(Vec::new()) };
    let time = |seconds: &str| seconds.parse::<i64>().ok()?.checked_mul(Interval::Second.micros());
    let range = |text: &str| text.split_once("..").and_then(|(from, to)| Some(time(from)?..time(to)?));
    let ranges: Option<Vec<_>> = text.split(',').map(range).collect();
    ranges.filter(|ranges| params.replace && ranges.iter().flat_map(|it| [it.start, it.end]).is_sorted()).ok_or_else(
        || {
            invalid(
                "keep needs replace=true, and ascending ranges of Unix seconds, such as 60..120,300..360.".to_owned(),
            )
        },
    )
}

/// The count is at least 1, because 0 means that a bar only repeats the previous close.
fn bar(row: &TableBar, price: BarPrice) -> AnyBar {
    let TableBar { start, open, high, low, close, volume, turnover, trades, .. } = *row;
    let bar = Bar { start, open, high, low, close, count: trades.unwrap_or(1).max(1), revision: 0, gap: false };
    match price {
        BarPrice::Mid => bar.any(),
        BarPrice::Trade => TradeBar::new(bar, volume.unwrap_or(Amount::ZERO), turnover.unwrap_or(Amount::ZERO)).any(),
    }
}

fn problem(error: ImportError) -> HttpProblem {
    let code = error.code();
    match error {
        ImportError::Refused(reason) => HttpProblem::new(
            StatusCode::CONFLICT,
            code,
            "The bars cannot be imported",
            format!("Nothing is imported: {reason}."),
        ),
        ImportError::Unavailable(reason) => {
            let detail = format!("The import may not be complete, so send it again: {reason}.");
            HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, code, "The bars cannot be imported now", detail)
                .header(header::RETRY_AFTER, HeaderValue::from_static("1"))
        }
    }
}

fn invalid_bars(line: Option<u64>, reason: &str) -> HttpProblem {
    match line {
        Some(line) => {
            HttpProblem::bad_request("invalid_bars", format!("Line {line}: {reason}.")).with("line", json!(line))
        }
        None => HttpProblem::bad_request("invalid_bars", format!("The table cannot be read: {reason}.")),
    }
}

fn invalid(detail: String) -> HttpProblem {
    HttpProblem::bad_request("invalid_params", detail)
}

fn log_refusal(problem: &HttpProblem) {
    telemetry::refused(problem.code(), "an import is refused", &problem.detail());
}
