//! `GET /udf/quotes`: the latest prices of some symbols.

use std::sync::Arc;

use axum::{
    extract::{Query, State, rejection::QueryRejection},
    response::Response,
};
use futures_util::{StreamExt as _, stream};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tickwire_market::{LatestError, Symbol, bars::BarPrice, statistics::Statistics};

use super::{
    super::{
        Client, HttpState, listed_names, may_read,
        quotes::{json_answer, owner_unreachable, unknown_symbol},
    },
    UdfError, invalid, params, required, series,
};
use crate::{
    auth::Principal,
    doors::problem::HttpProblem,
    topics::quotes::{LastDay, Prices},
};

/// The most symbols of a request.
const SYMBOLS_MAX: usize = 200;

/// How many symbols are read from their owners at the same time.
const AT_ONCE: usize = 16;

#[derive(Debug, Deserialize)]
pub(in super::super) struct QuotesParams {
    symbols: Option<String>,
}

/// Returns the latest prices of the symbols, which are separated by commas. A symbol that cannot be read has an error of its own.
pub(in super::super) async fn quotes(
    State(state): State<Arc<HttpState>>,
    client: Result<Client, HttpProblem>,
    query: Result<Query<QuotesParams>, QueryRejection>,
) -> Result<Response, UdfError> {
    let principal = client?.principal;
    let params = params(query)?;
    let names: Vec<_> = listed_names(required("symbols", params.symbols.as_deref())?).collect();
    if !(1..=SYMBOLS_MAX).contains(&names.len()) {
        return Err(invalid(format!("symbols has {} names, expected 1 to {SYMBOLS_MAX}.", names.len())).into());
    }
    let reads: Vec<_> = names.into_iter().map(|name| entry(&state, &principal, name)).collect();
    let entries: Vec<_> = stream::iter(reads).buffered(AT_ONCE).collect().await;
    Ok(json_answer(json!({"s": "ok", "d": entries}).to_string()))
}

async fn entry(state: &HttpState, principal: &Principal, name: &str) -> Value {
    match read(state, principal, name).await {
        Ok(values) => json!({"s": "ok", "n": name, "v": values}),
        Err(problem) => json!({"s": "error", "n": name, "v": {}, "code": problem.code(), "errmsg": problem.detail()}),
    }
}

async fn read(state: &HttpState, principal: &Principal, name: &str) -> Result<Map<String, Value>, HttpProblem> {
    let (symbol, price) = series(name)?;
    may_read(&state.live.load(), principal, &symbol)?;
    let latest = state.market.latest(&symbol).wait().await.map_err(|error| match error {
        LatestError::UnknownSymbol => unknown_symbol(&symbol),
        LatestError::OwnerUnreachable => owner_unreachable(&error),
    })?;
    let statistics = state.derived_source.statistics_of(&symbol).await;
    let mut values = values(&symbol, Prices::of(&latest), &statistics, price);
    if latest.status.state != tickwire_market::State::Ok {
        values.insert("status".to_owned(), json!(latest.status.state.as_str()));
    }
    Ok(values)
}

/// The members that the protocol has for a symbol. Its price is the chart's price, to which change and range belong. Only a symbol without a mid
/// price shows its last trade.
fn values(symbol: &Symbol, prices: Prices, statistics: &LastDay, series: Option<BarPrice>) -> Map<String, Value> {
    let Prices { bid, ask, last } = prices;
    let has_mid_price = series.map_or(prices.mid().is_some() || last.is_none(), |series| series == BarPrice::Mid);
    // The statistics of a symbol that now has only trades end with an old mid price.
    let statistics = match &statistics.traded {
        _ if has_mid_price => statistics.mid.map(|mid| (mid, json!(mid.updates))),
        Some(traded) => Some((Statistics::from(&traded.bar), number(&traded.totals.volume.to_string()))),
        None => None,
    };
    let close = statistics.as_ref().map(|(statistics, _)| statistics.close);
    let price = close.or(prices.mid().filter(|_| has_mid_price)).or(last).or(bid).or(ask);
    let mut values = Map::new();
    for name in ["short_name", "description"] {
        values.insert(name.to_owned(), json!(symbol.as_str()));
    }
    values.insert("exchange".to_owned(), json!(""));
    for (name, price) in [("lp", price), ("bid", bid), ("ask", ask)] {
        values.extend(price.map(|price| (name.to_owned(), number(&price.to_string()))));
    }
    values.extend(statistics.into_iter().flat_map(day));
    values
}

/// The members that the protocol has for the last 24 hours.
fn day((statistics, volume): (Statistics, Value)) -> [(String, Value); 6] {
    let Statistics { open, high, low, .. } = statistics;
    [
        ("ch", number(&statistics.change())),
        ("chp", number(&statistics.change_percent())),
        ("open_price", number(&open.to_string())),
        ("high_price", number(&high.to_string())),
        ("low_price", number(&low.to_string())),
        ("volume", volume),
    ]
    .map(|(name, value)| (name.to_owned(), value))
}

/// A decimal text as a number with the same digits, which a sum of floating-point numbers would not have.
fn number(text: &str) -> Value {
    json!(text.parse::<f64>().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn price_is_the_mid_price_if_there_is_one() {
        let price = |text: &str| text.parse().ok();
        let shown = |prices| values(&Symbol::new("A").unwrap(), prices, &LastDay::default(), None).remove("lp");
        let quote = Prices { bid: price("1.0"), ask: price("1.1"), last: price("1.2") };
        assert_eq!(shown(quote), Some(json!(1.05)));
        assert_eq!(shown(Prices { ask: None, ..quote }), Some(json!(1.2)));
        assert_eq!(shown(Prices::default()), None);
    }
}
