//! Runs each piece of custom code under its name, and reports its errors, its panics, and when it blocks its thread.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    ops::Deref,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::Poll,
    thread,
    thread::ThreadId,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use serde_json::{Value, json};
use tickwire_runtime::telemetry::Throttle;

use super::{
    CustomCode, Error,
    error::{CRASHED, FAILED},
    events::Events,
    metrics,
    metrics::Metrics,
};

/// Custom code is reported if it blocks a socket worker for longer than this.
pub(super) const WORKER_LIMIT: Duration = Duration::from_millis(10);

/// The same for running on one of its own threads without an `.await`.
pub(super) const THREAD_LIMIT: Duration = Duration::from_secs(1);

/// The longest message of an error that is shown to operators.
const MESSAGE_BYTES_MAX: usize = 500;

/// All custom functions of a node, by kind and name.
pub(super) struct Functions {
    all: Mutex<BTreeMap<(&'static str, &'static str), Arc<Function>>>,
    metrics: Arc<Metrics>,
    events: Arc<Events>,
}

/// A channel, task or call of the program, with its state on this node.
pub(super) struct Function {
    kind: &'static str,
    name: &'static str,
    /// Log lines within this span name the function.
    span: tracing::Span,
    status: Mutex<Status>,
    running: AtomicU64,
    /// The threads that are in the function now.
    entered: Mutex<Vec<Entered>>,
    /// One for each [`Cause`].
    logged: [Throttle; 3],
    metrics: Arc<Metrics>,
    events: Arc<Events>,
}

struct Status {
    state: &'static str,
    restarts: u64,
    failures: u64,
    last_error: Option<String>,
}

struct Entered {
    thread: ThreadId,
    at: Instant,
    /// After this time, the thread is reported as blocked, without waiting for it to return.
    patience: Duration,
    is_reported: bool,
}

#[derive(Debug, Clone, Copy)]
enum Cause {
    Error,
    Panic,
    Blocked,
}

/// Counts a run of a function, or a joined channel, until it is dropped.
pub(super) struct Running(Arc<Function>);

impl Functions {
    pub(super) fn new(metrics: Arc<Metrics>, events: Arc<Events>) -> Self {
        Self { all: Mutex::default(), metrics, events }
    }

    /// Finds or adds a function.
    pub(super) fn get(&self, kind: &'static str, name: &'static str) -> Arc<Function> {
        Arc::clone(self.all.lock().entry((kind, name)).or_insert_with(|| Arc::new(self.create(kind, name))))
    }

    fn create(&self, kind: &'static str, name: &'static str) -> Function {
        let function = Function {
            kind,
            name,
            span: tracing::error_span!(parent: None, "app", kind, function = name),
            status: Mutex::new(Status { state: "ready", restarts: 0, failures: 0, last_error: None }),
            running: AtomicU64::new(0),
            entered: Mutex::default(),
            logged: [const { Throttle::new(Duration::from_secs(1)) }; 3],
            metrics: Arc::clone(&self.metrics),
            events: Arc::clone(&self.events),
        };
        for cause in [Cause::Error, Cause::Panic, Cause::Blocked] {
            function.count(cause, 0);
        }
        function
    }

    pub(super) fn find(&self, kind: &'static str, name: &'static str) -> Option<Arc<Function>> {
        self.all.lock().get(&(kind, name)).cloned()
    }

    pub(super) fn all(&self) -> Vec<Arc<Function>> {
        self.all.lock().values().cloned().collect()
    }
}

impl Function {
    /// Calls custom code, and reports it if it takes longer than `limit`.
    ///
    /// # Errors
    /// `crashed` after a panic.
    pub(super) fn call<T>(&self, limit: Duration, code: impl FnOnce() -> T) -> Result<T, Error> {
        let thread = thread::current().id();
        let patience = limit.max(THREAD_LIMIT);
        self.entered.lock().push(Entered { thread, at: Instant::now(), patience, is_reported: false });

        let result = self.span.in_scope(|| catch_unwind(AssertUnwindSafe(code)));
        let entered = {
            let mut entered = self.entered.lock();
            entered.iter().rposition(|entered| entered.thread == thread).map(|index| entered.remove(index))
        };
        let took = entered.filter(|entered| !entered.is_reported).map(|entered| entered.at.elapsed());
        // Logging and unwinding a panic take time too, which must not count as a second failure.
        if let Some(took) = took.filter(|took| *took > limit && result.is_ok()) {
            self.report(Cause::Blocked, &format!("blocked its thread for {} ms", took.as_millis()));
        }

        result.map_err(|panic| {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message");
            let mut error = Error::new(CRASHED, format!("panic: {text}"));
            error.is_panic = true;
            self.report(Cause::Panic, &error.to_string());
            error
        })
    }

