//! The rules for trades on one node, through the interface of the market.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use serde_json::{Value, json};
use tickwire_pubsub::{LoneNode, NodeId, PubSub, ReaderQueue, Topic};
use tokio_util::sync::CancellationToken;

use crate::{
    Clock, LoggedTrades, Market, MarketConfig, MarketSeams, Quote, QuoteFields, Since, TapTrades, TapUpdate,
    TradeAction, TradeEffect, TradeJoin, TradeTerms, TradesConfig, UnloggedTrades, UpdateTap,
    fixtures::{quote_with, symbol},
};

/// Adds up the sizes as bars do, and counts the updates by quotes.
#[derive(Debug, Default)]
struct Totals {
    volume: Mutex<f64>,
    /// The prices of the remembered trades after the last batch.
    remembered: Mutex<Vec<String>>,
    updates: Mutex<usize>,
}

impl UpdateTap for Totals {
    fn offer(&self, updates: &[TapUpdate]) {
        *self.updates.lock() += updates.len();
    }

    fn offer_trades(&self, trades: &TapTrades<'_>) {
        let size = |trade: Option<crate::TapTrade>| trade.map_or(0.0, |trade| trade.size.to_f64());
        *self.volume.lock() += trades.changes.iter().map(|it| size(it.added) - size(it.removed)).sum::<f64>();
        *self.remembered.lock() =
            (trades.remembered)(i64::MIN..i64::MAX).iter().map(|trade| trade.price.to_string()).collect();
    }

    fn skips_updates_by_trades(&self) -> bool {
        true
    }
}

struct Bench {
    market: Market,
    pubsub: PubSub,
    clock: Clock,
    totals: Arc<Totals>,
}

impl Bench {
    /// A market that remembers between `min` and `max` trades.
    fn new(min: usize, max: usize) -> Self {
        let node = Arc::new(LoneNode::new(NodeId::new("lone", 1)));
        let pubsub = PubSub::new(node.clone());
        let clock = Clock::manual();
        let totals = Arc::new(Totals::default());
        let taps = vec![totals.clone() as Arc<dyn UpdateTap>];
        let seams = MarketSeams {
            members: node.clone(),
            peers: node,
            pubsub: pubsub.clone(),
            clock: clock.clone(),
            bars: None,
            taps,
            recorder: None,
        };
        let market = Market::new(MarketConfig { shards: 1, ..MarketConfig::default() }, seams);
        market.remember_trades(TradesConfig { remembered_min: min, remembered_max: max, ..TradesConfig::default() });
        Self { market, pubsub, clock, totals }
    }

    /// Sends a batch. Returns the number of repetitions and the codes of the rejections.
    async fn send(&self, records: impl IntoIterator<Item = Quote>) -> (u64, Vec<String>) {
        let report = self.market.ingest(records.into_iter().collect()).await;
        (report.duplicates, report.rejected.iter().map(|it| it.rejection.code().to_owned()).collect())
    }

    async fn ticker(&self) -> Value {
        serde_json::from_slice(&self.market.latest(&symbol("A")).wait().await.unwrap().quote).unwrap()
    }

    async fn page(&self, since: Option<Since>, limit: usize) -> Value {
        serde_json::from_slice(&self.market.trades(symbol("A"), since, limit).await.unwrap().to_json()).unwrap()
    }

    fn saved(&self) -> Vec<bytes::Bytes> {
        self.market.all_values().encode().into_iter().filter_map(|saved| saved.value).collect()
    }

    /// The value with all remembered trades.
    fn remembered(&self) -> Option<bytes::Bytes> {
        self.market.take_final().encode().pop()?.value
    }

    /// Sends a batch to a market with a trade log. Returns the rows that commit it.
    async fn send_logged(&self, records: impl IntoIterator<Item = Quote>) -> Vec<bytes::Bytes> {
        let commit = async {
            self.market.trades_unlogged().await;
            let unlogged = UnloggedTrades::take(&self.market);
            let rows = unlogged.encode();
            unlogged.confirm();
            rows
        };
        let (answer, rows) = tokio::join!(self.send(records), commit);
        assert_eq!(answer, (0, vec![]));
        rows
    }

    fn volume(&self) -> f64 {
        *self.totals.volume.lock()
    }
}

