//! The metrics of custom code. Each node has its own recorder for them, so the nodes of a test count separately.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, OnceLock},
};

use ::metrics::{Key, Label, Level, Metadata, Recorder as _};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle, PrometheusRecorder};
use parking_lot::Mutex;
use tickwire_runtime::{
    metrics::{HTTP_DURATION, HTTP_REQUESTS, SECONDS},
    telemetry,
    telemetry::ExactLabels,
};

use super::{CustomCode, Node};

/// Failures of custom functions, by `kind`, `name` and `cause` (error, panic, blocked).
pub(super) const FAILURES: &str = "tickwire_app_failures_total";
/// Runs of custom functions, and joined channels, by `kind` and `name`.
pub(super) const RUNNING: &str = "tickwire_app_running";
/// Threads that a custom function has blocked for more than a second, by `kind` and `name`.
pub(super) const BLOCKED: &str = "tickwire_app_blocked";
/// Responses of custom routes, by `route`, `method` and `status`.
pub(super) const REQUEST_DURATION: &str = "tickwire_app_request_duration_seconds";
/// Calls that this node has served, by `name` and `result`.
pub(super) const CALLS: &str = "tickwire_app_calls_total";
/// Updates for custom functions, by `name` and `outcome` (called, merged).
pub(super) const UPDATES: &str = "tickwire_app_updates_total";
/// Topics that channels and tasks have subscribed to.
const SUBSCRIPTIONS: &str = "tickwire_app_subscriptions";

/// The most series of a program on one node. Without a limit, labels with values from clients could fill the memory.
const SERIES_MAX: usize = 10_000;

/// The first words of the names that the node uses itself.
const RESERVED: [&str; 2] = ["tickwire", "process"];

/// Buckets for sizes and numbers.
const AMOUNTS: [f64; 13] = [1.0, 4.0, 16.0, 64.0, 256.0, 1e3, 4e3, 16e3, 64e3, 256e3, 1e6, 4e6, 16e6];

const SOURCE: Metadata<'static> = Metadata::new(module_path!(), Level::INFO, None);

pub(super) struct Metrics {
    recorder: ExactLabels<PrometheusRecorder>,
    handle: PrometheusHandle,
    known: Mutex<Known>,
    pub(super) subscriptions: ::metrics::Gauge,
}

/// The series that the program has used.
#[derive(Default)]
struct Known {
    types: BTreeMap<&'static str, &'static str>,
    series: BTreeSet<(&'static str, Vec<Label>)>,
}

impl Metrics {
    pub(super) fn new() -> Self {
        let builder = PrometheusBuilder::new().set_buckets(&AMOUNTS);
        let builder =
            builder.and_then(|it| it.set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), &SECONDS));
        let recorder = builder.expect("the buckets are not empty").build_recorder();
        recorder.describe_counter(FAILURES.into(), None, "Failures of custom functions, by cause".into());
        recorder.describe_histogram(REQUEST_DURATION.into(), None, "Time until the response of a custom route".into());
        recorder.describe_gauge(RUNNING.into(), None, "Runs of custom functions, and joined custom channels".into());
        recorder.describe_gauge(BLOCKED.into(), None, "Threads that a custom function blocks".into());
        recorder.describe_counter(UPDATES.into(), None, "Updates for custom quote functions".into());
        recorder.describe_counter(CALLS.into(), None, "Calls of custom functions, by result".into());
        recorder.describe_gauge(SUBSCRIPTIONS.into(), None, "Subscriptions of custom channels and tasks".into());
        let subscriptions = recorder.register_gauge(&key(SUBSCRIPTIONS, &[]), &SOURCE);
        Self { subscriptions, handle: recorder.handle(), recorder: ExactLabels(recorder), known: Mutex::default() }
    }

    pub(super) fn count(&self, name: &'static str, labels: &[(&'static str, &str)], count: u64) {
        self.recorder.register_counter(&key(name, labels), &SOURCE).increment(count);
    }

    pub(super) fn set(&self, name: &'static str, labels: &[(&'static str, &str)], value: f64) {
        self.recorder.register_gauge(&key(name, labels), &SOURCE).set(value);
    }

    pub(super) fn record(&self, name: &'static str, labels: &[(&'static str, &str)], value: f64) {
        self.recorder.register_histogram(&key(name, labels), &SOURCE).record(value);
    }

    /// Histograms keep every observation until this call.
    pub(super) fn upkeep(&self) {
        self.handle.run_upkeep();
    }

    /// Checks whether the program may use a series.
    fn admit(&self, name: &'static str, kind: &'static str, labels: &[Label]) -> Result<(), String> {
        let first_word = name.split('_').next().unwrap_or(name);
        if RESERVED.contains(&first_word) || [HTTP_REQUESTS, HTTP_DURATION].contains(&name) {
            return Err(format!("{name} begins like the metrics of the node; begin it with the name of your program"));
        }
        let mut known = self.known.lock();
        let first = *known.types.entry(name).or_insert(kind);
        if first != kind {
            return Err(format!("{name} is a {first}, so it cannot also be a {kind}"));
        }
        let series = (name, labels.to_vec());
        if known.series.len() >= SERIES_MAX && !known.series.contains(&series) {
            return Err(format!("{name} would exceed the limit of {SERIES_MAX} series; use fewer values of labels"));
        }
        known.series.insert(series);
        Ok(())
    }
}

