//! Lets custom code continue the trace of a quote, and begin traces of its own.

use tickwire_pubsub::TraceContext;
use tickwire_runtime::traces::TracedRequest;
use tracing::Instrument as _;

use super::{CustomCode, Node};

tokio::task_local! {
    /// The span that has caused the work of this task.
    pub(super) static CAUSE: Option<TraceContext>;
}

/// The span within which custom code runs now, if it is traced.
pub(super) fn current() -> Option<TraceContext> {
    CAUSE.try_with(|cause| *cause).ok().flatten()
}

/// Runs work as a part of a span that exists.
pub(super) fn within<F: Future>(cause: Option<TraceContext>, work: F) -> impl Future<Output = F::Output> {
    CAUSE.scope(cause, work)
}

/// Runs work within a span, which ends with it.
pub(super) async fn traced<F: Future>(span: Option<TracedRequest>, work: F) -> F::Output {
    match &span {
        Some(span) => within(Some(span.cause()), work).instrument(span.log()).await,
        None => work.await,
    }
}

impl CustomCode {
    /// Begins a span below `cause`, or a new trace if it is sampled. `None` if nothing is traced.
    pub(super) fn begin_span(&self, name: &'static str, cause: Option<TraceContext>) -> Option<TracedRequest> {
        self.core.traces.as_ref()?.custom_code(name, cause)
    }
}

impl Node {
    /// Runs a future as a span for the collector of `otel.endpoint`. Calls, spawned work and further spans within it
    /// belong to its trace, on other nodes too. Outside of a trace it begins one, for the fraction `otel.sample` of its
    /// runs.
    pub async fn span<F: Future>(&self, name: &'static str, work: F) -> F::Output {
        traced(self.0.begin_span(name, current()), work).await
    }
}
