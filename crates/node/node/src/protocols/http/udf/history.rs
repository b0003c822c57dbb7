//! `GET /udf/history`: bars as one array for each of their members.

use std::sync::Arc;

use axum::{
    Extension,
    extract::{Query, State, rejection::QueryRejection},
    response::Response,
};
use serde::Deserialize;
use serde_json::json;
use tickwire_bars::{AnyBar, Bar, BarPrice, BarsQuery, Interval, TradeTotals};
use tickwire_calendar::MarketHours;
use tickwire_history::charts::BarHistory;
use tickwire_market::{Decimal, LatestError, Symbol};
use tickwire_pubsub::{RequestError, json::append_members, requests::CallError};
use tickwire_runtime::telemetry::truncated;
use tickwire_topics::reading::with_delay;

use super::{
    super::{
        Client,
        bars::{adjust, check_room, needs_splits, read_history},
        quotes::{json_response, owner_unreachable, unknown_symbol},
    },
    Adjusted, UdfError, invalid, params, required, resolution, series,
};
use crate::{
    Node,
    protocols::{http::versions::AcceptedVersion, problem::HttpProblem},
};

/// The most bars in a response. The library asks again for the rest.
const BARS_MAX: usize = 5_000;

const MICROS: i64 = 1_000_000;

#[derive(Debug, Deserialize)]
pub(in super::super) struct HistoryParams {
    symbol: Option<String>,
    resolution: Option<String>,
    from: Option<String>,
    to: Option<String>,
    countback: Option<String>,
    adjusted: Option<bool>,
}

/// Returns the bars that begin in a range, or the `countback` newest ones before `to`, oldest first.
pub(in super::super) async fn history(
    State(state): State<Arc<Node>>,
    client: Result<Client, HttpProblem>,
    version: Result<AcceptedVersion, HttpProblem>,
    below_adjusted: Option<Extension<Adjusted>>,
    query: Result<Query<HistoryParams>, QueryRejection>,
) -> Result<Response, UdfError> {
    let params = params(query)?;
    let (symbol, price) = series(required("symbol", params.symbol.as_deref())?)?;
    let symbol = version?.0.symbol(&state.settings.load(), &client?.principal, symbol).map_err(HttpProblem::from)?;
    let delay = state.settings.load().delay_of(&symbol);
    let mut query = range(&params)?;
    if let Some(hours) = state.settings.load().config.bars.hours(&symbol).filter(|_| query.interval == Interval::Day) {
        query.to = query.to.map(|to| with_evening(to, &hours));
    }
    // Reading one bar beyond the limit shows whether the response is incomplete.
    let limit = query.limit + usize::from(query.limit == BARS_MAX);
    let mut history = read(&state, &symbol, BarsQuery { limit, ..query }, price).await?;
    if below_adjusted.is_some() {
        needs_splits(&state)?;
    }
    if params.adjusted.unwrap_or(below_adjusted.is_some()) {
        adjust(&state.settings.load(), &symbol, query.interval, &mut history);
    }
    let bars: Vec<_> = history.bars.iter_any().collect();
    if bars.len() > BARS_MAX {
        let mut body = Vec::new();
        append_members(&mut body, &columns(&bars[1..]), |out| out.extend_from_slice(b"\"more\":true"));
        return Ok(json_response(with_delay(body.into(), delay)));
    }
    if !bars.is_empty() {
        return Ok(json_response(with_delay(columns(&bars).into(), delay)));
    }
    // The library continues with the time of the newest bar before the range.
    if let Some(from) = query.from {
        let before = read(&state, &symbol, BarsQuery { from: None, to: Some(from), limit: 1, ..query }, price).await?;
        if let Some(bar) = before.bars.iter().next_back() {
            return Ok(json_response(json!({"s": "no_data", "nextTime": bar.start / MICROS}).to_string()));
        }
    }
    let is_known = history.day.is_some() || state.settings.load().instruments.get(&symbol).is_some();
    match state.market.latest(&symbol).wait().await {
        Err(LatestError::UnknownSymbol) if !is_known => Err(unknown_symbol(&symbol).into()),
        _ => Ok(json_response(json!({"s": "no_data"}).to_string())),
    }
}

