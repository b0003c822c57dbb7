//! Bars, statistics and movers as messages of `Subscribe`.

use std::collections::HashMap;

use serde::{Deserialize, de::DeserializeOwned};
use tickwire_market::Halt;
use tickwire_proto::{v1 as pb, v1::subscribe_response::Message};

use super::DerivedTopic;

/// The message for an event, or without one for the join reply.
pub(super) fn message(topic: &DerivedTopic, event: Option<&str>, json: &[u8]) -> Option<Message> {
    Some(match (topic, event) {
        (DerivedTopic::Bars { .. }, None) => Message::Bars(read::<Bars>(json)?.into()),
        (DerivedTopic::Bars { .. }, Some("bar_update")) => Message::BarUpdate(read::<Bar>(json)?.into()),
        (DerivedTopic::Bars { .. }, Some("history")) => return None,
        (DerivedTopic::Bars { .. }, Some(_)) => Message::Bar(read::<Bar>(json)?.into()),
        (DerivedTopic::Statistics { .. }, _) => Message::Statistics(read::<Statistics>(json)?.into()),
        (DerivedTopic::Movers { .. } | DerivedTopic::DayMovers { .. }, _) => {
            Message::Movers(read::<Movers>(json)?.into())
        }
        (DerivedTopic::Active { .. } | DerivedTopic::DayActive { .. }, _) => {
            Message::Active(read::<Active>(json)?.into())
        }
    })
}

fn read<T: DeserializeOwned>(json: &[u8]) -> Option<T> {
    serde_json::from_slice(json).ok()
}

#[derive(Deserialize)]
struct Bar {
    start: i64,
    open: String,
    high: String,
    low: String,
    close: String,
    count: u64,
    #[serde(default)]
    revision: u32,
    #[serde(default)]
    gap: bool,
    #[serde(default)]
    volume: String,
    #[serde(default)]
    turnover: String,
    #[serde(default)]
    trades: u64,
}

impl From<Bar> for pb::Bar {
    fn from(Bar { start, open, high, low, close, count, revision, gap, volume, turnover, trades }: Bar) -> Self {
        Self { start, open, high, low, close, count, revision, gap, volume, turnover, trades }
    }
}

#[derive(Deserialize)]
struct Bars {
    symbol: String,
    interval: String,
    price: String,
    bars: Vec<Bar>,
    #[serde(default)]
    complete: bool,
}

impl From<Bars> for pb::Bars {
    fn from(Bars { symbol, interval, price, bars, complete }: Bars) -> Self {
        Self { symbol, interval, price, complete, bars: bars.into_iter().map(Into::into).collect() }
    }
}

/// Without quotes in the last 24 hours there are no prices.
#[derive(Deserialize)]
#[serde(default)]
#[derive(Default)]
struct Statistics {
    open: String,
    high: String,
    low: String,
    change: String,
    change_percent: String,
    updates: u64,
    gap: bool,
    traded: Option<Traded>,
    rate: String,
    spread_bp: String,
    volatility: String,
    day: Option<TradingDay>,
    fields: HashMap<String, String>,
    session: Option<MarketSession>,
}

impl From<Statistics> for pb::Statistics {
    fn from(statistics: Statistics) -> Self {
        let Statistics {
            open,
            high,
            low,
            change,
            change_percent,
            updates,
            gap,
            traded,
            rate,
            spread_bp,
            volatility,
            ..
        } = statistics;
        let traded = traded.map(Into::into);
        let day = statistics.day.map(Into::into);
        let session = statistics.session.map(|MarketSession { open, next, zone, halt }| pb::MarketSession {
            open,
            next,
            zone,
            halt: halt.as_ref().map(Into::into),
        });
        Self {
            open,
            high,
            low,
            change,
            change_percent,
            updates,
            gap,
            traded,
            rate,
            spread_bp,
            volatility,
            day,
            fields: statistics.fields,
            session,
        }
    }
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct TradingDay {
    date: String,
    price: String,
    open: String,
    high: String,
    low: String,
    last: String,
    volume: String,
    previous_close: String,
    previous_date: String,
    change: String,
    change_percent: String,
    gap: bool,
}

impl From<TradingDay> for pb::TradingDay {
    fn from(day: TradingDay) -> Self {
        let TradingDay { date, price, open, high, low, last, volume, previous_close, change, change_percent, .. } = day;
        let TradingDay { gap, previous_date, .. } = day;
        Self { date, price, open, high, low, last, volume, previous_close, change, change_percent, gap, previous_date }
    }
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct MarketSession {
    open: bool,
    next: i64,
    zone: String,
    halt: Option<Halt>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Traded {
    open: String,
    high: String,
    low: String,
    last: String,
    change: String,
    change_percent: String,
    trades: u64,
    volume: String,
    turnover: String,
    vwap: String,
    gap: bool,
}

impl From<Traded> for pb::Traded {
    fn from(
        Traded { open, high, low, last, change, change_percent, trades, volume, turnover, vwap, gap }: Traded,
    ) -> Self {
        Self { open, high, low, last, change, change_percent, trades, volume, turnover, vwap, gap }
    }
}

#[derive(Deserialize)]
struct ActiveSymbol {
    symbol: String,
    traded: Traded,
}

#[derive(Deserialize)]
struct Active {
    symbols: Vec<ActiveSymbol>,
    #[serde(default)]
    stale: Vec<String>,
    #[serde(default)]
    status: String,
}

impl From<Active> for pb::Active {
    fn from(Active { symbols, stale, status }: Active) -> Self {
        let entry = |ActiveSymbol { symbol, traded }| pb::active::Entry { symbol, traded: Some(traded.into()) };
        Self { symbols: symbols.into_iter().map(entry).collect(), stale, status }
    }
}

#[derive(Deserialize)]
struct Mover {
    symbol: String,
    price: String,
    change: String,
    change_percent: String,
}

#[derive(Deserialize)]
struct Movers {
    up: Vec<Mover>,
    down: Vec<Mover>,
    #[serde(default)]
    stale: Vec<String>,
    #[serde(default)]
    status: String,
}

impl From<Movers> for pb::Movers {
    fn from(Movers { up, down, stale, status }: Movers) -> Self {
        let side = |side: Vec<Mover>| {
            let mover = |Mover { symbol, price, change, change_percent }| pb::movers::Mover {
                symbol,
                price,
                change,
                change_percent,
            };
            side.into_iter().map(mover).collect()
        };
        Self { up: side(up), down: side(down), stale, status }
    }
}
