mod recorded;

use tickwire_bars::{Activity, Bars, BarsConfig};
use tickwire_pubsub::Stamp;

use super::*;
use crate::{Symbol, TapUpdate, UpdateTap as _};

const MINUTE: i64 = 60_000_000;
const DAY: i64 = 24 * 60 * MINUTE;

fn statistics(open: &str, close: &str) -> Statistics {
    let [open, close] = [open, close].map(|text| text.parse().unwrap());
    Statistics { open, high: open.max(close), low: open.min(close), close, updates: 2, gap: false }
}

async fn offer(bars: &Bars, symbol: &str, quotes: &[(i64, &str)]) {
    offer_sides(bars, symbol, quotes.iter().map(|&(ts, price)| (ts, price, price))).await;
}

/// Each quote has its time, its bid and its ask.
async fn offer_sides(bars: &Bars, symbol: &str, quotes: impl IntoIterator<Item = (i64, &str, &str)>) {
    let update = |(ts, bid, ask): (i64, &str, &str)| TapUpdate {
        symbol: symbol.parse().unwrap(),
        stamp: Stamp::default(),
        bid: Some(bid.parse().unwrap()),
        ask: Some(ask.parse().unwrap()),
        bid_size: None,
        ask_size: None,
        last: None,
        ts: Some(ts),
        source: None,
        accepted_us: ts,
        resumes: false,
    };
    bars.offer(&quotes.into_iter().map(update).collect::<Vec<_>>());
    bars.caught_up().await;
}

/// Rate, spread and volatility of the symbol X.
fn activity(bars: &Bars, now_us: i64) -> String {
    let activity = StatisticsReader::new(bars.clone()).activity(&"X".parse().unwrap(), now_us).unwrap();
    let known = |figure: Option<String>| figure.unwrap_or_else(|| "-".to_owned());
    format!("{} {} {}", activity.rate(), known(activity.spread_bp()), known(activity.volatility()))
}

#[tokio::test]
async fn spread_is_weighted_by_time_and_lasts_until_the_next_quote() {
    const SECOND: i64 = MINUTE / 60;
    let (bars, _workers) = Bars::start(&BarsConfig::default()).unwrap();
    // The spreads are 200, 400 and 200 basis points. The last quote is late.
    let quotes = [(0, "99", "101"), (SECOND / 2, "98", "102"), (30 * SECOND, "99", "101"), (29 * SECOND, "50", "150")];
    offer_sides(&bars, "X", quotes).await;
    assert_eq!(activity(&bars, SECOND - 1), "0.00 - -");
    assert_eq!(activity(&bars, SECOND), "0.03 300.0000 -");
    assert_eq!(activity(&bars, MINUTE + 15 * SECOND), "0.03 250.0000 -");
    assert_eq!(activity(&bars, 9 * MINUTE), "0.00 200.0000 -");
}

#[tokio::test]
async fn volatility_covers_a_day_also_after_a_move_and_is_estimated_after_a_restart() {
    let symbol: Symbol = "X".parse().unwrap();
    let (former, _workers) = Bars::start(&BarsConfig { is_saved: true, ..BarsConfig::default() }).unwrap();
    former.set_restored();
    let quotes: Vec<_> =
        (0..2_000).map(|minute| (minute * MINUTE, if minute % 2 == 0 { "100" } else { "101" })).collect();
    offer(&former, "X", &quotes).await;
    let saved = former.take_unsaved(2_000 * MINUTE, true).encode();
    let (next, _workers) = Bars::start(&BarsConfig::default()).unwrap();
    next.merge_state(&symbol, former.remove_state(&symbol).unwrap());
    // 1,440 returns of ln(1.01).
    assert_eq!(activity(&next, 2_000 * MINUTE), "0.02 0.0000 37.7589");

    let (restarted, _workers) = Bars::start(&BarsConfig::default()).unwrap();
    restarted.restore(saved.into_iter().filter_map(|row| Some((row.key, row.value?))));
    // 719 returns of minutes, and 144 of five minutes.
    assert_eq!(activity(&restarted, 2_000 * MINUTE), "0.02 - 29.2309");
}