async fn read(
    state: &Node,
    symbol: &Symbol,
    query: BarsQuery,
    price: Option<BarPrice>,
) -> Result<BarHistory, HttpProblem> {
    let history = read_chart(state, symbol, query, price).await?;
    let BarHistory { price, bars, day, missing, .. } = &history;
    // Charts take an empty response for the end of the history. So if the store of a running node has failed, they get
    // an error instead.
    let view = state.peers.view();
    if bars.is_empty() && view.members().iter().any(|member| missing.contains(&*member.node.name)) {
        return Err(owner_unreachable(&CallError::Request(RequestError::Timeout)));
    }
    if bars.is_empty() && day.is_none() {
        check_room(state, symbol, *price).await?;
    }
    Ok(history)
}

/// Charts always name their series. If that is the default one, they get it with the imported bars of the other.
async fn read_chart(
    state: &Node,
    symbol: &Symbol,
    query: BarsQuery,
    price: Option<BarPrice>,
) -> Result<BarHistory, HttpProblem> {
    // An edge node does not know which series have imports.
    if let Some(price) = price
        && (state.market.upstream().is_some() || state.quotes.charts.other_imported(symbol, price).is_some())
    {
        let default = read_history(state, symbol, query, None).await?;
        if default.price == price {
            return Ok(default);
        }
    }
    read_history(state, symbol, query, price).await
}

fn range(params: &HistoryParams) -> Result<BarsQuery, HttpProblem> {
    let interval = resolution::parse(required("resolution", params.resolution.as_deref())?)?;
    let (from, to) = (seconds("from", params.from.as_deref())?, seconds("to", params.to.as_deref())?);
    if let Some(countback) = params.countback.as_deref() {
        let count = countback.parse::<usize>().ok().filter(|count| *count > 0).ok_or_else(|| {
            invalid(format!("countback is {:?}, expected a number of bars above 0.", truncated(countback)))
        })?;
        // `countback` has priority over `from`, as the protocol demands.
        return Ok(BarsQuery { interval, from: None, to, limit: count.min(BARS_MAX) });
    }
    if let (Some(from), Some(to)) = (from, to)
        && from > to
    {
        return Err(invalid(format!("from is {}, which is after to ({}).", from / MICROS, to / MICROS)));
    }
    Ok(BarsQuery { interval, from, to, limit: BARS_MAX })
}

/// The end of a range of days. In the evening, the next trading day can already have a bar, whose time is midnight.
/// Older parts of a chart end at midnight.
fn with_evening(to: i64, hours: &MarketHours) -> i64 {
    let day = hours.period_at(to).trading_day.filter(|_| to % Interval::Day.micros() != 0);
    day.map_or(to, |day| to.max(day + 1))
}

/// A time in seconds, converted to microseconds. Times before 1970 are valid, because the library asks for them to find
/// the first bar.
fn seconds(name: &str, text: Option<&str>) -> Result<Option<i64>, HttpProblem> {
    let parse = |text: &str| {
        let wrong =
            || invalid(format!("{name} is {:?}, expected the time since 1970 in whole seconds.", truncated(text)));
        text.parse::<i64>().map(|seconds| seconds.saturating_mul(MICROS)).map_err(|_| wrong())
    };
    text.map(parse).transpose()
}

