//! Judges the sinks and message broker feeds of a node for `tickwire check`, from the report of its admin port.

use serde_json::Value;

/// Whether a sink still waits for the first response of its receiver.
pub fn has_connecting_sink(report: &Value) -> bool {
    sinks(report).any(|sink| sink["state"] == "connecting")
}

/// A line for each sink, which is an error unless the sink reaches its receiver.
pub fn sink_results(report: &Value) -> impl Iterator<Item = Result<String, String>> {
    sinks(report).map(sink_result)
}

fn sinks(report: &Value) -> impl Iterator<Item = &Value> {
    report["sinks"].as_array().into_iter().flatten()
}

fn sink_result(sink: &Value) -> Result<String, String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let name = text(&sink["name"]);
    let error = &sink["last_error"];
    match sink["state"].as_str() {
        Some("ok") => {
            let lag = sink["lag_seconds"].as_f64().unwrap_or_default();
            Ok(format!("{name} reaches its receiver ({}), and is {lag:.1} s behind", text(&sink["kind"])))
        }
        Some("connecting") => Err(format!("the receiver of the sink {name} has not answered yet")),
        _ => Err(format!("the sink {name} does not work: {} ({})", text(&error["message"]), text(&error["code"]))),
    }
}

/// A line for a feed, which is an error unless the feed reaches its message broker. `None` for other kinds of feeds.
pub fn feed_result(feed: &Value) -> Option<Result<String, String>> {
    let partitions = feed["partitions"].as_array()?.len();
    let [name, kind, state] = ["name", "kind", "state"].map(|key| feed[key].as_str().unwrap_or_default());
    if !matches!(state, "reading" | "standby") {
        let error = feed["last_error"].as_str().unwrap_or("the message broker has not answered yet");
        return Some(Err(format!("the feed {name} does not work ({state}): {error}")));
    }

    let lag = feed["lag_seconds"].as_f64().unwrap_or_default();
    let bad = match feed["bad_records"].as_u64().unwrap_or_default() {
        0 => String::new(),
        count => format!("; bad records: {count}, last error: {}", feed["last_error"].as_str().unwrap_or_default()),
    };
    Some(Ok(format!(
        "{name} reaches its broker ({kind}); this node reads {partitions} of the partitions, {lag:.1} s behind{bad}"
    )))
}