#[test]
fn change_has_a_sign_and_two_decimals_as_percentage() {
    for (open, close, change, percent) in [
        ("1.0825", "1.08255", "0.00005", "0.00"),
        ("1.0825", "1.0824", "-0.0001", "-0.01"),
        ("1.08250", "1.08249", "-0.00001", "0.00"),
        ("50000", "51250.5", "1250.5", "2.50"),
        ("2", "2", "0", "0.00"),
    ] {
        let statistics = statistics(open, close);
        assert_eq!((statistics.change().as_str(), statistics.change_percent().as_str()), (change, percent));
    }
}

#[test]
fn statistics_survive_encoding_and_decoding() {
    for statistics in [None, Some(statistics("1.0825", "0.9"))] {
        assert_eq!(decode_statistics(encode_statistics(statistics.as_ref())).unwrap(), statistics);
    }
    let active = (Some(statistics("1", "2")), Some(Activity::new(7, Some(-0.5), None)));
    assert_eq!(decode_active_statistics(encode_active_statistics(active.0.as_ref(), active.1)).unwrap(), active);
    assert!(decode_statistics(bytes::Bytes::from_static(b"\x0a")).is_err());
}

#[tokio::test]
async fn period_moves_with_the_clock_and_late_quotes_count() {
    let (bars, _workers) = Bars::start(&BarsConfig::default()).unwrap();
    let reader = StatisticsReader::new(bars.clone());
    let symbol: Symbol = "X".parse().unwrap();
    let read = |now| {
        let seen = reader.read(&symbol, now)?;
        let Statistics { open, high, low, close, updates, .. } = seen;
        Some(format!("{open} {high} {low} {close} ×{updates}"))
    };
    let shown = |text: &str| Some(text.to_owned());
    assert_eq!(read(DAY), None);
    offer(&bars, "X", &[(10 * MINUTE, "5"), (20 * MINUTE, "9"), (30 * MINUTE, "3")]).await;
    assert_eq!(read(DAY), shown("5 9 3 3 ×3"));
    offer(&bars, "X", &[(30 * MINUTE + 1, "4"), (40 * MINUTE, "6"), (45 * MINUTE, "7")]).await;
    assert_eq!(read(DAY), shown("5 9 3 7 ×6"));
    // This quote belongs to the bar before the open one.
    offer(&bars, "X", &[(44 * MINUTE + 1, "1")]).await;
    assert_eq!(read(DAY), shown("5 9 1 7 ×7"));
    assert_eq!(read(DAY + 25 * MINUTE), shown("3 7 1 7 ×5"));
    assert_eq!(read(DAY + 50 * MINUTE), None);
}

/// After a restart or a move, the node can have new quotes before the earlier bars arrive.
#[tokio::test]
async fn earlier_bars_count_as_soon_as_they_arrive() {
    let symbol: Symbol = "X".parse().unwrap();
    let (former, _workers) = Bars::start(&BarsConfig::default()).unwrap();
    offer(&former, "X", &[(10 * MINUTE, "5"), (20 * MINUTE, "9"), (30 * MINUTE, "3")]).await;
    let (bars, _workers) = Bars::start(&BarsConfig::default()).unwrap();
    let reader = StatisticsReader::new(bars.clone());
    offer(&bars, "X", &[(40 * MINUTE, "6"), (50 * MINUTE, "7"), (60 * MINUTE, "8")]).await;
    assert_eq!(reader.read(&symbol, DAY).unwrap().updates, 3);
    bars.merge_state(&symbol, former.remove_state(&symbol).unwrap());
    let seen = reader.read(&symbol, DAY).unwrap();
    assert_eq!((seen.open.to_string(), seen.high.to_string(), seen.updates), ("5".to_owned(), "9".to_owned(), 6));
}
