//! Sends spans to the collector, and counts them by its answer.
//!
//! The exporter of `opentelemetry-otlp` reports success even if the collector has rejected some of the spans, so this
//! one makes the call itself.

use std::time::{Duration, Instant};

use ::metrics::counter;
use http::{HeaderMap, HeaderName, HeaderValue};
use opentelemetry_otlp::ExporterBuildError;
use opentelemetry_proto::{
    tonic::collector::trace::v1::{
        ExportTracePartialSuccess, ExportTraceServiceRequest, trace_service_client::TraceServiceClient,
    },
    transform::{common::tonic::ResourceAttributesWithSchema, trace::tonic::group_spans_by_resource_and_scope},
};
use opentelemetry_sdk::{
    Resource,
    error::{OTelSdkError, OTelSdkResult},
    trace::{SpanData, SpanExporter},
};
use parking_lot::Mutex;
use tickwire_config::OtlpVariables;
use tickwire_timing::Backoff;
use tickwire_trust::{ClientTls, TlsContents};
use tokio::runtime::Handle;
use tonic::{
    Code, Request, Status,
    metadata::MetadataMap,
    transport::{Channel, Endpoint},
};
use tonic_types::StatusExt as _;

use crate::{grpc_client::tls_config, metrics, telemetry::Throttle};

/// How often a batch is sent again after a temporary failure. Later spans wait in the meantime.
const RETRIES_MAX: u32 = 3;
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(200), cap: Duration::from_millis(1_600) };

/// The connection to the collector.
#[derive(Debug)]
pub(super) struct Exporter {
    endpoint: Endpoint,
    tls: ClientTls,
    /// The channel, and the TLS files that it was built from. It would reconnect with the old files for ever, so it is
    /// replaced when they change.
    channel: Mutex<(TlsContents, Channel)>,
    headers: MetadataMap,
    /// How long a batch may take, with all its attempts.
    timeout: Duration,
    resource: ResourceAttributesWithSchema,
    /// The thread that exports belongs to the SDK and has no timers.
    runtime: Handle,
}

impl Exporter {
    /// Connects with the first batch. Must be called within a Tokio runtime.
    pub(super) fn new(url: &str, tls: &ClientTls) -> Result<Self, ExporterBuildError> {
        let invalid =
            |error: String| ExporterBuildError::InvalidConfiguration(format!("otel.endpoint {url:?}: {error}"));
        let OtlpVariables { headers, timeout } = OtlpVariables::from_environment();
        let endpoint = Endpoint::from_shared(url.to_owned()).map_err(|error| invalid(error.to_string()))?;
        let endpoint = endpoint.timeout(timeout).connect_timeout(timeout);

        let contents = tls.read().map_err(|error| invalid(error.to_string()))?;
        let channel = lazy_channel(&endpoint, &contents).map_err(|error| invalid(error.to_string()))?;
        Ok(Self {
            endpoint,
            tls: tls.clone(),
            channel: Mutex::new((contents, channel)),
            headers: metadata_of(headers),
            timeout,
            resource: ResourceAttributesWithSchema::default(),
            runtime: Handle::current(),
        })
    }

    /// A client with the current TLS files, or with the last usable ones. The thread that exports may block.
    fn current_client(&self) -> TraceServiceClient<Channel> {
        static LOGGED: Throttle = Throttle::new(Duration::from_mins(1));
        let _entered = self.runtime.enter();
        let mut known = self.channel.lock();

        let renewed = self.tls.read().map_err(|error| error.to_string()).and_then(|contents| {
            if contents != known.0 {
                let channel = lazy_channel(&self.endpoint, &contents).map_err(|error| format!("{error:?}"))?;
                *known = (contents, channel);
            }
            Ok(())
        });
        if let Err(error) = renewed
            && LOGGED.pass(Instant::now()).is_some()
        {
            tracing::warn!(error, "traces are sent with the previous files of otel.tls");
        }
        TraceServiceClient::new(known.1.clone())
    }

    /// Sends a batch, and repeats it after temporary failures. Returns the collector's rejections.
    async fn send(&self, batch: ExportTraceServiceRequest) -> Result<ExportTracePartialSuccess, Status> {
        let began = Instant::now();
        let mut failures = 0;
        loop {
            let mut request = Request::new(batch.clone());
            *request.metadata_mut() = self.headers.clone();
            let status = match self.current_client().export(request).await {
                Ok(response) => return Ok(response.into_inner().partial_success.unwrap_or_default()),
                Err(status) => status,
            };
            failures += 1;
            let is_in_time = |pause: &Duration| began.elapsed().saturating_add(*pause) < self.timeout;
            let pause = pause_after(&status, failures).filter(is_in_time).ok_or(status)?;
            self.timer(pause).await;
        }
    }

    fn timer(&self, pause: Duration) -> tokio::time::Sleep {
        let _entered = self.runtime.enter();
        tokio::time::sleep(pause)
    }
}

impl SpanExporter for Exporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let spans = batch.len() as u64;
        let resource_spans = group_spans_by_resource_and_scope(batch, &self.resource);
        match self.send(ExportTraceServiceRequest { resource_spans }).await {
            Ok(ExportTracePartialSuccess { rejected_spans, error_message }) => {
                let rejected = u64::try_from(rejected_spans).unwrap_or(0).min(spans);
                counter!(metrics::SPANS, "outcome" => "sent").increment(spans - rejected);
                if rejected > 0 {
                    report_failed(rejected, &error_message, "the collector at otel.endpoint has rejected spans");
                }
                Ok(())
            }
            Err(status) => {
                report_failed(spans, &status.to_string(), "traces cannot be sent to otel.endpoint");
                Err(OTelSdkError::InternalFailure(status.to_string()))
            }
        }
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.resource = resource.into();
    }
}

fn lazy_channel(endpoint: &Endpoint, tls: &TlsContents) -> Result<Channel, tonic::transport::Error> {
    if endpoint.uri().scheme_str() == Some("https") {
        return Ok(endpoint.clone().tls_config(tls_config(tls))?.connect_lazy());
    }
    Ok(endpoint.connect_lazy())
}

/// The headers of each request. Invalid ones are left out.
fn metadata_of(headers: Vec<(String, String)>) -> MetadataMap {
    let parse = |(name, value): (String, String)| {
        let mut value = HeaderValue::from_bytes(value.as_bytes()).ok()?;
        value.set_sensitive(true);
        Some((HeaderName::try_from(name).ok()?, value))
    };
    MetadataMap::from_headers(headers.into_iter().filter_map(parse).collect::<HeaderMap>())
}

/// The pause before the next attempt. `None` if OTLP does not allow another one, or if there were enough.
fn pause_after(status: &Status, failures: u32) -> Option<Duration> {
    let requested = status.get_details_retry_info().and_then(|info| info.retry_delay);
    let is_temporary = match status.code() {
        Code::Cancelled
        | Code::DeadlineExceeded
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unavailable
        | Code::DataLoss => true,
        Code::ResourceExhausted => requested.is_some(),
        _ => false,
    };
    let pause = requested.unwrap_or_else(|| BACKOFF.delay_at(failures, fastrand::f64()));
    (is_temporary && failures <= RETRIES_MAX).then_some(pause)
}

fn report_failed(spans: u64, error: &str, what: &'static str) {
    static LOGGED: Throttle = Throttle::new(Duration::from_mins(1));
    counter!(metrics::SPANS, "outcome" => "failed").increment(spans);
    if LOGGED.pass(Instant::now()).is_some() {
        tracing::warn!(spans, error = ?error.chars().take(300).collect::<String>(), "{what}");
    }
}
