//! `[bars]`: open, high, low and close of the mid price and of trades.

use std::{path::PathBuf, sync::Arc};

use tickwire_bars::{BarPrice, BarPrices, BuiltSeries, Interval};
use tickwire_calendar::{Calendar, UnknownMarket};
use tickwire_market::{Delays, Moment};

use super::{DAY, Section, market::InstrumentsSetting, secs};
use crate::{calendar::read_calendar, reader::nearest, sections::BarsSettings};

pub(super) fn bars(
    s: &Section<'_>,
    instruments: Option<&InstrumentsSetting>,
    delays: &Delays,
    is_edge: bool,
) -> (BarsSettings, BarPrices) {
    let age = |key, default| Some(s.between(key, default, secs(3600), 36_500 * DAY));
    let ages = Interval::ALL.map(|interval| match interval {
        Interval::Second => age("keep_1s", 2 * DAY),
        Interval::FiveSeconds => age("keep_5s", 7 * DAY),
        Interval::Minute => age("keep_1m", 730 * DAY),
        Interval::FiveMinutes => age("keep_5m", 730 * DAY),
        Interval::QuarterHour | Interval::Hour | Interval::Day => None,
    });
    let mut prices = prices(s);
    if !delays.is_empty() {
        prices.share_prices_with_copies();
    }

    let mut calendar = calendar(s, instruments);
    // An edge node learns the delays later, from the core cluster.
    if let Some(calendar) = &mut calendar
        && (is_edge || !delays.is_empty())
    {
        calendar.share_hours_with_copies();
    }

    (BarsSettings { ages, calendar: calendar.map(Arc::new) }, prices)
}

fn prices(s: &Section<'_>) -> BarPrices {
    let mut rules = s.string_map_like("price", r#"{ "*-C" = "none" }"#);
    // The order of the file does not decide between patterns that are equally specific.
    rules.sort();
    BarPrices::of(rules.iter().map(|(symbols, price)| {
        let series = match price.parse::<BarPrice>() {
            Ok(only) => BuiltSeries::Only(only),
            Err(_) if price == "none" => BuiltSeries::Neither,
            Err(_) => {
                if price != "both" {
                    s.problem(
                        "price",
                        format!("{symbols:?} has the price {price:?}, expected mid, trade, both or none"),
                    );
                }
                BuiltSeries::Both
            }
        };
        (symbols.as_str(), series)
    }))
}

fn calendar(s: &Section<'_>, instruments: Option<&InstrumentsSetting>) -> Option<Calendar> {
    let path = s.option::<PathBuf>("calendar");
    let extended_hours = s.value("extended_hours", false);
    let markets = s.string_map("markets");
    let instruments = instruments.filter(|instruments| !instruments.file.markets.is_empty());
    let Some(path) = path else {
        if let Some(InstrumentsSetting { path, .. }) = instruments {
            s.warn("calendar", format!("is not set, so the markets in {} count as always open", path.display()));
        }
        if !markets.is_empty() && s.is_valid("calendar") {
            s.problem("markets", format!("is only used with {}; set that, or remove the markets", s.key("calendar")));
        }
        return None;
    };
    let calendar = read_calendar(&path, extended_hours, |warning| s.warn("calendar", warning));
    let calendar = calendar.map_err(|message| s.problem("calendar", message)).ok()?;
    if let [first, ..] = calendar.unknown_fields() {
        s.warn("calendar", format!("{} has unknown fields, which are ignored, such as {first:?}", path.display()));
    }
    if let Some(market) = calendar.markets().next().filter(|_| markets.is_empty() && instruments.is_none()) {
        let message = format!(
            "{} has hours of markets such as {market}; name the markets of your symbols in {}, or the symbols count as always open",
            path.display(),
            s.key("markets"),
        );
        s.warn("calendar", message);
    }
    for zone in calendar.time_zones_unknown_to_charts(Moment::now().unix_us) {
        let effect = "so it shifts the charts of these markets unless the page adds the zone to its custom_timezones";
        s.warn("calendar", format!("TradingView's Charting Library has no time zone like {zone}, {effect}"));
    }
    let names: Vec<_> = calendar.markets().map(str::to_owned).collect();
    let with_hint = |error: UnknownMarket| {
        let hint = nearest(&error.0, &names).map_or(String::new(), |name| format!("; did you mean {name}?"));
        format!("{error}{hint}")
    };
    let mut calendar = calendar.with_markets(&markets).map_err(|error| s.problem("markets", with_hint(error))).ok()?;
    if let Some(InstrumentsSetting { path, file, .. }) = instruments
        && let Err((line, error)) = file.list_in(&mut calendar)
    {
        let advice = "to ignore the column, set market.instrument_columns = { market = \"-\" }";
        s.problem("calendar", format!("{}:{line}: {} ({advice})", path.display(), with_hint(error)));
    }
    Some(calendar)
}
