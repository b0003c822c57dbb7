//! Measures the load of a node: the difference of two samples, half a second apart.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use tickwire_channels::LagSnapshot;
use tickwire_runtime::telemetry::Counters;

use super::{AdminState, threads};

pub const WINDOW: Duration = Duration::from_millis(500);

struct Sample {
    at: Instant,
    threads: BTreeMap<u32, (String, Duration)>,
    counters: Counters,
    lag: LagSnapshot,
}

/// Two samples, half a second apart.
pub(super) struct Rates {
    before: Sample,
    after: Sample,
}

impl AdminState {
    fn sample_now(&self) -> Sample {
        let counters = Counters::new(self.metrics());
        Sample { at: Instant::now(), threads: threads::cpu_times(), counters, lag: self.workers.lag() }
    }

    pub(super) async fn rates(&self) -> Rates {
        let before = self.sample_now();
        tokio::time::sleep(WINDOW).await;
        Rates { before, after: self.sample_now() }
    }
}

impl Rates {
    fn seconds(&self) -> f64 {
        self.after.at.duration_since(self.before.at).as_secs_f64()
    }

    /// The increase of a counter per second, over all its labels.
    pub(super) fn per_second(&self, counter: &str) -> f64 {
        let increase = self.after.counters.sum(counter) - self.before.counters.sum(counter);
        (increase / self.seconds()).round()
    }

    /// The latest value of a gauge without labels. `None` if it was never set.
    pub(super) fn gauge(&self, name: &str) -> Option<f64> {
        self.after.counters.labelled(name).map(|(_, value)| value).next()
    }

    /// The number and name of each thread, and how much of a core it has used, in percent.
    pub(super) fn threads(&self) -> Vec<(u32, String, f64)> {
        let used = |(number, (name, after)): (&u32, &(String, Duration))| {
            let before = self.before.threads.get(number).map_or(Duration::ZERO, |(_, before)| *before);
            let fraction = after.saturating_sub(before).as_secs_f64() / self.seconds();
            (*number, name.clone(), (1000.0 * fraction).round() / 10.0)
        };
        self.after.threads.iter().map(used).collect()
    }

    /// The delivery lag that this fraction of the updates did not exceed. `None` without updates.
    pub(super) fn lag(&self, fraction: f64) -> Option<Duration> {
        self.after.lag.since(&self.before.lag).quantile(fraction)
    }
}
