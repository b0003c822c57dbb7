//! A market with bars.

mod recorded;

use std::{sync::Arc, time::Duration};

use tickwire_bars::{Bar, BarSeries, Bars, BarsConfig, BarsQuery, Interval, stepped_bars};
use tickwire_faults::{Unit, arm, silence_panics};
use tickwire_pubsub::{LoneNode, NodeId, PubSub};
use tickwire_timing::Backoff;

use crate::{Answer, Clock, Decimal, Market, MarketConfig, MarketSeams, Quote, QuoteFields, fixtures::symbol};

const SECOND: i64 = Interval::Second.micros();

fn decimal(text: &str) -> Decimal {
    text.parse().unwrap()
}

/// A market on a single node with these bars.
fn market_with(bars: &Bars, clock: Clock) -> Market {
    let node = Arc::new(LoneNode::new(NodeId::new("test", 1)));
    let seams = MarketSeams {
        members: node.clone(),
        peers: node.clone(),
        pubsub: PubSub::new(node),
        clock,
        bars: Some(BarSeries { mid: bars.clone(), trades: stepped_bars(&BarsConfig::default()).1 }),
        taps: Vec::new(),
        recorder: None,
    };
    Market::new(MarketConfig::default(), seams)
}

fn quote(name: &str, bid: &str, ask: &str) -> Quote {
    let fields = QuoteFields { bid: Some(decimal(bid)), ask: Some(decimal(ask)), ..QuoteFields::new(symbol(name)) };
    Quote::new(fields).unwrap()
}

#[tokio::test]
async fn quotes_are_accepted_while_bars_crash() {
    silence_panics();
    let back_off = Backoff { first: Duration::from_millis(1), cap: Duration::from_millis(10) };
    let (bars, workers) = Bars::start(&BarsConfig { back_off, ..BarsConfig::default() }).unwrap();
    let market = market_with(&bars, Clock::default());
    let armed = arm(Unit::Bars, "BAD-MARKET", u64::MAX);
    for round in 1..=100 {
        let report =
            market.ingest(vec![quote("BAD-MARKET", "1", "2"), quote("X", "1", &format!("{round}.5"))].into()).await;
        assert_eq!((report.accepted, report.rejected.len()), (2, 0));
    }
    let latest = market.latest(&symbol("X")).wait().await.unwrap();
    assert!(format!("{latest:?}").contains("100.5"), "{latest:?}");
    drop(armed);
    let newest = BarsQuery { interval: Interval::Second, from: None, to: None, limit: 1 };
    let continued = async {
        while bars.query(&symbol("X"), newest).bars.last().is_none_or(|bar| bar.close != decimal("3.5")) {
            let report = market.offer(vec![quote("X", "3", "4")].into());
            assert!(matches!(report, Answer::Ready(report) if report.accepted == 1));
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(2), continued).await.expect("the bars continue");
    drop(workers);
    assert_eq!(market.ingest(vec![quote("X", "5", "6")].into()).await.accepted, 1, "quotes are accepted without bars");
}
