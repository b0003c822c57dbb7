//! The rows of exchange feeds in the view `streams`.

use serde_json::json;
use tickwire_feeds::{RuleActivity, WebSocketFeed};

use super::{
    Row,
    rows::{row, seconds},
};
use crate::protocols::feeds::NodeFeedStatus;

/// One row for the feed. The node that runs it adds one for each rule of its profile, and one for the symbols without
/// data.
pub(super) fn venue_rows(feed: &WebSocketFeed) -> Vec<Row> {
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
        rows.extend(status.health.without_data().map(|(count, symbols)| symbols_row(&stream, count, &symbols)));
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

fn symbols_row(stream: &str, count: usize, symbols: &str) -> Row {
    row(json!({
        "stream": format!("{stream} symbols"),
        "kind": WebSocketFeed::KIND,
        "state": "no data",
        "waiting": count,
        "last_error": format!("no data for {symbols}"),
    }))
}
