//! Logs and metrics of the process.
//!
//! Both are global. The binary calls [`init`] once, before it builds anything else. Tests build many nodes in one
//! process, which share the recorder that the first one installs.

mod counters;
mod escape;
mod labels;

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    fmt,
    io::IsTerminal as _,
    panic::PanicHookInfo,
    sync::{
        Once, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use ::metrics::counter;
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use tickwire_config::{LogConfig, LogFormat};
pub use tickwire_timing::Throttle;
use tickwire_timing::ThrottleByCode;
use tracing::field::Field;
use tracing_subscriber::{
    EnvFilter, Registry,
    field::MakeExt as _,
    filter::filter_fn,
    fmt::format::{Writer, debug_fn},
    layer::SubscriberExt as _,
    reload,
    util::SubscriberInitExt as _,
};

pub use self::{
    counters::Counters,
    escape::{PrintableJson, printable, truncated},
    labels::ExactLabels,
};
use crate::metrics;

/// Logging cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// The setting is not a valid filter.
    #[error(
        "log.level: {seen:?} is not a level (error, warn, info, debug, trace) or a list of directives such as \"info,tickwire_market=debug\": {source}"
    )]
    Level {
        /// The value of the setting.
        seen: String,
        /// The error of the parser.
        source: tracing_subscriber::filter::ParseError,
    },
    /// Another logger is installed.
    #[error("the process already has a logger")]
    Taken,
}

/// Starts logging to standard error and installs the metrics recorder and the panic hook. Output is coloured if
/// standard error is a terminal and `color` is set.
///
/// # Errors
/// If the level is not valid, or the process already has a logger. In the second case, everything else is installed.
pub fn init(config: &LogConfig, color: bool) -> Result<(), TelemetryError> {
    let filter = EnvFilter::try_new(&config.level)
        .map_err(|source| TelemetryError::Level { seen: config.level.clone(), source })?;
    let text = match config.format {
        LogFormat::Auto => std::io::stderr().is_terminal(),
        LogFormat::Text => true,
        LogFormat::Json => false,
    };
    let (filter, handle) = reload::Layer::new(filter);
    let lines = tracing_subscriber::fmt::layer();
    let safe_lines = filter_fn(|line| {
        // Discovery already logs when Kubernetes does not answer. The lines of its client would repeat that as errors.
        let is_duplicate = *line.level() == tracing::Level::ERROR && line.target().starts_with("kube_client");
        let may_leak = *line.level() > tracing::Level::INFO && logs_client_data(line.target());
        !may_leak && !is_duplicate && !is_broker_client(line.target())
    });
    let registry = tracing_subscriber::registry().with(filter).with(safe_lines);
    let started = if text {
        let lines = lines.with_writer(std::io::stderr).fmt_fields(debug_fn(write_field).delimited(" "));
        registry.with(lines.with_ansi(color && std::io::stderr().is_terminal()).with_target(false)).try_init()
    } else {
        let lines = lines.with_writer(|| PrintableJson::new(std::io::stderr()));
        registry.with(lines.json().flatten_event(true).with_current_span(true).with_span_list(false)).try_init()
    };
    if started.is_ok() {
        let _ = FILTER.set(handle);
    }
    recorder();
    install_panic_hook();
    started.map_err(|_| TelemetryError::Taken)
}

/// Logs and counts panics. A hook that the program has set is called too.
fn install_panic_hook() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let former = std::panic::take_hook();
        // The default hook would repeat each panic as plain text, without a limit. It is in place again now, so it can
        // be recognised.
        let default = std::panic::take_hook();
        let is_default = std::ptr::eq(&raw const *former, &raw const *default);
        std::panic::set_hook(Box::new(move |info| {
            log_panic(info);
            if !is_default {
                former(info);
            }
        }));
    });
}

/// Writes the message or another field of a text line. Any of them can contain text from a client.
fn write_field(line: &mut Writer<'_>, field: &Field, value: &dyn fmt::Debug) -> fmt::Result {
    let value = format!("{value:?}");
    match field.name() {
        "message" => line.write_str(&printable(&value)),
        // It comes from the program itself, and is readable only with its line ends.
        "backtrace" => write!(line, "backtrace={value}"),
        // The bridge from the `log` crate adds the position in the source.
        name if name.starts_with("log.") => Ok(()),
        name => write!(line, "{name}={}", printable(&value)),
    }
}

/// Whether the DEBUG and TRACE lines of a library contain data from clients, such as credentials. These lines are never
/// logged.
fn logs_client_data(target: &str) -> bool {
    const LIBRARIES: [&str; 10] = [
        "h2",
        "hyper",
        "hyper_util",
        "tonic",
        "tower",
        "axum",
        "reqwest",
        "rustls",
        "tokio_tungstenite",
        "tungstenite",
    ];
    let library = target.split("::").next().unwrap_or(target);
    LIBRARIES.contains(&library)
}

