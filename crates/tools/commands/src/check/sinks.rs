//! The step of `tickwire check` that asks a node whether its sinks reach their receivers.

use std::time::Instant;

use serde_json::Value;

use super::{AdminPort, RETRY_PAUSE, all_passed};
use crate::failure::Failure;

/// Returns a line for each sink. There are none if the admin port does not answer, which the step of the store has reported.
pub(super) async fn probe(admin: &AdminPort, deadline: Instant) -> Result<Vec<String>, Failure> {
    let mut sinks = Vec::new();
    loop {
        let Ok(Ok(node)) = tokio::time::timeout_at(deadline.into(), admin.report()).await else { break };
        sinks = node["sinks"].as_array().cloned().unwrap_or_default();
        if sinks.iter().all(|sink| sink["state"] != "connecting") {
            break;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    all_passed(sinks.iter().map(describe))
}

fn describe(sink: &Value) -> Result<String, String> {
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
