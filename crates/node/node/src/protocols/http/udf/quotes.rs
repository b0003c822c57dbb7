//! `GET /udf/quotes`: the latest prices of some symbols.

use std::sync::Arc;

use axum::{
    extract::{Query, State, rejection::QueryRejection},
    response::Response,
};
use futures_util::{StreamExt as _, stream};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tickwire_auth::Principal;
use tickwire_bars::{Amount, BarPrice};
use tickwire_market::{
    Decimal, Instrument, LatestError, State as QuoteState, Symbol, TradingDay, TradingDays, statistics::Statistics,
};
use tickwire_topics::{
    quotes::{Prices, SymbolStatistics},
    reading::Version,
};

use super::{
    super::{
        Client, listed_names,
        quotes::{json_response, owner_unreachable, unknown_symbol},
        recorded::NoPrices,
    },
    UdfError, invalid, params, required, series,
};
use crate::{
    Node,
    protocols::{http::versions::AcceptedVersion, problem::HttpProblem},
};

/// The most symbols in a request.
const SYMBOLS_MAX: usize = 200;

/// How many symbols are read from their owners at the same time.
const AT_ONCE: usize = 16;

#[derive(Debug, Deserialize)]
pub(in super::super) struct QuotesParams {
    symbols: Option<String>,
}

/// Returns the latest prices of the symbols, which are separated by commas. A symbol that cannot be read has an error
/// of its own.
pub(in super::super) async fn quotes(
    State(state): State<Arc<Node>>,
    client: Result<Client, HttpProblem>,
    version: Result<AcceptedVersion, HttpProblem>,
    query: Result<Query<QuotesParams>, QueryRejection>,
) -> Result<Response, UdfError> {
    let principal = client?.principal;
    let version = version?.0;
    let params = params(query)?;
    let names: Vec<_> = listed_names(required("symbols", params.symbols.as_deref())?).collect();
    if !(1..=SYMBOLS_MAX).contains(&names.len()) {
        return Err(invalid(format!("symbols has {} names, expected 1 to {SYMBOLS_MAX}.", names.len())).into());
    }
    let reads: Vec<_> = names.into_iter().map(|name| entry(&state, &principal, name, version)).collect();
    let entries: Vec<_> = stream::iter(reads).buffered(AT_ONCE).collect().await;

    let mut response = json_response(json!({"s": "ok", "d": entries}).to_string());
    if entries.iter().all(|entry| entry["s"] == "error") {
        response.extensions_mut().insert(NoPrices);
    }
    Ok(response)
}

async fn entry(state: &Node, principal: &Principal, name: &str, version: Version) -> Value {
    match read(state, principal, name, version).await {
        Ok(values) => json!({"s": "ok", "n": name, "v": values}),
        Err(problem) => json!({"s": "error", "n": name, "v": {}, "code": problem.code(), "errmsg": problem.detail()}),
    }
}

async fn read(
    state: &Node,
    principal: &Principal,
    name: &str,
    version: Version,
) -> Result<Map<String, Value>, HttpProblem> {
    let (named, price) = series(name)?;
    let settings = state.settings.load();
    let symbol = version.symbol(&settings, principal, named.clone())?;
    let latest = match state.market.latest(&symbol).wait().await {
        Ok(latest) => Some(latest),
        Err(LatestError::UnknownSymbol) => None,
        Err(error @ LatestError::OwnerUnreachable) => return Err(owner_unreachable(&error)),
    };
    let statistics = state.derived_source.statistics_of(&symbol).await;
    // A symbol with only imported bars has no quote.
    if latest.is_none() && statistics.days.is_none() {
        return Err(unknown_symbol(&symbol));
    }
    let instrument = settings.instruments.get(&symbol);
    let mut values = values(latest.as_ref().map(Prices::of).unwrap_or_default(), &statistics, price, instrument);
    values.extend(names(&named, instrument));
    values.extend(settings.delay_of(&symbol).map(|delay| ("delay".to_owned(), json!(delay))));
    let status = latest.map_or(QuoteState::Stale, |latest| latest.status.state);
    if status != QuoteState::Ok {
        values.insert("status".to_owned(), json!(status.as_str()));
    }
    values.extend(statistics.session.map(|session| ("market_open".to_owned(), json!(session.is_open))));
    Ok(values)
}

