//! Ticks and settings for the tests of sinks.

use std::time::Duration;

use tickwire_connectors::{BrokerKind, ConnectionSettings};
use tickwire_market::{Decimal, Sides, Symbol, Tick, TickKind, TradeAction, TradeEffect, TradeSide, TradeTick};
use tickwire_pubsub::{Epoch, Stamp};

use super::{AllRefused, Destination, Format, PointTime, SinkConfig, SinkStart, What};

pub(super) const EPOCH: Epoch = Epoch { clock: 1_700_000_000_000_000, incarnation: 2, node: 3 };

pub(super) fn number(text: &str) -> Decimal {
    text.parse().unwrap()
}

pub(super) fn quote(symbol: &str, seq: u64) -> Tick {
    let sides = Sides { bid: Some(number("1.10")), ask: Some(number("1.12")), ..Sides::default() };
    Tick {
        symbol: Symbol::new(symbol).unwrap(),
        stamp: Stamp { epoch: EPOCH, seq },
        accepted_us: tickwire_market::Moment::now().unix_us,
        ts: None,
        id: None,
        mark: None,
        source: None,
        kind: TickKind::Quote { sides: Some(sides), last: None },
    }
}

pub(super) fn trade(symbol: &str, seq: u64) -> Tick {
    let trade = TradeTick {
        price: number("189.520"),
        size: Some(number("300")),
        side: Some(TradeSide::Buy),
        effect: TradeEffect::All,
        action: TradeAction::New,
        auction: None,
    };
    Tick { id: Some("4711".into()), ts: Some(5), kind: TickKind::Trade(trade), ..quote(symbol, seq) }
}

/// A sink with the name `a` that sends to the topic `rows`.
pub(super) fn config(what: What) -> SinkConfig {
    SinkConfig {
        name: "a".to_owned(),
        what,
        symbols: Vec::new(),
        format: Format::Json,
        time: PointTime::Accepted,
        every: Duration::from_millis(2),
        batch_rows: 1_000,
        start: SinkStart::Oldest,
        all_refused: AllRefused::Wait,
        destination: Destination::Broker {
            connection: ConnectionSettings::new(BrokerKind::Kafka, Vec::new()),
            topic: "rows".to_owned(),
            sends_in_rounds: false,
        },
    }
}
