//! `GET /udf/symbols` and `GET /udf/search`.

use std::sync::Arc;

use axum::{
    extract::{Query, State, rejection::QueryRejection},
    response::Response,
};
use futures_util::future::try_join;
use serde::Deserialize;
use serde_json::{Value, json};
use tickwire_bars::{Amount, BarPrice, BarsQuery, Interval};
use tickwire_history::charts::BarHistory;
use tickwire_market::{Decimal, Instrument, LatestError, Moment, Symbol};
use tickwire_topics::{quotes::Prices, reading::Version};

use super::{
    super::{
        Client,
        bars::read_history,
        limit,
        quotes::{json_response, owner_unreachable, unknown_symbol},
        search::{Search, unquoted_symbols},
    },
    UdfError, params, required,
    resolution::{self, Unit},
    series, session,
};
use crate::{
    Node,
    protocols::{http::versions::AcceptedVersion, problem::HttpProblem},
};

/// The default and the maximum number of results of a search.
const RESULTS: usize = 30;
const RESULTS_MAX: usize = 500;

/// The most digits after the point that a chart shows. A number of JavaScript has about as many digits.
const PLACES_MAX: u8 = 15;

/// A price with this many significant digits, or digits after the point, is the result of floating-point arithmetic:
/// `1.0830412499999998`.
const NOISY_DIGITS: u32 = 15;

/// The significant digits that a chart needs for such a price, and the digits after the point that it keeps in any
/// case.
const ROUNDED_DIGITS: u32 = 6;
const ROUNDED_PLACES_MIN: u32 = 2;

/// The number of bars from which the digits of a symbol are known.
const BARS_READ: usize = 100;

#[derive(Debug, Deserialize)]
pub(in super::super) struct SymbolParams {
    symbol: Option<String>,
}

/// Describes a symbol.
pub(in super::super) async fn symbol(
    State(state): State<Arc<Node>>,
    client: Result<Client, HttpProblem>,
    version: Result<AcceptedVersion, HttpProblem>,
    query: Result<Query<SymbolParams>, QueryRejection>,
) -> Result<Response, UdfError> {
    let params = params(query)?;
    let (named, price) = series(required("symbol", params.symbol.as_deref())?)?;
    let settings = state.settings.load();
    let symbol = version?.0.symbol(&settings, &client?.principal, named.clone()).map_err(HttpProblem::from)?;
    let instrument = settings.instruments.get(&symbol);
    let latest = match state.market.latest(&symbol).wait().await {
        Ok(latest) => Some(Prices::of(&latest)),
        Err(LatestError::UnknownSymbol) => None,
        Err(error @ LatestError::OwnerUnreachable) => return Err(owner_unreachable(&error).into()),
    };
    let (mid, trades) =
        try_join(recent_bars(&state, &symbol, BarPrice::Mid), recent_bars(&state, &symbol, BarPrice::Trade)).await?;
    if latest.is_none() && instrument.is_none() && mid.bars.is_empty() && trades.bars.is_empty() {
        return Err(unknown_symbol(&symbol).into());
    }
    let prices: Vec<_> = [&mid, &trades].iter().filter(|it| !it.bars.is_empty()).map(|it| it.price.name()).collect();
    let default_price = if prices.len() > 1 { price_with_imports(&state, &symbol).await } else { None };
    let is_traded = price
        .or(default_price)
        .map_or(mid.bars.is_empty() && !trades.bars.is_empty(), |price| price == BarPrice::Trade);
    let history = if is_traded { trades } else { mid };
    // The library uses this name in all later requests, so one chart never mixes two prices.
    let ticker =
        if is_traded || price.is_some() { format!("{named}@{}", history.price.name()) } else { named.to_string() };
    let hours = settings.config.bars.hours(&symbol);
    let mut body = json!({
        "name": named.as_str(),
        "ticker": ticker,
        "prices": prices,
        "full_name": named.as_str(),
        "description": named.as_str(),
        "type": "",
        "exchange": "",
        "listed_exchange": "",
        "session": session::ALWAYS,
        "timezone": "Etc/UTC",
        "format": "price",
        "minmov": 1,
        "pricescale": 10_u64.pow(places(&history, latest.unwrap_or_default())),
        "supported_resolutions": resolution::offered(),
        "has_intraday": true,
        "intraday_multipliers": resolution::multipliers(Unit::Minutes),
        "has_seconds": true,
        "seconds_multipliers": resolution::multipliers(Unit::Seconds),
        "has_daily": !resolution::multipliers(Unit::Days).is_empty(),
        "has_weekly_and_monthly": false,
        // For the mid price, the volume is the number of quotes.
        "visible_plots_set": "ohlcv",
        "volume_precision": volume_places(&history),
        "data_status": "streaming",
    });
    if let Some(delay) = settings.delay_of(&symbol) {
        body["data_status"] = json!("delayed_streaming");
        body["delay"] = json!(delay);
    }
    if let Some(price) = default_price {
        body["default_price"] = json!(price.name());
    }
    if let Some(instrument) = instrument {
        describe(instrument, &mut body);
        describe_prices(instrument, &mut body);
    }
    // The library then opens the chart at the end of the contract, and asks for no live bars.
    if let Some(expiry) = instrument.and_then(Instrument::expiry)
        && state.quotes.sessions.has_expired(&symbol, instrument, Moment::now().unix_us)
    {
        body["expired"] = json!(true);
        body["expiration_date"] = json!(expiry.noon_s());
    }
    if let Some(hours) = &hours {
        session::describe(hours, Moment::now().unix_us, &mut body);
    }
    Ok(json_response(body.to_string()))
}

