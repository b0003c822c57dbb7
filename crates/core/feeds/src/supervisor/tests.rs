//! Feeds that panic, fail and end.

use std::sync::atomic::Ordering;

use tickwire_quotes::Symbol;

use metrics_exporter_prometheus::PrometheusBuilder;

use super::*;
use crate::fixtures::{TestSink, eventually, fixture};
use crate::{Speed, replay::ReplayConfig, simulated::SimulatedConfig};

fn quick() -> RestartPolicy {
    let back_off = Backoff { first: Duration::from_millis(1), cap: Duration::from_millis(10) };
    RestartPolicy { back_off, budget: 5, ..RestartPolicy::default() }
}

fn feed(name: &str, kind: FeedKind) -> FeedConfig {
    FeedConfig { name: name.to_owned(), kind, restart: quick() }
}

fn simulated(name: &str) -> FeedConfig {
    feed(name, FeedKind::Simulated(SimulatedConfig::default()))
}

fn replay(path: &str) -> FeedConfig {
    feed("replay", FeedKind::Replay(ReplayConfig { speed: Speed::MAX, ..ReplayConfig::new(vec![fixture(path)]) }))
}

struct Run {
    sink: Arc<TestSink>,
    feeds: Feeds,
    tracker: TaskTracker,
    cancel: CancellationToken,
}

impl Run {
    fn start(sink: TestSink, configs: Vec<FeedConfig>) -> Self {
        let (sink, tracker, cancel) = (Arc::new(sink), TaskTracker::new(), CancellationToken::new());
        let feeds = Feeds::start(configs, &sink, &tracker, &cancel);
        Self { sink, feeds, tracker, cancel }
    }

    fn status(&self, index: usize) -> FeedStatus {
        self.feeds.status().remove(index)
    }

    async fn stop(self) -> Vec<FeedStatus> {
        self.cancel.cancel();
        self.tracker.close();
        tokio::time::timeout(Duration::from_secs(20), self.tracker.wait()).await.expect("cancelled feeds end");
        self.feeds.status()
    }
}

#[tokio::test]
async fn feed_restarts_after_a_panic() {
    let run = Run::start(TestSink { panics: 2.into(), ..TestSink::default() }, vec![simulated("market")]);
    eventually("quotes after two panics", || run.sink.count() > 10).await;
    let status = run.status(0);
    assert_eq!((status.state, status.restarts), (FeedState::Up, 2));
    assert!(status.last_error.unwrap().contains("intended panic"));
    assert_eq!(run.stop().await[0].state, FeedState::Ended);
}

#[tokio::test]
async fn feed_restarts_after_a_sink_error() {
    let run = Run::start(TestSink { errors: 3.into(), ..TestSink::default() }, vec![simulated("market")]);
    eventually("quotes after three errors", || run.sink.count() > 10).await;
    assert_eq!(run.status(0).restarts, 3);
    run.stop().await;
}

#[tokio::test]
async fn feed_fails_when_its_restart_budget_is_used_up() {
    let run = Run::start(TestSink { panics: u32::MAX.into(), ..TestSink::default() }, vec![simulated("market")]);
    eventually("the feed failed", || run.status(0).state == FeedState::Failed).await;
    assert_eq!(run.status(0).restarts, 5);
    assert_eq!(run.stop().await[0].state, FeedState::Failed, "stopping does not hide the failure");
}

/// An alert on the age must not end when the feed fails.
#[tokio::test(start_paused = true)]
async fn age_of_a_failed_live_feed_rises_until_it_is_cancelled() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _local = ::metrics::set_default_local_recorder(&recorder);
    let age = || -> f64 {
        let metrics = recorder.handle().render();
        let line = metrics
            .lines()
            .find_map(|line| line.strip_prefix(r#"tickwire_feed_last_message_age_seconds{feed="venue"} "#));
        line.unwrap_or_else(|| panic!("{metrics}")).parse().unwrap()
    };
    let wrong = BinanceConfig::of("http://venue", [Symbol::new("A").unwrap()]);
    let run = Run::start(TestSink::default(), vec![feed("venue", FeedKind::Binance(wrong))]);
    tokio::time::sleep(Duration::from_secs(100)).await;
    assert_eq!(run.status(0).state, FeedState::Failed);
    assert!(age() >= 99.0, "{}", age());
    run.stop().await;
    assert!(age().is_nan(), "{}", age());
}

#[tokio::test(start_paused = true)]
async fn feed_delivers_after_ten_thousand_panics() {
    tickwire_faults::silence_panics();
    let armed = tickwire_faults::arm(tickwire_faults::Unit::Feed, "often", 10_000);
    let restart = RestartPolicy { budget: u32::MAX, ..quick() };
    let run = Run::start(TestSink::default(), vec![FeedConfig { restart, ..simulated("often") }]);
    while armed.fired() < 10_000 {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    eventually("quotes after all of them", || run.sink.count() > 0).await;
    assert_eq!(run.status(0).restarts, 10_000);
    assert_eq!(run.tracker.len(), 1, "only the supervisor may be left");
    run.stop().await;
}

#[tokio::test]
async fn wrong_path_fails_without_restarts_and_other_feeds_run() {
    let run = Run::start(TestSink::default(), vec![replay("missing.csv"), simulated("market")]);
    eventually("the feed failed", || run.status(0).state == FeedState::Failed).await;
    let status = run.status(0);
    assert_eq!(status.restarts, 0);
    assert!(status.last_error.unwrap().contains("missing.csv cannot be opened"));
    eventually("the other feed delivers", || run.sink.count() > 0).await;
    run.stop().await;
}

#[tokio::test]
async fn finished_replay_is_not_restarted() {
    let run = Run::start(TestSink::default(), vec![replay("usdm-btcusdt_20240102.jsonl")]);
    eventually("ended", || run.status(0).state == FeedState::Ended).await;
    let count = run.sink.count();
    assert!(count > 0 && run.sink.panics.load(Ordering::Relaxed) == 0);
    let sink = run.sink.clone();
    assert_eq!(run.stop().await[0].restarts, 0);
    assert_eq!(sink.count(), count);
}

#[tokio::test]
async fn looping_replay_without_quotes_fails_and_says_why() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("x.jsonl");
    std::fs::write(&path, "5 {\"stream\":\"x@trade\",\"data\":{}}\n").unwrap();
    let config = ReplayConfig { repeat: true, ..ReplayConfig::new(vec![path]) };
    let run = Run::start(TestSink::default(), vec![feed("replay", FeedKind::Replay(config))]);
    eventually("the feed failed", || run.status(0).state == FeedState::Failed).await;
    let error = run.status(0).last_error.unwrap();
    assert!(error.contains("nothing to play") && error.contains("no best bid and ask"), "{error}");
    run.stop().await;
}