/// Whether a library is a client of a message broker. Feeds and sinks log its errors with their names and at a limited
/// rate, and its other lines can contain the login.
fn is_broker_client(target: &str) -> bool {
    ["amq_protocol", "async_nats", "krafka", "lapin", "tcp_stream"].iter().any(|library| target.starts_with(library))
}

/// The filter of the log, set by [`init`].
static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();

/// Changes the log level. The configuration has checked that it is valid.
pub fn set_level(level: &str) {
    let Some(filter) = FILTER.get() else { return };
    let changed = EnvFilter::try_new(level).map(|level| filter.reload(level));
    if !matches!(changed, Ok(Ok(()))) {
        tracing::error!(level, "cannot change the log level");
    }
}

static HAS_OTHER_RECORDER: AtomicBool = AtomicBool::new(false);

const OTHER_RECORDER: &str = "the program has installed its own recorder of the crate `metrics`, so /metrics lacks most metrics of the node, and \
                              alerts and autoscaling do not work; remove the recorder, and use Node::counter";

/// Why the node's metrics are missing, if they are.
pub fn recorder_problem() -> Option<&'static str> {
    HAS_OTHER_RECORDER.load(Ordering::Relaxed).then_some(OTHER_RECORDER)
}

/// The metrics recorder of the process, which the first call installs.
pub fn recorder() -> &'static PrometheusHandle {
    static RECORDER: OnceLock<PrometheusHandle> = OnceLock::new();
    RECORDER.get_or_init(|| {
        let recorder = PrometheusBuilder::new()
            .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), &metrics::SECONDS)
            .expect("the buckets are not empty")
            .build_recorder();
        let handle = recorder.handle();
        if ::metrics::set_global_recorder(ExactLabels(recorder)).is_err() {
            HAS_OTHER_RECORDER.store(true, Ordering::Relaxed);
            tracing::error!("{OTHER_RECORDER}");
        }
        metrics::describe();
        metrics_process::Collector::default().describe();
        handle
    })
}

/// The process's memory in RAM, if the system reports it.
pub fn resident_bytes() -> Option<u64> {
    metrics_process::collector::collect().resident_memory_bytes
}

/// Logs and counts a panic. The unit in which it happened catches it.
fn log_panic(info: &PanicHookInfo<'_>) {
    static LOGGED: Throttle = Throttle::new(Duration::from_millis(100));
    /// The backtraces that are being resolved.
    static RESOLVING: AtomicU64 = AtomicU64::new(0);
    counter!(metrics::PANICS).increment(1);
    // A client that can cause panics must not be able to fill the log.
    let Some(held_back) = LOGGED.pass(Instant::now()) else { return };
    let message = info.payload_as_str().unwrap_or("no message");
    let location = info.location().map(ToString::to_string).unwrap_or_default();
    let thread = std::thread::current();
    let name = thread.name();
    // Capturing waits for a thread that resolves another backtrace.
    let backtrace = (RESOLVING.load(Ordering::Relaxed) == 0).then(Backtrace::capture);
    let Some(backtrace) = backtrace.filter(|backtrace| backtrace.status() == BacktraceStatus::Captured) else {
        return tracing::error!(thread = name, location, held_back, "panic: {message}");
    };
    let is_main = name == Some("main");
    let message = message.to_owned();
    let span = tracing::Span::current();
    let log = move || {
        span.in_scope(|| tracing::error!(thread = thread.name(), location, held_back, %backtrace, "panic: {message}"));
        RESOLVING.fetch_sub(1, Ordering::Relaxed);
    };
    RESOLVING.fetch_add(1, Ordering::Relaxed);
    // Finding the names of the functions can take seconds, which the sockets of a worker must not wait. A panic of the
    // main thread may end the process.
    if is_main {
        log();
    } else if let Err(error) = std::thread::Builder::new().name("backtrace".to_owned()).spawn(log) {
        RESOLVING.fetch_sub(1, Ordering::Relaxed);
        tracing::error!(%error, "a panic cannot be logged");
    }
}

/// Counts and logs a refusal. Each code is logged at most once a second, so that frequent refusals neither fill the log
/// nor hide others.
pub fn refused(code: &'static str, what: &'static str, reason: &dyn fmt::Display) {
    metrics::refused(code);
    warn(code, what, reason);
}

/// Logs something that clients can cause, at most once a second for each code. The caller counts it.
pub fn warn(code: &'static str, what: &'static str, reason: &dyn fmt::Display) {
    static LOGGED: ThrottleByCode = ThrottleByCode::new(Duration::from_secs(1));
    if let Some(held_back) = LOGGED.pass(code, Instant::now()) {
        tracing::warn!(code, %reason, held_back, "{what}");
    }
}