fn record(name: &str, id: u32, ts: Option<i64>, values: (u32, u32), set: impl FnOnce(&mut TradeTerms)) -> Quote {
    let mut fields = QuoteFields::new(symbol(name));
    fields.last = Some(values.0.to_string().parse().unwrap());
    fields.last_size = Some(values.1.to_string().parse().unwrap());
    fields.ts = ts;
    let mut terms = TradeTerms::default();
    set(&mut terms);
    Quote::new_trade(fields, Some(id.to_string().into()), terms).unwrap()
}

/// A trade of size 1 whose id is also its time and its price.
fn trade(id: u32) -> Quote {
    record("A", id, Some(id.into()), (id, 1), |_| {})
}

fn correct(id: u32, ts: Option<i64>, values: (u32, u32)) -> Quote {
    record("A", id, ts, values, |terms| terms.action = TradeAction::Correct)
}

fn cancel(id: u32) -> Quote {
    record("A", id, None, (1, 1), |terms| terms.action = TradeAction::Cancel)
}

fn position(message: &Value, seq: u64) -> Option<Since> {
    Since::new(message["epoch"].as_str().unwrap(), seq).ok()
}

fn ids(message: &Value) -> Vec<u32> {
    message["trades"].as_array().unwrap().iter().map(|it| it["trade"].as_str().unwrap().parse().unwrap()).collect()
}

#[tokio::test]
async fn trades_of_a_batch_change_the_ticker_once_and_leave_the_quote() {
    let bench = Bench::new(10, 10);
    let quote = quote_with("A", 7, |fields| (fields.ts, fields.id) = (Some(900), Some("2".into())));
    assert_eq!(bench.send([quote, trade(2), trade(5), trade(3)]).await, (0, vec![]));
    let mut ticker = bench.ticker().await;
    ticker["epoch"].take();
    let expected = json!({
        "symbol": "A", "bid": "7", "last": "5", "last_size": "1", "last_ts": 5, "ts": 900, "epoch": null, "seq": 2
    });
    assert_eq!(ticker, expected);
    let odd_lot = record("A", 8, Some(8), (8, 1), |terms| terms.effect = Some(TradeEffect::Volume));
    bench.send([odd_lot, trade(4)]).await;
    assert_eq!(bench.ticker().await["seq"], 2);
    assert_eq!((bench.volume(), *bench.totals.updates.lock()), (5.0, 1));
}

#[tokio::test]
async fn recorded_quote_after_the_first_trade_is_not_out_of_order() {
    let bench = Bench::new(10, 10);
    bench.send([trade(5)]).await;
    let quote = |ts| quote_with("A", 7, |fields| fields.ts = Some(ts));
    assert_eq!(bench.send([quote(4), quote(3)]).await, (0, vec!["out_of_order".to_owned()]));
}

#[tokio::test]
async fn repeated_trade_counts_once_whether_it_is_remembered_or_not() {
    let bench = Bench::new(2, 4);
    bench.send((1..=6).map(trade)).await;
    assert_eq!(bench.send((1..=6).map(trade)).await, (4, vec!["too_late".to_owned(); 2]));
    bench.clock.advance(Duration::from_secs(61));
    bench.market.sweep();
    assert_eq!(bench.send((1..=7).map(trade)).await, (2, vec!["too_late".to_owned(); 4]));
    assert_eq!(bench.volume(), 7.0);
}

#[tokio::test]
async fn trade_with_a_time_far_ahead_keeps_no_others_out() {
    let bench = Bench::new(1, 1);
    let now = bench.clock.now().unix_us;
    let at = |id, ts| record("A", id, Some(ts), (id, 1), |_| {});
    let ahead = at(1, now + 3_600_000_000);
    for trade in [ahead.clone(), at(2, now), at(3, now + 1)] {
        assert_eq!(bench.send([trade]).await, (0, vec![]));
    }
    assert_eq!(bench.ticker().await["last"], "3");
    assert_eq!(bench.send([ahead]).await.1, ["too_late"]);
}

#[tokio::test]
async fn corrections_and_cancellations_are_exact_also_when_repeated() {
    let bench = Bench::new(20, 20);
    let changes = [correct(3, Some(10), (30, 5)), correct(3, Some(11), (31, 7)), correct(1, None, (9, 2)), cancel(1)];
    let all: Vec<_> = (1..=3).map(trade).chain(changes).collect();
    assert_eq!(bench.send(all.clone()).await, (0, vec![]));
    assert_eq!(bench.send(all).await, (7, vec![]));
    assert_eq!((bench.volume(), bench.totals.remembered.lock().join(" ")), (8.0, "2 31".to_owned()));
    let ticker = bench.ticker().await;
    assert_eq!((&ticker["last"], &ticker["last_ts"]), (&json!("31"), &json!(3)));
    bench.send([cancel(3)]).await;
    assert_eq!(bench.ticker().await["last"], "2");
    let page = bench.page(None, 1).await;
    assert_eq!(page["trades"], json!([{"trade": "3", "price": "31", "size": "7", "action": "cancel", "ts": 3}]));
    assert_eq!(bench.send([correct(3, None, (4, 4)), cancel(99), cancel(2)]).await.1, ["unknown_trade"; 2]);
    assert_eq!((bench.volume(), bench.ticker().await.get("last").cloned()), (0.0, None));
}

