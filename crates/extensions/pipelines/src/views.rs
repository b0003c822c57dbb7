//! What operators see of the feeds from message brokers, the tick log and the sinks.

use futures_util::future::BoxFuture;
use serde_json::json;
use tickwire_node::operate::observe::{
    Observable, Row, ViewQuery,
    rows::{row, seconds},
};
use tickwire_runtime::lifecycle::Check;
use tickwire_sinks::{
    log::LogStatus,
    sink::{SinkStatus, metrics},
};
use tickwire_sources::{PartitionStatus, SourceState, SourceStatus};
use tickwire_topics::events::CountedEvent;

use super::extension::Pipelines;

impl Observable for Pipelines {
    fn checks(&self) -> Vec<Check> {
        // The node still serves its clients, and its sinks must go on to make room.
        let log = self.tick_log.iter().map(|log| Check::optional("tick log", log.status().error));
        log.chain(self.sources.status().iter().map(source_check)).collect()
    }

    fn events(&self) -> &'static [CountedEvent] {
        &[(metrics::ERRORS, "sink_failed"), (metrics::LOST, "sink_gap")]
    }

    fn rows<'a>(&'a self, query: &'a ViewQuery) -> BoxFuture<'a, Vec<Row>> {
        Box::pin(async move {
            match query.view.as_str() {
                "feeds" => self.sources.status().iter().map(source_row).collect(),
                "streams" => {
                    let mut rows: Vec<_> = self.sources.status().iter().flat_map(source_rows).collect();
                    rows.extend(self.tick_log.as_ref().map(|log| log_row(&log.status())));
                    rows.extend(self.sinks.status().iter().map(sink_row));
                    rows
                }
                _ => Vec::new(),
            }
        })
    }

    fn describe(&self, cluster: &mut serde_json::Value) {
        if let Some(feeds) = cluster["feeds"].as_array_mut() {
            feeds.extend(self.sources.status().iter().map(source_json));
        }
        cluster["sinks"] = json!(self.sinks.status());
    }
}

/// A feed from a message broker never gives up, so it never makes the node unready.
fn source_check(feed: &SourceStatus) -> Check {
    let works = matches!(feed.state, SourceState::Reading | SourceState::Standby);
    let cause = feed.last_error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
    Check::new(format!("feed {}", feed.name), None).with_note((!works).then(|| format!("{}{cause}", feed.state.name())))
}

fn source_json(feed: &tickwire_sources::SourceStatus) -> serde_json::Value {
    let partitions = feed.partitions.iter().map(|partition| {
        json!({
            "topic": partition.topic,
            "partition": partition.index,
            "position": partition.position,
            "committed": partition.committed,
            "lag_records": partition.lag_records,
        })
    });
    json!({
        "name": feed.name,
        "kind": feed.kind.name(),
        "state": feed.state.name(),
        "restarts": 0,
        "reconnects": feed.reconnects,
        "last_error": feed.last_error,
        "bad_records": feed.bad_records,
        "lag_seconds": feed.lag().as_secs_f64(),
        "partitions": partitions.collect::<Vec<_>>(),
    })
}

fn source_row(feed: &SourceStatus) -> Row {
    row(json!({
        "feed": feed.name,
        "kind": feed.kind.name(),
        "state": feed.state.name(),
        "restarts": 0,
        "reconnects": feed.reconnects,
        "last_error": feed.last_error,
    }))
}

/// One row for each partition that the node reads. A feed without partitions gets one row, which shows why.
fn source_rows(feed: &SourceStatus) -> Vec<Row> {
    let feed_row = row(json!({
        "stream": format!("feed {}", feed.name),
        "kind": feed.kind.name(),
        "state": feed.state.name(),
        "last_error": feed.last_error,
        "refused": feed.bad_records,
        "lost": feed.expired,
    }));
    let partition_row = |partition: &PartitionStatus| {
        let mut columns = feed_row.clone();
        columns.extend(row(json!({
            "stream": format!("feed {} {}/{}", feed.name, partition.topic, partition.index),
            "lag_s": seconds(partition.lag),
            "waiting": partition.lag_records,
            "cursor": partition.position,
            "committed": partition.committed,
        })));
        columns
    };
    if feed.partitions.is_empty() { vec![feed_row] } else { feed.partitions.iter().map(partition_row).collect() }
}

fn log_row(log: &LogStatus) -> Row {
    row(json!({
        "stream": "log",
        "state": if log.error.is_some() { "failing" } else { "ok" },
        "cursor": log.end,
        "last_error": log.error,
        "lost": log.dropped,
        "bytes": log.bytes,
    }))
}

fn sink_row(sink: &SinkStatus) -> Row {
    row(json!({
        "stream": format!("sink {}", sink.name),
        "kind": sink.kind,
        "state": sink.state.as_str(),
        "lag_s": sink.lag_seconds,
        "waiting": sink.lag_ticks,
        "cursor": sink.cursor,
        "last_error": sink.last_error.as_ref().map(|error| format!("{}: {}", error.code, error.message)),
        "error_at": sink.last_error.as_ref().map(|error| error.at_us),
        "refused": sink.refused,
        "lost": sink.lost,
    }))
}
