//! Recorded trades: each is played once, with an id that is the same for every player.

use std::collections::BTreeSet;

use super::*;

fn ids(ticks: &[Tick]) -> Vec<&str> {
    ticks.iter().filter_map(|tick| Some(tick.quote.id()?.as_str())).collect()
}

fn message(kind: &str, symbol: &str, id: u32) -> String {
    let data = format!(r#"{{"e":"{kind}","T":1723161257465,"s":"{symbol}","a":{id},"t":{id},"p":"1","q":"2"}}"#);
    format!("1723161257465 {{\"stream\":\"x@{kind}\",\"data\":{data}}}\n")
}

#[test]
fn each_pass_has_new_ids_unless_the_times_are_kept() {
    let folder = tempfile::tempdir().unwrap();
    let path = written(&folder, &[("x.jsonl", &[message("trade", "X", 7), message("trade", "X", 8)].concat())]);
    let config = ReplayConfig { repeat: true, ..ReplayConfig::new(vec![path]) };
    assert_eq!(ids(&ticks(&config, 5)), ["7", "8", "7#2", "8#2", "7#3"]);
    assert_eq!(ids(&ticks(&ReplayConfig { keep_times: true, ..config }, 3)), ["7", "8", "7"]);
}

#[test]
fn two_players_of_files_without_ids_agree_on_unique_ids() {
    let rows = "34200000,45000.1,2\n34200000,45000.1,2\n";
    let stream = "1723161257465 {\"e\":\"trade\",\"s\":\"X\",\"p\":\"1\",\"q\":\"2\"}\n".repeat(2);
    let files =
        [("20240102_btcusd_tick_trade.csv", rows), ("20240103_btcusd_tick_trade.csv", rows), ("x.jsonl", &stream)];
    let [one, other] = [(); 2].map(|()| {
        let folder = tempfile::tempdir().unwrap();
        ticks(&ReplayConfig { repeat: true, csv_start: None, ..ReplayConfig::new(vec![written(&folder, &files)]) }, 12)
    });
    assert_eq!(ids(&one), ids(&other));
    assert_eq!(ids(&one).into_iter().collect::<BTreeSet<_>>().len(), 12);
}

#[tokio::test]
async fn symbol_gets_single_trades_or_aggregated_ones_but_never_both() {
    let folder = tempfile::tempdir().unwrap();
    let stream = [("trade", "X", 1), ("aggTrade", "X", 2), ("aggTrade", "Y", 3), ("trade", "Y", 4), ("trade", "X", 5)];
    let path = written(
        &folder,
        &[
            ("all.jsonl", &stream.map(|(kind, symbol, id)| message(kind, symbol, id)).concat()),
            ("Z-aggTrades-2024-01-02.csv", "6,45000.1,0.5,7,8,1704187800000,true\n"),
            (
                "Z-trades-2024-01-02.csv",
                "7,45000.1,0.2,9000,1704187800000,true\n8,45000.1,0.3,13500,1704187800000,true\n",
            ),
        ],
    );
    let played = play(at_once(vec![path])).await;
    let ids: BTreeSet<_> = played.sink.taken().iter().map(|trade| trade.id().unwrap().to_string()).collect();
    assert_eq!(Vec::from_iter(ids), ["1", "3", "5", "6"]);
    assert_eq!((played.problems.len(), played.progress.problems), (2, 0), "{:?}", played.problems);
}

#[test]
fn tables_of_quotes_and_of_trades_play_together() {
    let folder = tempfile::tempdir().unwrap();
    let quotes = ("20240102_btcusd_tick_quote.csv", "50000000,1,2,3,4\n50002000,1,2,3,4\n");
    let trades = ("20240102_btcusd_tick_trade.csv", "50000000,2,1\n50001000,2,1\n");
    let ticks = ticks(&ReplayConfig::new(vec![written(&folder, &[quotes, trades])]), usize::MAX);
    let order: Vec<_> = ticks.iter().map(|tick| (tick.at.as_secs(), tick.quote.trade().is_some())).collect();
    assert_eq!(order, [(0, false), (0, true), (1, true), (2, false)]);
}

#[tokio::test]
async fn invalid_trades_are_reported_and_the_others_are_played() {
    let folder = tempfile::tempdir().unwrap();
    let table = "id,price,qty,time\n1,,2,1704187800\n2,1.5,-2,1704187800\n3,1.5,2,1704187800\n";
    let played = play(at_once(vec![written(&folder, &[("acme.csv", table)])])).await;
    assert_eq!((played.sink.count(), played.progress.problems), (1, 2), "{:?}", played.problems);
}

#[test]
fn recorded_trades_keep_their_ids_digits_and_distances() {
    let Some(data) = recorded_data() else { return };
    for (file, count) in [("spot-ethusdt_20240808", 6_106), ("cm-btcusd_perp_20240808", 2_286)] {
        let path = data.join(format!("binance-raw/{file}.jsonl.gz"));
        let text = std::io::read_to_string(flate2::read::MultiGzDecoder::new(std::fs::File::open(&path).unwrap()));
        let text = text.unwrap();
        let lines = text.lines().filter(|line| line.contains("@trade"));
        let messages = lines.map(|line| serde_json::from_str::<serde_json::Value>(line.split_once(' ').unwrap().1));
        let mut ticks = ticks(&ReplayConfig::new(vec![path]), usize::MAX);
        ticks.retain(|tick| tick.quote.trade().is_some());
        assert_eq!(ticks.len(), count, "{file}");
        let mut shifts = BTreeSet::new();
        for (tick, message) in ticks.iter().zip(messages) {
            let data = &message.unwrap()["data"];
            let last = tick.quote.last().unwrap();
            assert_eq!(tick.quote.id().unwrap(), &data["t"].to_string());
            assert!(data["p"] == last.price.to_string() && data["q"] == last.size.unwrap().to_string(), "{data}");
            shifts.insert(Duration::from_millis(data["T"].as_u64().unwrap()) - tick.event);
        }
        assert_eq!(shifts.len(), 1, "{file}");
    }
}