#[tokio::test]
async fn correction_can_return_to_earlier_values() {
    let bench = Bench::new(20, 20);
    bench.send([trade(1), correct(1, None, (1, 5)), correct(1, None, (1, 9)), correct(1, None, (1, 5))]).await;
    assert_eq!(bench.volume(), 5.0);
}

#[tokio::test]
async fn correction_that_changed_nothing_stays_without_effect_in_a_retry() {
    let bench = Bench::new(20, 20);
    let all = [trade(1), correct(1, Some(10), (1, 1)), correct(1, Some(11), (1, 5))];
    bench.send(all.clone()).await;
    assert_eq!((bench.send(all).await, bench.volume()), ((3, vec![]), 5.0));
}

#[tokio::test]
async fn join_that_a_later_one_has_overtaken_reads_again() {
    let bench = Bench::new(20, 20);
    let mut pages = Vec::new();
    for id in 1..=2 {
        bench.send([trade(id)]).await;
        pages.push(bench.market.trades(symbol("A"), None, 9).await.unwrap());
    }
    let mut follower = super::Follower::default();
    assert_eq!(follower.join(&pages[1], 9), Some((pages[1].clone(), 0)));
    assert_eq!(follower.join(&pages[0], 9), None);
}

#[tokio::test]
async fn repeated_trades_do_not_count_after_a_restart() {
    let before = Bench::new(100, 100);
    let with_newest_time = |id| record("A", id, Some(40), (id, 1), |_| {});
    let all: Vec<_> = (1..40).map(trade).chain([40, 41].map(with_newest_time)).collect();
    before.send(all.clone()).await;
    let after = Bench::new(100, 100);
    after.market.restore(before.saved(), false);
    assert_eq!(after.send(all).await, (2, vec!["too_late".to_owned(); 39]));
    assert_eq!(after.ticker().await["last_ts"], 40);
    assert_eq!((after.send([with_newest_time(42)]).await, after.volume()), ((0, vec![]), 1.0));
    assert_ne!(after.page(None, 1).await["epoch"], before.page(None, 1).await["epoch"]);
}

#[tokio::test]
async fn trades_of_a_stopped_node_complete_those_of_an_older_value() {
    for known in [3, 9] {
        let before = Bench::new(100, 100);
        before.send((1..=known).map(trade)).await;
        let after = Bench::new(100, 100);
        after.market.restore(before.saved(), false);
        before.send((1..=9).map(trade)).await;
        assert_eq!(after.send([cancel(1)]).await.1, ["unknown_trade"]);
        let last = before.market.take_final().encode().pop().unwrap();
        after.market.restore(last.value, false);
        assert_eq!(after.send((1..=9).map(trade).chain([cancel(1), cancel(9)])).await, (9, vec![]));
    }
}

#[tokio::test]
async fn trade_log_completes_a_value_that_was_saved_earlier() {
    for saved_rows in 0..=3 {
        let before = Bench::new(100, 100);
        before.market.log_trades();
        let mut rows = Vec::new();
        let mut saved = Vec::new();
        for first in [1, 4, 7] {
            rows.extend(before.send_logged((first..first + 3).map(trade)).await);
            if rows.len() == saved_rows {
                saved = before.saved();
            }
        }

        let after = Bench::new(100, 100);
        let logged = LoggedTrades::decode(rows);
        after.market.restore_traded(saved, false, &logged, |_| None);
        after.market.restore_unsaved(&logged, false);
        assert_eq!(after.ticker().await["last"], "9", "saved after {saved_rows} rows");
        assert_eq!(after.send((1..=9).map(trade).chain([cancel(1)])).await, (9, vec![]));
    }
}

