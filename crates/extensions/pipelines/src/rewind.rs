//! Moves a feed or a sink to another time. Each node moves its own partitions, or its own cursor.

mod wire;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use serde::Deserialize;
use tickwire_connectors::Start;
use tickwire_sinks::sink::Sinks;
use tickwire_sources::Sources;

/// What is moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StreamKind {
    Feed,
    Sink,
}

/// An operator's request to move a feed or a sink.
#[derive(Debug, Clone)]
pub struct Rewind {
    pub kind: StreamKind,
    pub name: String,
    /// `i64::MIN` means the oldest record, and `i64::MAX` the next new one.
    pub time_us: i64,
}

impl Rewind {
    /// Returns the result or the problem in words.
    pub fn run(self, sources: Arc<Sources>, sinks: Arc<Sinks>) -> BoxFuture<'static, Result<String, String>> {
        let Self { kind, name, time_us } = self;
        let start = match time_us {
            i64::MIN => Start::Oldest,
            i64::MAX => Start::Newest,
            _ => Start::Time(time_us),
        };
        Box::pin(async move {
            let result = match kind {
                StreamKind::Feed => sources.rewind(&name, start).await,
                StreamKind::Sink => sinks.rewind(name.clone(), time_us).await,
            };
            tracing::info!(
                ?kind,
                name = tickwire_runtime::telemetry::truncated(&name),
                ?start,
                ?result,
                "an operator has asked for a rewind"
            );
            result
        })
    }
}
