//! Traces over OTLP: the way of a sampled quote from its publisher to the sockets of all nodes.
//!
//! The node that receives a request decides whether it is traced. The messages that follow from its first quote carry
//! the trace to the other nodes. There is a span for the request, and one for each worker that passes the update on to
//! its sockets. Without `otel.endpoint`, none of this exists.

mod exporter;

use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use ::metrics::counter;
use http::HeaderMap;
use opentelemetry::{
    Context, KeyValue,
    trace::{
        Span as _, SpanBuilder, SpanContext, SpanId, SpanKind, Status, TraceContextExt as _, TraceFlags, TraceId,
        TraceState, Tracer as _, TracerProvider as _,
    },
};
use opentelemetry_otlp::ExporterBuildError;
use opentelemetry_sdk::{
    Resource,
    resource::SdkProvidedResourceDetector,
    trace::{BatchConfigBuilder, BatchSpanProcessor, Sampler, SdkTracer, SdkTracerProvider, Span},
};
use parking_lot::Mutex;
use tickwire_auth::{Identity, Principal};
use tickwire_config::OtelConfig;
use tickwire_pubsub::{NodeId, TraceContext, TracedDelivery, Tracer};
use tickwire_timing::RateLimit;
use tickwire_trust::ClientTls;

use self::exporter::Exporter;
use crate::metrics;

/// The most spans that wait for the collector, about 16 MB. Further ones are dropped.
const QUEUE: usize = 16_384;

/// How often spans are sent.
const INTERVAL: Duration = Duration::from_secs(1);

/// The traces of a node.
#[derive(Debug)]
pub struct Traces {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
    /// The fraction of the requests that are traced.
    sample: f64,
    limit: RateLimit,
    used_until: Mutex<Instant>,
}

/// A request that is traced. Dropping it ends its span.
#[derive(Debug)]
pub struct TracedRequest {
    span: Span,
    /// Log lines within this span have the id of the trace.
    log: tracing::Span,
}

impl Traces {
    /// Begins to send traces. Must be called within a Tokio runtime. `None` without an endpoint.
    ///
    /// # Errors
    /// If the endpoint cannot be used.
    pub fn start(config: &OtelConfig, tls: &ClientTls, node: &NodeId) -> Result<Option<Arc<Self>>, ExporterBuildError> {
        let Some(endpoint) = &config.endpoint else { return Ok(None) };
        let batches = BatchConfigBuilder::default().with_max_queue_size(QUEUE).with_scheduled_delay(INTERVAL).build();
        let processor = BatchSpanProcessor::builder(Exporter::new(endpoint, tls)?).with_batch_config(batches).build();
        // `request` decides which traces are sampled, so the SDK must keep all of them.
        let provider = SdkTracerProvider::builder().with_sampler(Sampler::AlwaysOn);
        let provider = provider.with_span_processor(processor).with_resource(resource(node)).build();
        Ok(Some(Arc::new(Self {
            tracer: provider.tracer("tickwire"),
            provider,
            sample: config.sample,
            limit: RateLimit::per_second(config.traces_per_second),
            used_until: Mutex::new(Instant::now()),
        })))
    }

    /// Begins the span of a request with quotes, if the request is traced. Every caller can decline a trace, but only
    /// one with an API key can ask for it.
    pub fn request(&self, name: &'static str, headers: &HeaderMap, caller: &Principal) -> Option<TracedRequest> {
        let parent = parent_of(headers);
        if parent.as_ref().is_some_and(|parent| !parent.is_sampled()) {
            return None;
        }
        let has_key = matches!(caller.identity(), Identity::ApiKey(_));
        let is_wanted = has_key && parent.is_some();
        (is_wanted || fastrand::f64() < self.sample).then(|| self.begin(name, parent)).flatten()
    }

    /// The same for the quotes of a feed.
    pub fn feed(&self) -> Option<TracedRequest> {
        (fastrand::f64() < self.sample).then(|| self.begin("feed", None)).flatten()
    }

    /// Begins a span of custom code. Without a cause, it begins a trace if that is sampled.
    pub fn custom_code(&self, name: &'static str, cause: Option<TraceContext>) -> Option<TracedRequest> {
        match cause {
            Some(cause) => Some(self.open(name, SpanKind::Internal, Some(span_of(cause)))),
            None => (fastrand::f64() < self.sample).then(|| self.begin(name, None)).flatten(),
        }
    }

    fn begin(&self, name: &'static str, parent: Option<SpanContext>) -> Option<TracedRequest> {
        {
            let (now, mut used_until) = (Instant::now(), self.used_until.lock());
            *used_until = self.limit.take(*used_until, now, 1).ok()?;
        }
        Some(self.open(name, SpanKind::Server, parent))
    }

    fn open(&self, name: &'static str, kind: SpanKind, parent: Option<SpanContext>) -> TracedRequest {
        let parent = parent.map_or_else(Context::new, |parent| Context::new().with_remote_span_context(parent));
        let builder = SpanBuilder::from_name(name).with_kind(kind);
        let span = self.tracer.build_with_context(builder, &parent);
        let log = tracing::error_span!("trace", trace_id = %span.span_context().trace_id());
        counter!(metrics::SPANS, "outcome" => "recorded").increment(1);
        TracedRequest { span, log }
    }

    /// Sends the last spans.
    pub async fn stop(self: Arc<Self>) {
        let provider = self.provider.clone();
        // This waits for the collector. A panic was logged by its hook.
        let stopped = tokio::task::spawn_blocking(move || provider.shutdown_with_timeout(INTERVAL)).await;
        if let Ok(Err(error)) = stopped {
            tracing::warn!(%error, "the last traces could not be sent");
        }
    }
}