#[tokio::test]
async fn trade_log_gets_an_old_trade_again_with_its_cancellation() {
    let before = Bench::new(100, 100);
    before.market.log_trades();
    before.send_logged((1..=9).map(trade)).await;
    let saved = before.saved();
    before.clock.advance(Duration::from_mins(6));

    // The log has dropped its first row by now.
    let mut rows = before.send_logged([cancel(2)]).await;
    let second = before.send_logged([cancel(1)]).await;
    assert!(second[0].len() < rows[0].len(), "the trades are written again only once");
    rows.extend(second);

    let after = Bench::new(100, 100);
    after.market.restore_traded(saved, false, &LoggedTrades::decode(rows), |_| None);
    assert_eq!(after.page(None, 100).await["trades"], before.page(None, 100).await["trades"]);
}

#[tokio::test(start_paused = true)]
async fn trade_and_its_repetition_are_refused_until_the_store_has_it() {
    let bench = Bench::new(100, 100);
    bench.market.log_trades();
    for _ in 0..2 {
        let answer = bench.send([trade(1), quote_with("B", 7, |_| {})]).await;
        assert_eq!(answer, (0, vec!["not_committed".to_owned()]));
        assert_eq!(bench.ticker().await["last"], "1", "subscribers do not wait");
    }

    UnloggedTrades::take(&bench.market).confirm();
    assert_eq!((bench.send([trade(1)]).await, bench.volume()), ((1, vec![]), 1.0));
}

#[tokio::test]
async fn saved_bars_guard_against_repetitions_if_the_value_has_lost_its_trades() {
    let older_version = Bench::new(100, 100);
    older_version.send([quote_with("A", 7, |_| {})]).await;
    let after = Bench::new(100, 100);
    after.market.restore_traded(older_version.saved(), false, &LoggedTrades::default(), |_| Some(40));
    assert_eq!((after.send([trade(40), trade(41)]).await, after.volume()), ((0, vec!["too_late".to_owned()]), 1.0));
    let next = Bench::new(100, 100);
    next.market.restore(after.saved(), false);
    assert_eq!(next.send([trade(40), trade(41)]).await, (1, vec!["too_late".to_owned()]));
}

#[tokio::test]
async fn trades_from_before_the_start_wait_for_the_store() {
    let before = Bench::new(100, 100);
    before.send((1..=2).map(trade)).await;
    let after = Bench::new(100, 100);
    after.market.expect_saved();
    let live = record("A", 9, Some(after.clock.now().unix_us), (9, 1), |_| {});
    let report = after.market.ingest(vec![trade(1), cancel(2), live].into()).await;
    let refused = &report.rejected[0].rejection;
    assert_eq!((report.accepted, refused.code(), refused.retryable()), (1, "store_not_loaded", true));
    assert_eq!(report.rejected[1].rejection, *refused);
    after.market.restore(before.saved(), false);
    after.market.saved_loaded();
    assert_eq!(after.send((1..=3).map(trade)).await, (1, vec!["too_late".to_owned()]));
    assert_eq!(ids(&after.page(None, 10).await), [2, 9, 3]);
}

#[tokio::test]
async fn node_that_cannot_save_takes_quotes_but_no_trades() {
    let bench = Bench::new(100, 100);
    let live = || record("A", 9, Some(bench.clock.now().unix_us), (9, 1), |_| {});

    bench.market.set_can_save(false);
    let report = bench.market.ingest(vec![live(), quote_with("A", 7, |_| {})].into()).await;
    let refused = &report.rejected[0].rejection;
    assert_eq!((report.accepted, refused.code(), refused.retryable()), (1, "store_not_open", true));

    bench.market.set_can_save(true);
    assert_eq!((bench.send([live()]).await, bench.volume()), ((0, Vec::new()), 1.0));
}

#[tokio::test]
async fn saved_trades_that_arrive_after_their_repetitions_count_once() {
    let before = Bench::new(100, 100);
    before.send((1..=3).map(trade)).await;
    for (id, all) in [(1, vec![1, 2, 3]), (3, vec![1, 2, 3]), (4, vec![1, 2, 3, 4])] {
        let after = Bench::new(100, 100);
        after.clock.advance(Duration::from_secs(5));
        after.send([trade(id)]).await;
        after.market.restore(before.remembered(), false);

        let mut listed = ids(&after.page(None, 10).await);
        listed.sort_unstable();
        assert_eq!(listed, all);
    }
}

