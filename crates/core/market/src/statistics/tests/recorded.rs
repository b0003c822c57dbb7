//! Compares rate, spread and volatility of a recorded day with the figures that DuckDB computes from the same file.

use std::{env, io::Read as _, path::PathBuf, process::Command};

use flate2::read::MultiGzDecoder;
use tickwire_bars::{Bars, BarsConfig};

use super::{activity, offer_sides};
use crate::{
    UpdateTap as _,
    fixtures::{recorded_data, symbol},
};

/// The lines that `activity.py` prints.
fn figures_of_duckdb(file: &std::path::Path) -> String {
    let tools = env::var_os("TICKWIRE_TOOLS").expect("`make test-all` runs this test, and names its tools");
    let python = PathBuf::from(tools).join("duckdb/bin/python");
    assert!(python.exists(), "{} is missing: `make test-tools` installs it", python.display());
    let output = Command::new(python).args(["-c", include_str!("activity.py")]).arg(file).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test]
#[ignore = "needs DuckDB"]
async fn recorded_day_has_the_activity_of_duckdb_through_moves() {
    let Some(data) = recorded_data() else { return };
    let file = data.join("fx-ticks/oanda-xauusd-20140508-quote.csv.gz");
    let mut text = String::new();
    MultiGzDecoder::new(std::fs::File::open(&file).unwrap()).read_to_string(&mut text).unwrap();
    let quotes = text.lines().map(|line| {
        let [milliseconds, bid, ask] = line.split(',').collect::<Vec<_>>()[..] else { panic!("{line}") };
        (microseconds(milliseconds), bid, ask)
    });
    let mut quotes = quotes.peekable();
    let expected = figures_of_duckdb(&file);
    assert!(expected.lines().count() > 50, "{expected}");
    let mut owner = Bars::start(&BarsConfig::default()).unwrap();
    for (step, line) in expected.lines().enumerate() {
        let (now, figures) = line.split_once(' ').unwrap();
        let now: i64 = now.parse().unwrap();
        // Every other move happens within the last minute.
        let moved_at = now - if step % 2 == 0 { 20_500_000 } else { 200_000_000 };
        offer_sides(&owner.0, "X", std::iter::from_fn(|| quotes.next_if(|(ts, ..)| *ts < moved_at))).await;
        if step % 3 == 2 {
            let next = Bars::start(&BarsConfig::default()).unwrap();
            next.0.merge_state(&symbol("X"), owner.0.remove_state(&symbol("X")).unwrap());
            owner = next;
        }
        offer_sides(&owner.0, "X", std::iter::from_fn(|| quotes.next_if(|(ts, ..)| *ts < now))).await;
        assert_eq!(activity(&owner.0, now), figures, "at {now}");
    }
}

/// Converts milliseconds, which can have a fraction.
fn microseconds(milliseconds: &str) -> i64 {
    let (whole, fraction) = milliseconds.split_once('.').unwrap_or((milliseconds, ""));
    format!("{whole}{fraction:0<3.3}").parse().unwrap()
}