    /// Polls a future of custom code on one of its threads.
    pub(super) async fn run<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let mut work = pin!(work);
        poll_fn(|context| {
            let polled = self.call(THREAD_LIMIT, || work.as_mut().poll(context));
            polled.unwrap_or_else(|crashed| Poll::Ready(Err(crashed)))
        })
        .await
    }

    /// Reports an error that was returned to a client or caller, unless it is an ordinary refusal.
    pub(super) fn answered_with(&self, error: &Error) {
        if error.code() == FAILED {
            self.failed(error);
        }
    }

    /// Reports an error that nobody else gets. A panic has been reported where it was caught.
    pub(super) fn failed(&self, error: &Error) {
        if !error.is_panic {
            self.report(Cause::Error, &error.to_string());
        }
    }

    /// Reports threads that are stuck in the function.
    pub(super) fn check_blocked(&self) {
        let mut exceeded = None;
        for entered in self.entered.lock().iter_mut().filter(|entered| entered.at.elapsed() > entered.patience) {
            if !std::mem::replace(&mut entered.is_reported, true) {
                exceeded = Some(entered.patience);
            }
        }
        if let Some(patience) = exceeded {
            self.report(Cause::Blocked, &format!("blocks its thread for more than {patience:?}"));
        }
    }

    /// Reports that all threads of a runtime are blocked, unless this is known.
    pub(super) fn stalled(&self) {
        let before = std::mem::replace(&mut self.status.lock().state, "blocked");
        if before != "blocked" {
            self.report(Cause::Blocked, "all threads are blocked, so their other work waits; see runtime.app_threads");
        }
    }

    fn blocked_threads(&self) -> usize {
        self.entered.lock().iter().filter(|entered| entered.is_reported).count()
    }

    pub(super) fn begin(self: &Arc<Self>) -> Running {
        self.running.fetch_add(1, Ordering::Relaxed);
        Running(Arc::clone(self))
    }

    /// Sets the state that operators see.
    pub(super) fn set_state(&self, state: &'static str) {
        self.status.lock().state = state;
    }

    pub(super) fn restarted(&self) {
        self.status.lock().restarts += 1;
    }

    fn report(&self, cause: Cause, message: &str) {
        let message = &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)];
        self.count(cause, 1);
        {
            let mut status = self.status.lock();
            status.failures += 1;
            status.last_error = Some(message.to_owned());
        }

        let Some(held_back) = self.logged[cause as usize].pass(Instant::now()) else { return };
        let Self { kind, name, .. } = *self;
        tracing::error!(
            kind,
            function = name,
            cause = cause.as_str(),
            error = message,
            held_back,
            "custom code failed"
        );
        self.events.publish("app_failed", &format!("{kind} {name}: {message}"), held_back + 1);
    }

    fn count(&self, cause: Cause, count: u64) {
        let labels = [("kind", self.kind), ("name", self.name), ("cause", cause.as_str())];
        self.metrics.count(metrics::FAILURES, &labels, count);
    }

    /// Sets the gauges that are measured only when metrics are read.
    pub(super) fn sample(&self) {
        let labels = [("kind", self.kind), ("name", self.name)];
        self.metrics.set(metrics::RUNNING, &labels, self.running.load(Ordering::Relaxed) as f64);
        self.metrics.set(metrics::BLOCKED, &labels, self.blocked_threads() as f64);
    }

    fn row(&self) -> Value {
        let is_blocked = self.blocked_threads() > 0;
        let status = self.status.lock();
        json!({
            "task": self.name,
            "kind": self.kind,
            "state": if is_blocked { "blocked" } else { status.state },
            "running": self.running.load(Ordering::Relaxed),
            "restarts": status.restarts,
            "failures": status.failures,
            "last_error": status.last_error,
        })
    }
}

impl Cause {
    fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Panic => "panic",
            Self::Blocked => "blocked",
        }
    }
}

impl Deref for Running {
    type Target = Arc<Function>;

    fn deref(&self) -> &Arc<Function> {
        &self.0
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Ordering::Relaxed);
    }
}

impl CustomCode {
    /// The rows of `observe tasks`.
    pub(crate) fn rows(&self) -> Vec<Value> {
        self.functions.all().iter().map(|function| function.row()).collect()
    }
}
