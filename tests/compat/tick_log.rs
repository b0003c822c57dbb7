//! Tick logs of released formats. `tick_log/format-N` was written by the commit that tests/compat/formats.md names, and is never edited.

use std::sync::Arc;

use tickwire_market::{Decimal, Tick, TickKind, TickRecorder as _};
use tickwire_sinks::log::{LogRead, TickLog, TickLogConfig};
use tickwire_tests::folders::copy_folder;

use crate::sources;

/// Two runs of a node, with three blocks. A `-` is a field that the tick does not have.
const FORMAT_1: [&str; 10] = [
    "EURUSD JNeLodDc4Nh 1 1798311831779150 1700000000000000 é 1 - | 1.08253 1.08260 1000000 0.50000000 | -",
    "EURUSD JNeLodDc4Nh 2 1798311831779150 1700000000000007 - feed/7 | 1.0825 1.08260 1000000 - | -",
    "EURUSD JNeLodDc4Nh 3 1798311831779150 - - feed/9 | - - - - | -",
    "EURUSD JNeLodDc4Nh 4 1798311831779150 - - - | - | 999999999999999999.999999999999999999 3",
    "ES=F BjvhhrjoHl0 1 1798311832287014 1700000000000000 t1 - | new 4500.25 2 buy all",
    "ES=F BjvhhrjoHl0 1 1798311832287014 1700000000000000 - - | 4500 - - - | -",
    "ES=F BjvhhrjoHl0 2 1798311832287014 1700000000000000 t1 - | correct 4500.5 2 sell volume",
    "ES=F BjvhhrjoHl0 3 1798311832287014 1700000000000000 t1 - | cancel 4500.5 2 sell volume",
    "ES=F BjvhhrjoHl0 4 1798311832287014 1700000000000001 - - | new 4499 - - none",
    "EURUSD DqwwfsMetzq 1 1798311833041458 - - - | - 1.1 - - | -",
];

/// A segment of format 1, and then one with zero and negative prices.
const FORMAT_2: [&str; 3] = [
    "WTI GsjD45msYND 1 1799096740016938 1587153600000000 - - | - | 18.31 -",
    "WTI GsjD45msYND 2 1799096741238627 1587412800000000 - - | -37.00 0.00 5 1 | -",
    "WTI GsjD45msYND 1 1799096741238627 1587412800000001 t1 - | new -36.98 2 - all",
];

fn field(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

fn numbers<const N: usize>(numbers: [Option<Decimal>; N]) -> String {
    numbers.map(field).join(" ")
}

fn show(tick: &Tick) -> String {
    let values = match tick.kind {
        TickKind::Quote { sides, last } => {
            let sides = sides.map(|it| numbers([it.bid, it.ask, it.bid_size, it.ask_size]));
            format!("{} | {}", field(sides), field(last.map(|it| numbers([Some(it.price), it.size]))))
        }
        TickKind::Trade(it) => {
            let side = field(it.side.map(|side| side.as_str()));
            format!("{} {} {side} {}", it.action.as_str(), numbers([Some(it.price), it.size]), it.effect.as_str())
        }
    };
    let mark = field(tick.mark.as_ref().map(|mark| format!("{}/{}", mark.publisher, mark.pseq)));
    let stamp = format!("{} {}", tick.stamp.epoch.tag(), tick.stamp.seq);
    format!(
        "{} {stamp} {} {} {} {mark} | {values}",
        tick.symbol,
        tick.accepted_us,
        field(tick.ts),
        field(tick.id.as_ref())
    )
}

#[test]
fn log_of_format_1_is_read_whole_and_continued() {
    assert_is_read_and_continued(1, "49716cfb182e1432", &FORMAT_1);
}

#[test]
fn log_of_format_2_is_read_whole_and_continued() {
    assert_is_read_and_continued(2, "ece373c519d5c60b", &FORMAT_2);
}

fn assert_is_read_and_continued(format: u16, id: &str, expected: &[&str]) {
    let folder = tempfile::tempdir().unwrap();
    copy_folder(&sources::root().join(format!("tests/compat/tick_log/format-{format}")), folder.path());
    let log = TickLog::open(TickLogConfig::new(folder.path()), Arc::default()).unwrap();

    let mut reader = log.reader(0);
    let mut ticks = Vec::new();
    while let LogRead::Ticks { ticks: block, .. } = reader.read(usize::MAX, u64::MAX).unwrap() {
        ticks.extend(block);
    }
    assert_eq!(log.id().to_string(), id);
    assert_eq!(ticks.iter().map(show).collect::<Vec<_>>(), expected);

    log.record(ticks.clone());
    log.close();
    assert_eq!(reader.read(usize::MAX, u64::MAX).unwrap(), LogRead::Ticks { first: expected.len() as u64, ticks });
}