#[tokio::test]
async fn only_a_new_trade_after_missed_ones_causes_a_gap() {
    let bench = Bench::new(100, 100);
    let has_gap =
        || bench.market.summary(&symbol("A"), &"".parse().unwrap()).unwrap().days.traded.unwrap().daily.bar.gap;
    let after_gap = |id: u32| record("A", id, Some(id.into()), (id, 1), |terms| terms.follows_gap = true);
    bench.send([trade(1), after_gap(1)]).await;
    assert!(!has_gap(), "another publisher had this trade");
    bench.send([after_gap(5)]).await;
    assert!(has_gap());
}

#[tokio::test]
async fn last_price_goes_back_through_mass_cancellations() {
    let bench = Bench::new(30_000, 30_000);
    bench.send((1..=10_000).map(trade)).await;
    assert_eq!(bench.send((3..=10_000).rev().map(cancel)).await, (0, vec![]));
    assert_eq!(
        (bench.ticker().await["last"].take(), bench.totals.remembered.lock().join(" ")),
        (json!("2"), "1 2".into())
    );
}

#[tokio::test]
async fn forgotten_trades_leave_the_prices() {
    let bench = Bench::new(2, 2);
    for record in [trade(1), trade(2), correct(1, None, (7, 1)), trade(3), trade(4), cancel(4)] {
        bench.send([record]).await;
    }
    assert_eq!(bench.totals.remembered.lock().join(" "), "7 3");
}

#[tokio::test]
async fn trades_of_two_histories_count_once() {
    let former = Bench::new(100, 100);
    former.send((1..=3).map(trade)).await;
    let current = Bench::new(100, 100);
    current.clock.advance(Duration::from_secs(5));
    current.market.restore(former.remembered(), false);

    former.send([cancel(1), cancel(2), trade(10), trade(13)]).await;
    current.send([cancel(1), cancel(3), trade(12), trade(10)]).await;
    for _ in 0..2 {
        current.market.restore(former.remembered(), false);
        let day = current.market.summary(&symbol("A"), &"".parse().unwrap()).unwrap().days.traded.unwrap().daily;
        assert_eq!(day.totals.unwrap().turnover.to_string(), "35");
        assert_eq!(current.volume(), 0.0, "scripts get only the trades of publishers");
        assert_eq!(current.ticker().await["last"], "13");
    }
}

#[tokio::test]
async fn id_with_a_later_time_and_another_price_is_another_trade() {
    let bench = Bench::new(100, 100);
    let reused = || record("A", 1, Some(50), (7, 1), |_| {});
    assert_eq!(bench.send([trade(1), reused()]).await, (0, vec![]));
    assert_eq!(bench.send([trade(1), reused()]).await, (2, vec![]));
    assert_eq!((bench.volume(), bench.ticker().await["last"].take()), (2.0, json!("7")));
}

#[tokio::test]
async fn id_without_a_time_and_with_another_price_is_another_trade() {
    let bench = Bench::new(100, 100);
    let both = || [(5, 1), (7, 2)].map(|values| record("A", 1, None, values, |_| {}));
    assert_eq!(bench.send(both()).await, (0, vec![]));
    assert_eq!(bench.send(both()).await, (2, vec![]));
    assert_eq!(bench.volume(), 3.0);
}

#[tokio::test]
async fn id_of_a_corrected_trade_can_be_used_again() {
    let bench = Bench::new(100, 100);
    let reused = record("A", 1, Some(50), (7, 8), |_| {});
    assert_eq!(bench.send([trade(1), correct(1, Some(10), (2, 2)), reused]).await, (0, vec![]));

    let from_second_feed = record("A", 1, Some(2), (1, 1), |_| {});
    assert_eq!(bench.send([from_second_feed]).await, (1, vec![]));
    assert_eq!(bench.volume(), 10.0);
}

#[tokio::test]
async fn change_finds_its_trade_by_the_time_although_the_id_was_used_again() {
    const FIRST_US: i64 = 1_700_000_000_000_000;
    let at = |seconds: i64, size, action| {
        record("A", 1, Some(FIRST_US + seconds * 1_000_000), (5, size), |terms| terms.action = action)
    };

    let bench = Bench::new(100, 100);
    let batch = || [at(0, 1, TradeAction::New), at(5, 1, TradeAction::Cancel), at(30, 8, TradeAction::New)];
    assert_eq!(bench.send(batch()).await, (0, vec![]));
    assert_eq!(bench.send(batch()).await, (3, vec![]));
    assert_eq!(bench.volume(), 8.0);

    let changed = [at(60, 16, TradeAction::New), at(30, 2, TradeAction::Correct)];
    assert_eq!(bench.send(changed).await, (0, vec![]));
    assert_eq!(bench.volume(), 18.0);
}

