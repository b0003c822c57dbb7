//! The step of `tickwire check` that asks a node whether its feeds reach their message brokers and venues.

use serde_json::Value;
use tickwire_pipelines::check::feed_result;

/// A line for each feed from a message broker or a live venue, in the report of a node.
pub(super) fn results(report: &Value) -> impl Iterator<Item = Result<String, String>> {
    report["feeds"].as_array().into_iter().flatten().filter_map(|feed| {
        let is_venue = matches!(feed["kind"].as_str(), Some("websocket" | "binance"));
        feed_result(feed).or_else(|| is_venue.then(|| describe_venue(feed)))
    })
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