fn key(name: &'static str, labels: &[(&'static str, &str)]) -> Key {
    Key::from_parts(name, labels.iter().map(|(name, value)| Label::new(*name, (*value).to_owned())).collect::<Vec<_>>())
}

impl CustomCode {
    /// The metrics of custom code, in the format of Prometheus.
    pub(crate) fn render_metrics(&self) -> String {
        self.functions.all().iter().for_each(|function| function.sample());
        self.metrics.handle.render()
    }
}

/// A metric with its labels. It appears when it is first used.
#[derive(Clone)]
struct Series<H> {
    metrics: Arc<Metrics>,
    name: &'static str,
    labels: Vec<Label>,
    /// `None` if the series is refused.
    handle: OnceLock<Option<H>>,
}

impl<H> Series<H> {
    fn new(node: &Node, name: &'static str) -> Self {
        Self { metrics: Arc::clone(&node.0.metrics), name, labels: Vec::new(), handle: OnceLock::new() }
    }

    fn label(&self, name: &'static str, value: String) -> Self {
        let others = self.labels.iter().filter(|label| label.key() != name).cloned();
        let mut labels: Vec<_> = others.chain([Label::new(name, value)]).collect();
        // The order of the calls must not make two series.
        labels.sort();
        Self { metrics: Arc::clone(&self.metrics), name: self.name, labels, handle: OnceLock::new() }
    }

    fn handle(
        &self,
        kind: &'static str,
        register: fn(&ExactLabels<PrometheusRecorder>, &Key, &Metadata<'_>) -> H,
    ) -> Option<&H> {
        let handle = self.handle.get_or_init(|| {
            let key = Key::from_parts(self.name, self.labels.clone());
            let admitted = self.metrics.admit(self.name, kind, &self.labels);
            let refused = |reason: String| telemetry::refused("metric_refused", "custom metric refused", &reason);
            admitted.map_err(refused).ok().map(|()| register(&self.metrics.recorder, &key, &SOURCE))
        });
        handle.as_ref()
    }
}

impl<H> fmt::Debug for Series<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?}", self.name, self.labels)
    }
}

/// A number that only rises, from [`Node::counter`]. Keep it in a field if it is used often.
#[derive(Debug, Clone)]
pub struct Counter(Series<::metrics::Counter>);

/// A number that rises and falls, from [`Node::gauge`]. Keep it in a field if it is used often.
#[derive(Debug, Clone)]
pub struct Gauge(Series<::metrics::Gauge>);

/// A distribution of values, from [`Node::histogram`]. Keep it in a field if it is used often.
#[derive(Debug, Clone)]
pub struct Histogram(Series<::metrics::Histogram>);

impl Counter {
    /// The counter with the same name and one more label.
    #[must_use]
    pub fn label(&self, name: &'static str, value: impl Into<String>) -> Self {
        Self(self.0.label(name, value.into()))
    }

    /// Adds to the counter.
    pub fn add(&self, count: u64) {
        if let Some(counter) = self.0.handle("counter", ExactLabels::register_counter) {
            counter.increment(count);
        }
    }
}

impl Gauge {
    /// The gauge with the same name and one more label.
    #[must_use]
    pub fn label(&self, name: &'static str, value: impl Into<String>) -> Self {
        Self(self.0.label(name, value.into()))
    }

    /// Sets the gauge.
    pub fn set(&self, value: f64) {
        if let Some(gauge) = self.0.handle("gauge", ExactLabels::register_gauge) {
            gauge.set(value);
        }
    }

    /// Adds to the gauge. A negative change lowers it.
    pub fn add(&self, change: f64) {
        if let Some(gauge) = self.0.handle("gauge", ExactLabels::register_gauge) {
            gauge.increment(change);
        }
    }
}

impl Histogram {
    /// The histogram with the same name and one more label.
    #[must_use]
    pub fn label(&self, name: &'static str, value: impl Into<String>) -> Self {
        Self(self.0.label(name, value.into()))
    }

    /// Records a value.
    pub fn record(&self, value: f64) {
        if let Some(histogram) = self.0.handle("histogram", ExactLabels::register_histogram) {
            histogram.record(value);
        }
    }
}

impl Node {
    /// A counter in the `/metrics` of this node. Begin its name with the name of your program, and end it with
    /// `_total`.
    ///
    /// A program can have 10,000 series on a node. Further ones are logged and left out, and so are names that begin
    /// with `tickwire_` or `process_`, and the two names of the node's HTTP metrics.
    #[must_use]
    pub fn counter(&self, name: &'static str) -> Counter {
        Counter(Series::new(self, name))
    }

    /// A gauge in the `/metrics` of this node, with the limits of a [counter](Self::counter).
    #[must_use]
    pub fn gauge(&self, name: &'static str) -> Gauge {
        Gauge(Series::new(self, name))
    }

    /// A histogram in the `/metrics` of this node, with the limits of a [counter](Self::counter).
    ///
    /// If its name ends with `_seconds`, its buckets range from 0.1 ms to 10 s. Otherwise they range from 1 to 16
    /// million.
    #[must_use]
    pub fn histogram(&self, name: &'static str) -> Histogram {
        Histogram(Series::new(self, name))
    }
}
