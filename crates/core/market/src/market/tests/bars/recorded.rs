//! A recorded day gives the same bars at every speed.

use std::{collections::BTreeMap, io::Read as _, path::Path};

use flate2::read::MultiGzDecoder;
use tickwire_feeds::{
    Offered, QuoteSink, SinkError, Speed,
    replay::{Replay, ReplayConfig},
};
use tokio::time::{Duration, advance};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::*;
use crate::fixtures::recorded_data;

/// The day of both recordings, 2014-05-08, in microseconds since the Unix epoch.
const MIDNIGHT: i64 = 1_399_507_200 * SECOND;

struct Recording {
    file: &'static str,
    symbol: &'static str,
    /// Midnight on the clock of the recording.
    midnight: i64,
}

const RECORDINGS: [Recording; 2] = [
    Recording { file: "fx-ticks/oanda-nzdusd-20140508-quote.csv.gz", symbol: "NZDUSD", midnight: MIDNIGHT },
    Recording {
        file: "fx-ticks/fxcm-nzdusd-20140508-quote.csv.gz",
        symbol: "NZDUSD.FXCM",
        midnight: MIDNIGHT + 5 * 3_600 * SECOND,
    },
];

/// Start, open, high, low, close and count. Prices are in units of 10^-9.
type Simple = (i64, i64, i64, i64, i64, u64);

struct Sink(Market);

impl QuoteSink for Sink {
    async fn offer(&self, quotes: Vec<Quote>) -> Result<Offered, SinkError> {
        let report = self.0.ingest(quotes.into()).await;
        assert_eq!(report.rejected.len(), 0);
        Ok(Offered { accepted: report.accepted, ..Offered::default() })
    }
}

/// Plays a recording in virtual time on a server whose clock starts at `now`. Returns the bars of each interval.
async fn played(data: &Path, recording: &Recording, speed: Speed, now: i64) -> Vec<Vec<Simple>> {
    let bars = BarsConfig { queue: 1 << 20, bars: [100_000; Interval::ALL.len()], ..BarsConfig::default() };
    let (bars, workers) = Bars::start(&bars).unwrap();
    let sink = Sink(market_with(&bars, Clock::of_runtime(now)));
    let paths = vec![data.join(recording.file)];
    let config = ReplayConfig { speed, keep_times: true, csv_start: None, ..ReplayConfig::new(paths) };
    let (tracker, cancel) = (TaskTracker::new(), CancellationToken::new());
    let play = Replay::open(config, Default::default()).unwrap().play("replay", &sink, &(), &tracker, &cancel);
    // The thread that reads the files keeps the clock from advancing on its own.
    let run_clock = async {
        loop {
            advance(Duration::from_secs(1)).await;
        }
    };
    let progress = tokio::select! {
        progress = play => progress.unwrap(),
        () = run_clock => unreachable!(),
    };
    assert_eq!(progress.problems, 0);
    drop(workers);
    let simple = |bar: &Bar| {
        assert_eq!((bar.revision, bar.gap), (0, false), "{bar:?}");
        let units = |price: Decimal| units(&price.to_string());
        (bar.start, units(bar.open), units(bar.high), units(bar.low), units(bar.close), bar.count)
    };
    let query = |interval| BarsQuery { interval, from: None, to: None, limit: usize::MAX };
    let of = |interval| bars.query(&symbol(recording.symbol), query(interval)).bars.iter().map(simple).collect();
    Interval::ALL.into_iter().map(of).collect()
}

fn units(price: &str) -> i64 {
    let (whole, digits) = price.split_once('.').unwrap_or((price, ""));
    format!("{whole}{digits:0<9}").parse().unwrap()
}

/// The same bars by a loop over the lines of the file.
fn computed(data: &Path, recording: &Recording) -> Vec<Vec<Simple>> {
    let (mut text, mut all) = (String::new(), Vec::new());
    MultiGzDecoder::new(std::fs::File::open(data.join(recording.file)).unwrap()).read_to_string(&mut text).unwrap();
    for seconds in [1, 5, 60, 300, 900, 3_600, 86_400] {
        let mut bars = BTreeMap::<i64, Simple>::new();
        for line in text.lines() {
            let [milliseconds, bid, ask] = line.split(',').collect::<Vec<_>>()[..] else { panic!("{line}") };
            let ts = recording.midnight + milliseconds.parse::<i64>().unwrap() * 1_000;
            let start = ts / (seconds * SECOND) * seconds * SECOND;
            let mid = (units(bid) + units(ask)) / 2;
            let (_, _, high, low, close, count) = bars.entry(start).or_insert((start, mid, mid, mid, mid, 0));
            (*high, *low, *close, *count) = (mid.max(*high), mid.min(*low), mid, *count + 1);
        }
        all.push(bars.into_values().collect());
    }
    all
}

/// A day at its own speed would take a day, so the clock of the test runs faster. The server and the playback follow this clock.
#[tokio::test(start_paused = true)]
async fn recorded_day_gives_the_bars_of_the_live_day_at_every_speed() {
    let Some(data) = recorded_data() else { return };
    for recording in &RECORDINGS {
        let expected = computed(&data, recording);
        assert!(expected[0].len() > 10_000 && expected[5].len() == 24);
        // The playback begins with the first quote. If the server's clock is over a second behind it, bars follow that clock instead.
        let (first_second, ..) = expected[0][0];
        let live = played(&data, recording, Speed::RECORDED, first_second).await;
        assert!(live == expected, "{}: the live day", recording.symbol);
        for speed in ["1", "10", "max"] {
            let bars = played(&data, recording, speed.parse().unwrap(), 1_790_000_000 * SECOND).await;
            assert!(bars == expected, "{}: a replay years later at speed {speed}", recording.symbol);
        }
    }
}
