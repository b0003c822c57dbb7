//! The rows of this node for its feeds from brokers and venues, its tick log and its sinks.

use serde_json::json;
use tickwire_market::feed::unstable::{Activity, RuleActivity, WebSocketFeed};
use tickwire_sinks::{log::LogStatus, sink::SinkStatus};
use tickwire_sources::{PartitionStatus, SourceStatus};

use crate::{
    operate::observe::{
        Observer, Row,
        rows::{row, seconds},
    },
    protocols::feeds::NodeFeedStatus,
};

/// The most symbols without data that a row names.
const NAMED_SYMBOLS_MAX: usize = 10;

impl Observer {
    pub(crate) fn stream_rows(&self) -> Vec<Row> {
        let mut rows: Vec<_> = self.feeds.sources.status().iter().flat_map(source_rows).collect();
        rows.extend(self.feeds.venues.all().iter().flat_map(|feed| venue_rows(feed)));
        rows.extend(self.tick_log.as_ref().map(|log| log_row(&log.status())));
        rows.extend(self.sinks.status().iter().map(sink_row));
        rows
    }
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

/// One row for the feed. The node that runs it adds one for each rule, and one for the symbols without data.
fn venue_rows(feed: &WebSocketFeed) -> Vec<Row> {
    let status = NodeFeedStatus::of_venue(feed);
    let stream = format!("feed {}", status.feed.name);
    let activity = feed.activity();
    let mut rows = vec![row(json!({
        "stream": stream,
        "kind": WebSocketFeed::KIND,
        "state": status.state_name(),
        "last_error": status.feed.last_error,
        "refused": activity.as_ref().map(|activity| activity.refused),
    }))];
    if let Some(activity) = activity {
        rows.extend(activity.rules.iter().map(|rule| rule_row(&stream, status.state_name(), rule)));
        rows.extend((!activity.without_data.is_empty()).then(|| symbols_row(&stream, &activity)));
    }
    rows
}

fn rule_row(stream: &str, state: &str, rule: &RuleActivity) -> Row {
    row(json!({
        "stream": format!("{stream} {}", rule.name),
        "kind": WebSocketFeed::KIND,
        "state": if rule.records == 0 { "no data" } else { state },
        "lag_s": rule.last_record.map(|at| seconds(at.elapsed())),
        "cursor": rule.records,
    }))
}

fn symbols_row(stream: &str, activity: &Activity) -> Row {
    let mut symbols: Vec<_> = activity.without_data.iter().map(ToString::to_string).collect();
    symbols.sort_unstable();
    symbols.truncate(NAMED_SYMBOLS_MAX);
    row(json!({
        "stream": format!("{stream} symbols"),
        "kind": WebSocketFeed::KIND,
        "state": "no data",
        "waiting": activity.without_data.len(),
        "last_error": format!("no data for {}", symbols.join(", ")),
    }))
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