/// Writes `{"s": "ok", "t": […], "o": […], "h": […], "l": […], "c": […], "v": […]}`. Prices and volumes keep all their
/// digits.
fn columns(bars: &[AnyBar]) -> Vec<u8> {
    let mut out = Vec::with_capacity(64 + bars.len() * 56);
    out.extend_from_slice(b"{\"s\":\"ok\"");
    column(&mut out, "t", bars, |out, any| out.extend_from_slice((any.bar.start / MICROS).to_string().as_bytes()));
    let price = |of: fn(&Bar) -> Decimal| move |out: &mut Vec<u8>, any: &AnyBar| of(&any.bar).write(out);
    column(&mut out, "o", bars, price(|bar| bar.open));
    column(&mut out, "h", bars, price(|bar| bar.high));
    column(&mut out, "l", bars, price(|bar| bar.low));
    column(&mut out, "c", bars, price(|bar| bar.close));
    if bars.iter().any(|any| any.totals.is_some()) {
        let sum = |of: fn(TradeTotals) -> String| {
            move |out: &mut Vec<u8>, any: &AnyBar| {
                out.extend_from_slice(of(any.totals.unwrap_or(TradeTotals::ZERO)).as_bytes())
            }
        };
        column(&mut out, "v", bars, sum(|totals| totals.volume.to_string()));
        let turnover =
            |totals: TradeTotals| totals.known_turnover().map_or_else(|| "null".to_owned(), |sum| sum.to_string());
        column(&mut out, "turnover", bars, sum(turnover));
        column(&mut out, "trades", bars, sum(|totals| totals.trades.to_string()));
    } else {
        column(&mut out, "v", bars, |out, any| out.extend_from_slice(any.bar.count.to_string().as_bytes()));
    }
    if bars.iter().any(|any| any.bar.gap) {
        column(&mut out, "gap", bars, |out, any| out.extend_from_slice(if any.bar.gap { b"true" } else { b"false" }));
    }
    out.push(b'}');
    out
}

fn column(out: &mut Vec<u8>, name: &str, bars: &[AnyBar], write: impl Fn(&mut Vec<u8>, &AnyBar)) {
    out.extend_from_slice(format!(",\"{name}\":[").as_bytes());
    for (index, bar) in bars.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write(out, bar);
    }
    out.push(b']');
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn params(fields: &[(&str, &str)]) -> HistoryParams {
        let field = |name| fields.iter().find(|(field, _)| *field == name).map(|(_, value)| (*value).to_owned());
        HistoryParams {
            symbol: Some("A".to_owned()),
            resolution: field("resolution").or_else(|| Some("1".to_owned())),
            from: field("from"),
            to: field("to"),
            countback: field("countback"),
            adjusted: None,
        }
    }

    #[test]
    fn countback_has_priority_over_from() {
        let query = range(&params(&[("from", "100"), ("to", "200"), ("countback", "7")])).unwrap();
        assert_eq!((query.from, query.to, query.limit), (None, Some(200 * MICROS), 7));
        let query = range(&params(&[("from", "-100"), ("to", "200")])).unwrap();
        assert_eq!((query.from, query.to, query.limit), (Some(-100 * MICROS), Some(200 * MICROS), BARS_MAX));
        assert_eq!(range(&params(&[("countback", "9999999")])).unwrap().limit, BARS_MAX);
    }

    #[test]
    fn invalid_ranges_are_refused() {
        for fields in [
            [("from", "yesterday"), ("to", "2")],
            [("from", "3"), ("to", "2")],
            [("from", "1.5"), ("to", "2")],
            [("countback", "0"), ("to", "2")],
            [("countback", "-1"), ("to", "2")],
            [("resolution", "7"), ("to", "2")],
        ] {
            assert!(range(&params(&fields)).is_err(), "{fields:?}");
        }
    }

    #[test]
    fn bars_become_columns_of_numbers() {
        let price = |text: &str| Decimal::parse(text.as_bytes()).unwrap();
        let bar = Bar {
            start: 60 * MICROS,
            open: price("1.10"),
            high: price("2"),
            low: price("0.5"),
            close: price("1.123456789012345678"),
            count: 3,
            revision: 0,
            gap: false,
        };
        let answer = |bars: &[Bar]| {
            String::from_utf8(columns(&bars.iter().copied().map(AnyBar::from).collect::<Vec<_>>())).unwrap()
        };
        assert_eq!(
            answer(&[bar]),
            r#"{"s":"ok","t":[60],"o":[1.10],"h":[2],"l":[0.5],"c":[1.123456789012345678],"v":[3]}"#
        );
        let marked: Value = serde_json::from_str(&answer(&[bar, Bar { gap: true, ..bar }])).unwrap();
        assert_eq!((&marked["gap"], &marked["t"]), (&json!([false, true]), &json!([60, 60])));
    }
}