impl TracedRequest {
    /// The cause of the messages that follow from the request.
    pub fn cause(&self) -> TraceContext {
        let context = self.span.span_context();
        TraceContext { trace: context.trace_id().to_bytes(), span: context.span_id().to_bytes() }
    }

    /// Log lines within this span have the id of the trace.
    pub fn log(&self) -> tracing::Span {
        self.log.clone()
    }

    /// Ends the span with the result of the request.
    pub fn end(mut self, quotes: usize, accepted: u64) {
        self.span.set_attribute(KeyValue::new("quotes", i64::try_from(quotes).unwrap_or(i64::MAX)));
        if accepted < quotes as u64 {
            self.span.set_status(Status::error(format!("{accepted} of {quotes} quotes were accepted")));
        }
        self.span.end();
    }
}

impl Tracer for Traces {
    fn delivered(&self, TracedDelivery { cause, topic, accepted_at, sockets }: TracedDelivery) {
        let cause = span_of(cause);
        let now = SystemTime::now();
        let started_at = now.checked_sub(accepted_at.elapsed()).unwrap_or(now);
        let attributes = vec![
            KeyValue::new("topic", topic.to_string()),
            KeyValue::new("sockets", i64::try_from(sockets).unwrap_or(i64::MAX)),
            KeyValue::new("worker", std::thread::current().name().unwrap_or_default().to_owned()),
        ];
        let builder = SpanBuilder::from_name("deliver").with_kind(SpanKind::Producer).with_start_time(started_at);
        let context = Context::new().with_remote_span_context(cause);
        self.tracer.build_with_context(builder.with_attributes(attributes), &context).end_with_timestamp(now);
        counter!(metrics::SPANS, "outcome" => "recorded").increment(1);
    }
}

fn span_of(TraceContext { trace, span }: TraceContext) -> SpanContext {
    SpanContext::new(
        TraceId::from_bytes(trace),
        SpanId::from_bytes(span),
        TraceFlags::SAMPLED,
        true,
        TraceState::default(),
    )
}

/// Describes this node in its spans. `OTEL_SERVICE_NAME` and `OTEL_RESOURCE_ATTRIBUTES` override the defaults.
fn resource(node: &NodeId) -> Resource {
    let defaults = [
        KeyValue::new("service.name", "tickwire"),
        KeyValue::new("service.instance.id", node.name.to_string()),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
    ];
    // The SDK reads both variables. It lets the attributes override the name, although the specification says the
    // opposite.
    let detected = Resource::builder().with_detector(Box::new(SdkProvidedResourceDetector)).build();
    let detected = detected.iter().map(|(key, value)| KeyValue::new(key.clone(), value.clone()));
    // The SDK uses this name if the environment has none.
    let is_unnamed =
        |it: &KeyValue| it.key.as_str() == "service.name" && it.value.as_str().starts_with("unknown_service");
    Resource::builder_empty().with_attributes(defaults).with_attributes(detected.filter(|it| !is_unnamed(it))).build()
}

/// The span of the caller. A request with several headers has none.
fn parent_of(headers: &HeaderMap) -> Option<SpanContext> {
    let mut values = headers.get_all("traceparent").iter();
    let only = values.next().filter(|_| values.next().is_none())?;
    read_parent(only.to_str().ok()?)
}

/// Reads the header of W3C's Trace Context: `00-TRACE-SPAN-FLAGS`, in hexadecimal digits of lower case. Only later
/// versions may have more parts.
fn read_parent(text: &str) -> Option<SpanContext> {
    let mut parts = text.trim().split('-');
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let mut digits = |count| parts.next().filter(|part| part.len() == count && part.bytes().all(is_digit));
    let version = digits(2)?;
    let trace = TraceId::from_hex(digits(32)?).ok()?;
    let span = SpanId::from_hex(digits(16)?).ok()?;
    let flags = TraceFlags::new(u8::from_str_radix(digits(2)?, 16).ok()?);
    if version == "ff" || (version == "00" && parts.next().is_some()) {
        return None;
    }
    Some(SpanContext::new(trace, span, flags, true, TraceState::default())).filter(SpanContext::is_valid)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    #[test]
    fn parent_is_read_from_its_header() {
        let parent = read_parent(PARENT).unwrap();
        assert_eq!(parent.trace_id().to_string(), "0af7651916cd43dd8448eb211c80319c");
        assert!(parent.is_sampled() && !read_parent(&PARENT.replace("-01", "-00")).unwrap().is_sampled());
        assert!(read_parent(&format!("{}-later", PARENT.replacen("00", "01", 1))).is_some());
        let zero = "00-00000000000000000000000000000000-b7ad6b7169203331-01";
        for wrong in ["", "00", &PARENT[..54], &PARENT.replacen("00", "ff", 1), &PARENT.replace('a', "g"), zero] {
            assert!(read_parent(wrong).is_none(), "{wrong}");
        }
    }

    #[test]
    fn parent_in_a_form_that_w3c_forbids_is_ignored() {
        for wrong in [
            PARENT.to_uppercase(),
            PARENT.replace("b7ad", "B7AD"),
            PARENT.replace("-01", "-0B"),
            PARENT.replace("-01", "-+1"),
            PARENT.replace("-0af", "-+af"),
            PARENT.replacen("00", "zz", 1),
            format!("{PARENT}-later"),
        ] {
            assert!(read_parent(&wrong).is_none(), "{wrong}");
        }
        let mut headers = HeaderMap::new();
        headers.append("traceparent", PARENT.parse().unwrap());
        assert!(parent_of(&headers).is_some());
        headers.append("traceparent", PARENT.parse().unwrap());
        assert!(parent_of(&headers).is_none());
    }
}
