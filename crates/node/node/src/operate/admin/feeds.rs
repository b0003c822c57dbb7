//! The feeds in `/cluster`.

use std::sync::Arc;

use serde_json::Value;

use super::LOAD_TIMEOUT;
use crate::operate::observe::{AdminState, Row, ViewQuery, rows::feed_row};

/// Enough rows for ten feeds on a hundred nodes.
const ROWS_MAX: usize = 1_000;

/// The feeds of this node. For a feed on standby, `runner` has its state on the node that runs it, or `null` if no such
/// node has responded.
pub(super) async fn describe(state: &Arc<AdminState>) -> Vec<Row> {
    let feeds = state.feeds.status();
    let others = if feeds.iter().any(|feed| feed.is_standby) { of_cluster(state).await } else { None };
    let mut rows = Vec::new();
    for feed in &feeds {
        let mut row = feed_row(feed);
        let name = row.remove("feed").unwrap_or_default();
        if feed.is_standby {
            let runs_it = |other: &&Row| {
                other.get("feed") == Some(&name) && other.get("state").is_some_and(|state| state != "standby")
            };
            let runner = others.iter().flatten().find(runs_it).cloned();
            row.insert("runner".to_owned(), runner.map_or(Value::Null, Value::Object));
        }
        row.insert("name".to_owned(), name);
        row.entry("last_error").or_insert(Value::Null);
        rows.push(row);
    }
    rows
}

async fn of_cluster(state: &Arc<AdminState>) -> Option<Vec<Row>> {
    let query = ViewQuery::new(state.views().find(|view| view.name == "feeds")?, None, ROWS_MAX).ok()?;
    Some(tokio::time::timeout(LOAD_TIMEOUT, state.observe(&query, None)).await.ok()?.rows)
}
