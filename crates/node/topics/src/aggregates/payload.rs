//! The payloads of derived topics.

use std::fmt::Write as _;

use serde_json::{Value, json};
use tickwire_bars::{AnyBar, Bar, BarPrice, Interval, TradeBar, TradeTotals};
use tickwire_market::{SessionState, Symbol, TradingDay, statistics::Statistics};

use super::{active::ACTIVE, day_leaders::DayLeaders, movers::Movers, source::StaleSymbols};
use crate::quotes::SymbolStatistics;

/// Writes bars as a JSON array. There can be thousands, so this builds no tree of values.
pub fn write_bars(json: &mut String, bars: impl Iterator<Item = AnyBar>) {
    json.push('[');
    for (index, bar) in bars.enumerate() {
        json.push_str(if index == 0 { "" } else { "," });
        write_bar(json, &bar);
    }
    json.push(']');
}

fn write_bar(json: &mut String, AnyBar { bar, totals }: &AnyBar) {
    let Bar { start, open, high, low, close, count, revision, gap } = bar;
    // A string takes any text.
    let _ = write!(
        json,
        r#"{{"start":{start},"open":"{open}","high":"{high}","low":"{low}","close":"{close}","count":{count}"#
    );
    if let Some(totals @ TradeTotals { volume, trades, .. }) = totals {
        let _ = match totals.known_turnover() {
            Some(turnover) => write!(json, r#","volume":"{volume}","turnover":"{turnover}","trades":{trades}"#),
            None => write!(json, r#","volume":"{volume}","trades":{trades}"#),
        };
    }
    // Members with their usual value are left out.
    if *revision > 0 {
        let _ = write!(json, r#","revision":{revision}"#);
    }
    json.push_str(if *gap { r#","gap":true}"# } else { "}" });
}

/// A bar, as in `GET /v1/bars/{symbol}`.
pub(super) fn bar(bar: &AnyBar) -> String {
    let mut json = String::new();
    write_bar(&mut json, bar);
    json
}

/// The join reply of `bars:SYMBOL:INTERVAL`.
pub(super) fn bars(symbol: &Symbol, interval: Interval, price: BarPrice, bars: &[AnyBar], is_complete: bool) -> String {
    let symbol = json!(symbol.as_str());
    let mut json = format!(r#"{{"symbol":{symbol},"interval":"{interval}","price":"{}","bars":"#, price.name());
    write_bars(&mut json, bars.iter().copied());
    json.push_str(if is_complete { r#","complete":true}"# } else { "}" });
    json
}

/// The statistics of a symbol. Without quotes in the last 24 hours there are no mid prices.
pub fn statistics(statistics: &SymbolStatistics) -> String {
    statistics_value(statistics).to_string()
}

pub fn statistics_value(
    SymbolStatistics { mid, traded, activity, days, fields, session, halt }: &SymbolStatistics,
) -> Value {
    let mut json = mid.as_ref().map_or_else(|| json!({}), prices);
    json["updates"] = json!(mid.map_or(0, |mid| mid.updates));
    if let Some(activity) = activity {
        let figures = [
            ("rate", Some(activity.rate())),
            ("spread_bp", activity.spread_bp()),
            ("volatility", activity.volatility()),
        ];
        for (name, figure) in figures.into_iter().filter(|(_, figure)| figure.is_some()) {
            json[name] = json!(figure);
        }
    }
    if let Some(traded) = traded {
        json["traded"] = trades(traded);
    }
    if let Some(day) = days.as_ref().and_then(|days| days.newest()) {
        json["day"] = trading_day(day);
    }
    for (name, value) in fields.iter() {
        json["fields"][name.as_str()] = json!(value.map(|value| value.to_string()));
    }
    if let Some(SessionState { is_open, next_us, zone }) = session {
        json["session"] = json!({"open": is_open, "zone": &**zone});
        if let Some(halt) = halt {
            json["session"]["halt"] = json!(halt);
        }
        if let Some(next) = next_us {
            json["session"]["next"] = json!(next);
        }
    }
    json
}

fn trading_day(day: &TradingDay) -> Value {
    let bar = &day.daily.bar;
    let mut json = json!({
        "date": day.date(),
        "price": day.price().name(),
        "open": bar.open.to_string(),
        "high": bar.high.to_string(),
        "low": bar.low.to_string(),
        "last": bar.close.to_string(),
    });
    if let Some(volume) = day.volume {
        json["volume"] = json!(volume.to_string());
    }
    if let Some(date) = day.previous_date() {
        json["previous_date"] = json!(date);
    }
    if let Some(prices) = day.since_previous_close() {
        json["previous_close"] = json!(prices.open.to_string());
        set_change(&mut json, &prices);
    }
    if bar.gap {
        json["gap"] = json!(true);
    }
    json
}

fn set_change(json: &mut Value, prices: &Statistics) {
    json["change"] = json!(prices.change());
    match prices.known_change_percent() {
        Some(percent) => json["change_percent"] = json!(percent),
        // It may have had another base before.
        None => drop(json.as_object_mut().and_then(|members| members.remove("change_percent"))),
    }
}

fn prices(statistics: &Statistics) -> Value {
    let mut json = json!({
        "open": statistics.open.to_string(),
        "high": statistics.high.to_string(),
        "low": statistics.low.to_string(),
    });
    set_change(&mut json, statistics);
    if statistics.gap {
        json["gap"] = json!(true);
    }
    json
}

fn trades(traded @ TradeBar { bar, totals }: &TradeBar) -> Value {
    let mut json = prices(&bar.into());
    json["last"] = json!(bar.close.to_string());
    json["trades"] = json!(totals.trades);
    json["volume"] = json!(totals.volume.to_string());
    if let Some(turnover) = totals.known_turnover() {
        json["turnover"] = json!(turnover.to_string());
    }
    if let Some(vwap) = traded.vwap() {
        json["vwap"] = json!(vwap.to_string());
    }
    json
}

/// Adds the names of absent nodes to an object that has members, if there are such nodes.
pub(super) fn with_missing(mut object: String, nodes: &[String]) -> String {
    if !nodes.is_empty() {
        object.pop();
        let _ = write!(object, r#","missing":{}}}"#, json!(nodes));
    }
    object
}

/// The symbols with the most trades.
pub(super) fn active(symbols: &[(Symbol, TradeBar)], stale: &StaleSymbols) -> String {
    let entry = |(symbol, traded): &(Symbol, TradeBar)| json!({"symbol": symbol.as_str(), "traded": trades(traded)});
    ranking(json!({"symbols": symbols.iter().map(entry).collect::<Vec<_>>()}), symbols.iter(), stale)
}

/// The same by the trading day. A change begins at the previous close, if there is one.
pub(super) fn active_of_day(leaders: &DayLeaders, stale: &StaleSymbols) -> String {
    let entry = |(symbol, traded): &(Symbol, TradeBar)| {
        let mut traded = trades(traded);
        if let Some(prices) = leaders.day_of(symbol).and_then(TradingDay::since_previous_close) {
            set_change(&mut traded, &prices);
        }
        json!({"symbol": symbol.as_str(), "traded": traded})
    };
    let symbols = leaders.active(ACTIVE);
    ranking(json!({"symbols": symbols.iter().map(entry).collect::<Vec<_>>()}), symbols.iter(), stale)
}

/// The symbols with the largest changes.
pub(super) fn movers(Movers { up, down }: &Movers, stale: &StaleSymbols) -> String {
    let side = |side: &[(Symbol, Statistics)]| {
        let mover = |(symbol, statistics): &(Symbol, Statistics)| {
            json!({
                "symbol": symbol.as_str(),
                "price": statistics.close.to_string(),
                "change": statistics.change(),
                "change_percent": statistics.change_percent(),
            })
        };
        side.iter().map(mover).collect::<Vec<_>>()
    };
    ranking(json!({"up": side(up), "down": side(down)}), up.iter().chain(down), stale)
}

/// Names the listed symbols that are stale. If all are, so is the ranking.
fn ranking<'a, T: 'a>(mut json: Value, listed: impl Iterator<Item = &'a (Symbol, T)>, stale: &StaleSymbols) -> String {
    let (stale, live): (Vec<_>, Vec<_>) =
        listed.map(|(symbol, _)| symbol.as_str()).partition(|name| stale.contains(*name));
    if !stale.is_empty() {
        json["stale"] = json!(stale);
        if live.is_empty() {
            json["status"] = json!("stale");
        }
    }
    json.to_string()
}
