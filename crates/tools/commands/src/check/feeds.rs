//! The step of `tickwire check` that asks a node whether its feeds reach their message brokers and venues.

use std::time::Instant;

use serde_json::Value;

use super::{AdminPort, RETRY_PAUSE, all_passed};
use crate::failure::Failure;

/// Returns a line for each feed from a message broker or a live venue. There are none if the admin port does not answer, which the step of the store has reported.
pub(super) async fn probe(admin: &AdminPort, deadline: Instant) -> Result<Vec<String>, Failure> {
    let mut feeds = Vec::new();
    loop {
        let Ok(Ok(node)) = tokio::time::timeout_at(deadline.into(), admin.report()).await else { break };
        feeds = node["feeds"].as_array().cloned().unwrap_or_default();
        feeds.retain(|feed| {
            feed["partitions"].is_array() || matches!(feed["kind"].as_str(), Some("websocket" | "binance"))
        });
        if feeds.iter().all(|feed| describe(feed).is_ok()) {
            break;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    all_passed(feeds.iter().map(describe))
}

fn describe(feed: &Value) -> Result<String, String> {
    if feed["partitions"].is_array() { describe_broker(feed) } else { describe_venue(feed) }
}

/// Symbols without data are only named, because their market may be quiet.
fn describe_venue(feed: &Value) -> Result<String, String> {
    let name = feed["name"].as_str().unwrap_or_default();
    let runner = feed.get("runner").unwrap_or(feed);
    let state = runner["state"].as_str().ok_or_else(|| format!("no node runs the feed {name}"))?;
    let is_down = matches!(state, "reconnecting" | "restarting" | "failed");
    if let Some(problem) = runner["problem"].as_str().or(is_down.then_some(state)) {
        return Err(format!("the feed {name} does not work: {problem}"));
    }
    let delay = runner["delay_s"].as_f64().map(|delay| format!(", {delay:.1} s behind its venue")).unwrap_or_default();
    let missing =
        runner["without_data"].as_str().map(|symbols| format!("; no data yet for {symbols}")).unwrap_or_default();
    Ok(format!("{name} is {state}{delay}{missing}"))
}

fn describe_broker(feed: &Value) -> Result<String, String> {
    let [name, kind, state] = ["name", "kind", "state"].map(|key| feed[key].as_str().unwrap_or_default());
    if !matches!(state, "reading" | "standby") {
        let error = feed["last_error"].as_str().unwrap_or("the message broker has not answered yet");
        return Err(format!("the feed {name} does not work ({state}): {error}"));
    }
    let lag = feed["lag_seconds"].as_f64().unwrap_or_default();
    let partitions = feed["partitions"].as_array().map_or(0, Vec::len);
    let bad = match feed["bad_records"].as_u64().unwrap_or_default() {
        0 => String::new(),
        count => format!("; bad records: {count}, last error: {}", feed["last_error"].as_str().unwrap_or_default()),
    };
    Ok(format!(
        "{name} reaches its broker ({kind}); this node reads {partitions} of the partitions, {lag:.1} s behind{bad}"
    ))
}
