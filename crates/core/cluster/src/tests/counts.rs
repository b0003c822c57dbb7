//! Records the counters of one test. All its nodes run on one thread, which has its own recorder.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use ::metrics::{
    Counter, CounterFn, Gauge, Histogram, Key, KeyName, LocalRecorderGuard, Metadata, Recorder, SharedString, Unit,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The counters by name and labels.
#[derive(Default)]
pub(super) struct Counts {
    counters: Mutex<BTreeMap<String, Arc<Count>>>,
    changed: Arc<Notify>,
}

struct Count {
    value: AtomicU64,
    changed: Arc<Notify>,
}

impl CounterFn for Count {
    fn increment(&self, value: u64) {
        self.value.fetch_add(value, Ordering::Relaxed);
        self.changed.notify_waiters();
    }

    fn absolute(&self, _value: u64) {}
}

impl Counts {
    /// Records the counters of this thread until the guard is dropped.
    pub(super) fn begin() -> (&'static Self, LocalRecorderGuard<'static>) {
        let counts: &'static Self = Box::leak(Box::default());
        (counts, ::metrics::set_default_local_recorder(counts))
    }

    /// Waits until a counter has at least this value.
    pub(super) async fn wait_for(&self, name: &str, label: &str, expected: u64) {
        let waiting = async {
            loop {
                let mut changed = std::pin::pin!(self.changed.notified());
                changed.as_mut().enable();
                if self.get(name, label) >= expected {
                    return;
                }
                changed.await;
            }
        };
        let waited = tokio::time::timeout(Duration::from_secs(20), waiting).await;
        waited.unwrap_or_else(|_| panic!("{name} {label} < {expected}: {:?}", self.all()));
    }

    pub(super) fn get(&self, name: &str, label: &str) -> u64 {
        self.all().get(&format!("{name} {label}")).copied().unwrap_or_default()
    }

    pub(super) fn all(&self) -> BTreeMap<String, u64> {
        let counters = self.counters.lock();
        counters.iter().map(|(key, count)| (key.clone(), count.value.load(Ordering::Relaxed))).collect()
    }
}

impl Recorder for Counts {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        let labels: Vec<_> = key.labels().map(|label| label.value()).collect();
        let new = || Arc::new(Count { value: AtomicU64::new(0), changed: Arc::clone(&self.changed) });
        let mut counters = self.counters.lock();
        let count = counters.entry(format!("{} {}", key.name(), labels.join(" "))).or_insert_with(new);
        Counter::from_arc(Arc::<Count>::clone(count))
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}