/// The series whose chart has both the imported bars and the live bars, if only one has them.
async fn price_with_imports(state: &Node, symbol: &Symbol) -> Option<BarPrice> {
    let imported = &state.quotes.charts.imported;
    if !imported.has(symbol) {
        return None;
    }
    state.quotes.charts.only_live_price(symbol).await.or_else(|| imported.only_price(symbol))
}

/// The newest hours of a series, or its days if only these were imported.
async fn recent_bars(state: &Node, symbol: &Symbol, price: BarPrice) -> Result<BarHistory, HttpProblem> {
    let read = |interval| {
        read_history(state, symbol, BarsQuery { interval, from: None, to: None, limit: BARS_READ }, Some(price))
    };
    let hours = read(Interval::Hour).await?;
    if hours.bars.is_empty() { read(Interval::Day).await } else { Ok(hours) }
}

/// Sets the members that a symbol and the result of a search have in common.
fn describe(instrument: &Instrument, body: &mut Value) {
    if !instrument.name.is_empty() {
        body["description"] = json!(instrument.name.as_str());
    }
    body["type"] = json!(instrument.kind.to_lowercase());
    body["exchange"] = json!(instrument.exchange.as_str());
}

/// Sets where and in which units the prices are quoted. A tick is `minmov / pricescale`.
fn describe_prices(instrument: &Instrument, body: &mut Value) {
    body["listed_exchange"] = json!(instrument.exchange.as_str());
    if !instrument.currency.is_empty() {
        body["currency_code"] = json!(instrument.currency.as_str());
    }
    if let Some(tick) = instrument.tick_size.filter(|tick| tick.scale() <= PLACES_MAX)
        && let Ok(minmov) = u64::try_from(tick.mantissa())
    {
        body["minmov"] = json!(minmov);
        body["pricescale"] = json!(10_u64.pow(tick.scale().into()));
    }
}

/// The digits after the point of the prices of a symbol. Publishers may leave out zeros at the end, so recent bars
/// count too. The mid price of two prices can have one digit more than they have, which is then a 5.
fn places(history: &BarHistory, prices: Prices) -> u32 {
    let more = |price| u8::from(history.price == BarPrice::Mid && last_significant_digit(price) == 5);
    let bar_prices = history.bars.iter().flat_map(|bar| [bar.open, bar.high, bar.low, bar.close]);
    let from_bars = bar_prices
        .map(|price| rounded_places(price).unwrap_or_else(|| significant_places(price).saturating_sub(more(price))));
    let from_quote = [prices.bid, prices.ask, prices.last]
        .into_iter()
        .flatten()
        .map(|price| rounded_places(price).unwrap_or_else(|| significant_places(price)));
    from_quote.chain(from_bars).max().unwrap_or(0).min(PLACES_MAX).into()
}

/// The digits after the point of the volumes of recent bars, without zeros at the end.
fn volume_places(history: &BarHistory) -> u8 {
    let places = |volume: Amount| Some(volume.scale().saturating_sub(volume.trailing_zeros()?));
    history.bars.iter_any().filter_map(|any| places(any.totals?.volume)).max().unwrap_or(0).min(PLACES_MAX)
}