fn names(symbol: &Symbol, instrument: Option<&Instrument>) -> [(String, Value); 3] {
    let name = instrument.map(|instrument| instrument.name.as_str()).filter(|name| !name.is_empty());
    [
        ("short_name", symbol.as_str()),
        ("description", name.unwrap_or(symbol.as_str())),
        ("exchange", instrument.map_or("", |instrument| instrument.exchange.as_str())),
    ]
    .map(|(name, text)| (name.to_owned(), json!(text)))
}

/// The prices and figures of a symbol. Its price is the chart's price, to which change and range belong. Only a symbol
/// without a mid price shows its last trade.
fn values(
    prices: Prices,
    statistics: &SymbolStatistics,
    series: Option<BarPrice>,
    instrument: Option<&Instrument>,
) -> Map<String, Value> {
    let Prices { bid, ask, last } = prices;
    let days = statistics.days.as_deref().copied().unwrap_or_default();
    let is_traded = last.is_some() || days.newest().is_some_and(|day| day.price() == BarPrice::Trade);
    // Quotes of a closed market reach no bar, so they have no figures.
    let has_mid_day = days.mid.map(|day| day.start()) >= days.traded.map(|day| day.start());
    let has_single_price = days.mid.is_some() && days.traded.is_none();
    let prefers_mid_price = (prices.mid().is_some() && has_mid_day) || has_single_price || !is_traded;
    let has_mid_price = series.map_or(prefers_mid_price, |series| series == BarPrice::Mid);
    let traded = statistics.traded.as_deref();
    let rolling = if has_mid_price { statistics.mid } else { traded.map(|traded| Statistics::from(&traded.bar)) };
    // A symbol that is traded around the clock has no close, so it shows 24 hours.
    let has_close = |day: &TradingDay| {
        statistics.session.is_some()
            || instrument.is_some()
            || rolling.is_none_or(|all| all.updates <= day.daily.bar.count)
    };
    let day = if has_mid_price { days.mid } else { days.traded }.filter(has_close);
    let volume = match day {
        _ if series == Some(BarPrice::Mid) => None,
        Some(day) => volume_of(&day, &days),
        None => traded.map(|traded| traded.totals.volume),
    };
    let range = day.map(|day| Statistics::from(&day.daily.bar)).or(rolling);
    let price = range.map(|range| range.close).or(prices.mid().filter(|_| has_mid_price)).or(last).or(bid).or(ask);
    let previous_close = day.and_then(|day| day.previous_close);
    let mut values = Map::new();
    for (name, price) in [("lp", price), ("bid", bid), ("ask", ask), ("prev_close_price", previous_close)] {
        values.extend(price.map(|price| (name.to_owned(), number(&price.to_string()))));
    }
    let figures = range.into_iter().flat_map(|range| figures(range, previous_close, volume));
    values.extend(figures.filter(|(_, value)| !value.is_null()));
    values
}

/// The stated or traded volume of a day. `None` if the symbol has only quotes.
fn volume_of(day: &TradingDay, days: &TradingDays) -> Option<Amount> {
    let traded = days.traded.filter(|traded| traded.start() == day.start());
    traded.unwrap_or(*day).volume.or(days.traded.map(|_| Amount::ZERO))
}

/// Change, range and volume. For a symbol without trades, the volume is the number of its quotes.
fn figures(range: Statistics, previous_close: Option<Decimal>, volume: Option<Amount>) -> [(String, Value); 6] {
    let Statistics { open, high, low, updates, .. } = range;
    let change = Statistics { open: previous_close.unwrap_or(open), ..range };
    [
        ("ch", number(&change.change())),
        ("chp", change.known_change_percent().map_or(Value::Null, |percent| number(&percent))),
        ("open_price", number(&open.to_string())),
        ("high_price", number(&high.to_string())),
        ("low_price", number(&low.to_string())),
        ("volume", volume.map_or(json!(updates), |volume| number(&volume.to_string()))),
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
        let shown = |prices| values(prices, &SymbolStatistics::default(), None, None).remove("lp");
        let quote = Prices { bid: price("1.0"), ask: price("1.1"), last: price("1.2") };
        assert_eq!(shown(quote), Some(json!(1.05)));
        assert_eq!(shown(Prices { ask: None, ..quote }), Some(json!(1.2)));
        assert_eq!(shown(Prices::default()), None);
    }
}