#[tokio::test]
async fn trades_for_readers_share_the_limit_of_the_memory() {
    const BYTES_MAX: usize = 100_000;
    let bench = Bench::new(1, 1);
    bench.market.remember_trades(TradesConfig { bytes_max: BYTES_MAX, ..TradesConfig::default() });
    let reading = async {
        let join = TradeJoin { symbol: symbol("A"), topic: Topic::new("trades:A").unwrap(), since: None, limit: 0 };
        let _joined = bench.market.join_trades(join).await.unwrap();
        bench.send((1..=900).map(trade)).await;
        tokio::task::yield_now().await;
        let alone = ids(&bench.page(None, 900).await).len();
        bench.market.sweep();
        assert!((BYTES_MAX / 3..=BYTES_MAX / 2).contains(&bench.market.limit_trade_readers()));
        assert!(ids(&bench.page(None, 900).await).len() < alone * 2 / 3);
    };
    tokio::select! {
        biased;
        () = bench.market.clone().run(CancellationToken::new()) => {}
        () = reading => {}
    }
}

#[tokio::test]
async fn limit_of_the_memory_takes_trades_from_the_busiest_symbol() {
    let bench = Bench::new(1, 1);
    bench.market.remember_trades(TradesConfig { bytes_max: 16 << 10, ..TradesConfig::default() });
    let busy = || (1..=1_000).map(|id| record("B", id, Some(id.into()), (1, 1), |_| {}));
    bench.send((1..=5).map(trade).chain(busy())).await;
    assert_eq!(ids(&bench.page(None, 10).await), [1, 2, 3, 4, 5]);
    let (remembered, refused) = bench.send(busy()).await;
    assert!((50..110).contains(&remembered), "{remembered}");
    assert_eq!((refused.len() as u64 + remembered, bench.volume()), (1_000, 1_005.0));
}

#[tokio::test]
async fn page_counts_the_trades_that_are_forgotten() {
    let bench = Bench::new(4, 4);
    let empty = bench.page(None, 10).await;
    bench.send((1..=6).map(trade)).await;
    let newest = bench.page(None, 2).await;
    assert_eq!((ids(&newest), &newest["recovered"]), (vec![5, 6], &json!(false)));
    for (since, limit, expected, seq, n, recovered) in [
        (position(&newest, 3), 2, vec![4, 5], 5, 2, true),
        (position(&newest, 1), 9, vec![3, 4, 5, 6], 6, 5, false),
        (position(&empty, 0), 9, vec![3, 4, 5, 6], 6, 6, false),
        (position(&newest, 6), 9, vec![], 6, 0, true),
        (position(&newest, 7), 1, vec![6], 6, 1, false),
    ] {
        let page = bench.page(since, limit).await;
        assert_eq!(
            (ids(&page), json!([page["seq"], page["n"], page["recovered"]])),
            (expected, json!([seq, n, recovered]))
        );
    }
}

#[tokio::test]
async fn slow_reader_gets_the_newest_trades_and_the_number_of_all() {
    let bench = Bench::new(100, 100);
    let topic = Topic::new("trades:A").unwrap();
    let reading = async {
        bench.send((1..=3).map(trade)).await;
        let mut queue = ReaderQueue::new(&bench.pubsub, 4, None);
        let subscription = queue.subscribe(&topic).unwrap();
        let join = TradeJoin { symbol: symbol("A"), topic: topic.clone(), since: None, limit: 2 };
        let joined = bench.market.join_trades(join).await.unwrap();
        subscription.start(Some(joined.floor));
        assert_eq!(ids(&serde_json::from_slice(&joined.reply).unwrap()), [2, 3]);
        for first in (4..9_004).step_by(900) {
            bench.send((first..first + 900).map(trade)).await;
            tokio::task::yield_now().await;
        }
        let delivery = queue.next().await.unwrap().pop().unwrap();
        let merged: Value =
            serde_json::from_slice(delivery.message.merged_payload(delivery.n).unwrap().bytes()).unwrap();
        let seq = u32::try_from(merged["seq"].as_u64().unwrap()).unwrap();
        assert!(seq > 8_000, "{seq}");
        assert_eq!((ids(&merged), &merged["n"]), ((seq - 999..=seq).collect(), &json!(seq - 3)));
        drop(joined);
        assert!(!bench.pubsub.wants(&super::internal_topic(&symbol("A"))));
    };
    tokio::select! {
        biased;
        () = bench.market.clone().run(CancellationToken::new()) => {}
        () = reading => {}
    }
}