/// The digits after the point of a price with floating-point noise, after rounding the noise away. `None` for other
/// prices.
fn rounded_places(price: Decimal) -> Option<u8> {
    let places = u32::from(significant_places(price));
    let mantissa = price.mantissa() / 10_u128.pow(u32::from(price.scale()) - places);
    let digits = mantissa.checked_ilog10()? + 1;
    if digits.max(places) < NOISY_DIGITS {
        return None;
    }
    let cut = digits.saturating_sub(ROUNDED_DIGITS).min(places.saturating_sub(ROUNDED_PLACES_MIN));
    let unit = 10_u128.pow(cut);
    Decimal::from_parts((mantissa + unit / 2) / unit, u8::try_from(places - cut).ok()?).map(significant_places)
}

fn last_significant_digit(price: Decimal) -> u128 {
    price.mantissa() / 10_u128.pow(u32::from(price.scale() - significant_places(price))) % 10
}

/// The number of digits after the point without zeros at the end.
fn significant_places(price: Decimal) -> u8 {
    let (mut digits, mut places) = (price.mantissa(), price.scale());
    while places > 0 && digits.is_multiple_of(10) {
        digits /= 10;
        places -= 1;
    }
    places
}

#[derive(Debug, Deserialize)]
pub(in super::super) struct SearchParams {
    query: Option<String>,
    #[serde(default, rename = "type")]
    kind: String,
    #[serde(default)]
    exchange: String,
    limit: Option<usize>,
}

/// Finds symbols by a part of their name, in upper or lower case. The best matches come first.
pub(in super::super) async fn search(
    State(state): State<Arc<Node>>,
    client: Result<Client, HttpProblem>,
    version: Result<AcceptedVersion, HttpProblem>,
    query: Result<Query<SearchParams>, QueryRejection>,
) -> Result<Response, UdfError> {
    let principal = client?.principal;
    state.settings.load().may_list(&principal).map_err(HttpProblem::from)?;
    let params = params(query)?;
    let limit = limit(params.limit, RESULTS, RESULTS_MAX)?;
    let search = Search::new(&params.query.unwrap_or_default())?;
    let settings = state.settings.load();
    let instruments = &settings.instruments;
    let mut candidates = state.market.known_symbols();
    candidates.extend(unquoted_symbols(&state));
    let mut keep = |wanted: &str, of: fn(&Instrument) -> &str| {
        if !wanted.is_empty() && !instruments.is_empty() {
            candidates.retain(|symbol| instruments.get(symbol).is_some_and(|it| of(it).eq_ignore_ascii_case(wanted)));
        }
    };
    keep(&params.kind, |instrument| &instrument.kind);
    keep(&params.exchange, |instrument| &instrument.exchange);
    let found = search.best(&state, &principal, candidates, limit);

    // A chart that is saved with the name of a copy would stay delayed after its user has bought the live prices.
    let names_originals = version?.0 == Version::Best;
    let result = |symbol: &Symbol| {
        let original = if names_originals { settings.delays.original_of(symbol) } else { None };
        result(original.unwrap_or(symbol.as_str()), instruments.get(symbol))
    };
    let results: Vec<_> = found.iter().map(result).collect();
    Ok(json_response(Value::Array(results).to_string()))
}

fn result(name: &str, instrument: Option<&Instrument>) -> Value {
    let mut result =
        json!({"symbol": name, "ticker": name, "full_name": name, "description": name, "exchange": "", "type": ""});
    if let Some(instrument) = instrument {
        describe(instrument, &mut result);
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeros_at_the_end_do_not_count_as_places() {
        for (price, expected) in [("67123.45000000", 2), ("1.0825", 4), ("7", 0), ("10.0", 0)] {
            assert_eq!(significant_places(Decimal::parse(price.as_bytes()).unwrap()), expected, "{price}");
        }
    }

    #[test]
    fn floating_point_noise_does_not_count_as_places() {
        for (price, expected) in [
            ("1.0830412499999998", Some(5)),
            ("0.30000000000000004", Some(1)),
            ("189.52000427246094", Some(2)),
            ("104123.45000000001", Some(2)),
            ("0.000012339999999999", Some(8)),
            ("0.000000000000001234", Some(18)),
            ("0.001233999999999999", Some(6)),
            ("67123.450000000000", None),
            ("123456789012345678", Some(0)),
            ("1.08304125", None),
            ("0", None),
        ] {
            assert_eq!(rounded_places(Decimal::parse(price.as_bytes()).unwrap()), expected, "{price}");
        }
    }
}
