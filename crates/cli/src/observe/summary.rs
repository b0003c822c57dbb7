//! The lines above the list: the whole cluster, and its current problems.

use serde_json::Value;

use super::{
    columns::{bytes, grouped, seconds},
    model::Model,
};
use crate::output::{count, printable};

/// The most lines with problems.
const PROBLEMS_MAX: usize = 4;

/// The whole cluster in one line. A narrow screen loses whole figures, the least important ones first, because a number that is cut looks like another one.
pub(super) fn summary(nodes: &[Value], width: usize) -> String {
    if nodes.is_empty() {
        return "…".to_owned();
    }
    let sum = |key: &str| nodes.iter().filter_map(|node| node[key].as_f64()).sum::<f64>();
    let lag = nodes.iter().filter_map(|node| node["lag_p99_ms"].as_f64()).reduce(f64::max);
    let mut parts = vec![node_count(nodes), count(grouped(sum("sockets")), "socket")];
    parts.extend(lag.map(|lag| format!("lag p99 {lag:.1} ms")));
    parts.push(format!("{} quotes/s", grouped(sum("quotes_per_second"))));
    parts.push(format!("{} sent/s", grouped(sum("messages_per_second"))));
    parts.push(bytes(sum("memory_bytes")));
    while parts.join(" · ").chars().count() > width {
        parts.pop();
    }
    parts.join(" · ")
}

/// `3 nodes`, or `2 of 3 nodes` if one has failed. Nodes that were stopped on purpose do not count.
fn node_count(nodes: &[Value]) -> String {
    let expected = nodes.iter().filter(|node| node["state"] != "stopped").count();
    match nodes.iter().filter(|node| needs_attention(node)).count() {
        0 => count(expected, "node"),
        failed => format!("{} of {}", expected - failed, count(expected, "node")),
    }
}

/// Whether a row is about a failed node or a slow client.
pub(super) fn needs_attention(row: &Value) -> bool {
    matches!(row["state"].as_str(), Some("lost" | "unreachable" | "slow"))
}

/// The current problems, in lines that fit.
pub(super) fn problems(model: &Model, width: usize) -> Vec<String> {
    let mut problems = match &model.outage {
        Some(cause) => {
            let age = seconds(model.nodes_at.elapsed().as_secs_f64());
            vec![format!("no node answers, so these values are {age} old; trying again"), cause.clone()]
        }
        None => model.missing.iter().map(missing).chain(model.nodes.iter().flat_map(problems_of)).collect(),
    };
    if problems.len() > PROBLEMS_MAX {
        let hidden = problems.split_off(PROBLEMS_MAX - 1).len();
        problems.push(format!("{hidden} more problems; Enter on a node shows all of its problems"));
    }
    problems.iter().map(|problem| shortened(&format!("! {problem}"), width)).collect()
}

fn problems_of(node: &Value) -> Vec<String> {
    let name = node["node"].as_str().unwrap_or_default();
    let problems = node["problems"].as_array().into_iter().flatten().filter_map(Value::as_str);
    problems.map(|problem| printable(&format!("{name}: {problem}"))).collect()
}

/// A text of at most `width` characters, which shows that it was cut.
pub(super) fn shortened(text: &str, width: usize) -> String {
    if text.chars().count() <= width {
        return text.to_owned();
    }
    text.chars().take(width.saturating_sub(1)).chain(['…']).collect()
}

/// Explains why the rows of a node are missing.
pub(super) fn missing(missing: &Value) -> String {
    let node = printable(missing["node"].as_str().unwrap_or_default());
    match missing["reason"].as_str() {
        Some("not_understood") => format!("{node} is missing: its version is too old"),
        Some("no_such_node") => format!("the cluster has no node {node}"),
        Some("unreachable") => format!("{node} is missing: there is no link to it"),
        Some("timeout") | None => format!("{node} is missing: it does not answer"),
        Some(reason) => format!("{node} is missing: {}", printable(reason)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn narrow_summary_keeps_the_lag_and_cuts_no_number() {
        let node = json!({
            "sockets": 40_000, "quotes_per_second": 30_000, "messages_per_second": 900_000, "memory_bytes": 9e8, "lag_p99_ms": 5_000,
        });
        let nodes = vec![node; 3];
        assert_eq!(summary(&nodes, 80), "3 nodes · 120,000 sockets · lag p99 5000.0 ms · 90,000 quotes/s");
        assert!(summary(&nodes, 120).ends_with(" · 2,700,000 sent/s · 2.5 GiB"));
        assert_eq!(summary(&nodes, 3), "");
    }

    #[test]
    fn failed_nodes_are_counted_apart_and_stopped_ones_not_at_all() {
        let nodes = ["ready", "stopped", "lost", "unreachable"].map(|state| json!({"state": state}));
        assert_eq!(node_count(&nodes), "1 of 3 nodes");
        assert_eq!(node_count(&nodes[..2]), "1 node");
    }
}
