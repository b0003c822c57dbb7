//! `/v1/devices`: the connected devices, and commands to them.

use std::sync::Arc;

use axum::{
    Extension, Router,
    body::Body,
    extract::{Path, Query, State},
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse as _, Response},
    routing::{get, post},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Value, json, value::RawValue};
use tickwire_broker::{CommandOutcome, is_device_name};
use tickwire_config::{parse_duration, show_duration};
use tickwire_node::{
    Node,
    protocols::{
        http::{
            Client, Writer, body,
            once::{Once, once, replayed},
        },
        problem::HttpProblem,
    },
};
use tickwire_runtime::idempotency::{UNFINISHED_MAX, fingerprint};

use super::messages::{COMMAND_DEADLINE, COMMAND_DEADLINE_MAX, Devices};

/// How a command is sent.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct CommandParams {
    /// Whether to wait for the reply of the device.
    #[serde(default)]
    reply: bool,
    deadline: Option<String>,
}

pub(super) fn routes(devices: Arc<Devices>) -> Router<Arc<Node>> {
    Router::new()
        .route("/v1/devices", get(list))
        .route("/v1/devices/{device}/commands", post(command))
        .route_layer(Extension(devices))
}

/// `GET /v1/devices`: the devices that are connected to any node.
async fn list(Extension(devices): Extension<Arc<Devices>>, client: Client) -> Result<Response, HttpProblem> {
    client.principal.may_use_devices()?;
    let devices = devices.broker.all_devices().await;
    Ok(([(header::CACHE_CONTROL, "no-store")], axum::Json(json!({"devices": devices}))).into_response())
}

/// `POST /v1/devices/{device}/commands`: sends the body to a device, and answers with the result.
async fn command(
    State(state): State<Arc<Node>>,
    Extension(devices): Extension<Arc<Devices>>,
    writer: Writer,
    Path(device): Path<String>,
    params: Result<Query<CommandParams>, axum::extract::rejection::QueryRejection>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpProblem> {
    writer.principal.may_use_devices()?;
    let invalid = |detail: String| HttpProblem::bad_request("invalid_params", detail);
    if !is_device_name(&device) {
        return Err(invalid(format!("{device:?} is not the name of a device: it has a /, + or #.")));
    }
    let Query(CommandParams { reply, deadline }) =
        params.map_err(|error| invalid(format!("{}.", error.body_text())))?;
    let deadline = deadline.map_or(Some(COMMAND_DEADLINE), |text| parse_duration(&text));
    let deadline = deadline.filter(|time| *time <= COMMAND_DEADLINE_MAX);
    let deadline = deadline.ok_or_else(|| {
        invalid(format!(
            "deadline is not a duration up to {}, for example \"10s\".",
            show_duration(COMMAND_DEADLINE_MAX)
        ))
    })?;
    let max = devices.command_bytes();
    let payload = body::read(&headers, body, max).await.map_err(|problem| match problem.code() {
        "body_too_large" => {
            let detail = format!("The command has more than {max} bytes, half of mqtt.packet_bytes.");
            HttpProblem::new(StatusCode::PAYLOAD_TOO_LARGE, "body_too_large", "The command is too long", detail)
        }
        _ => problem,
    })?;
    let fingerprint = fingerprint(&format!("command:{}:{device}", device.len()), &payload);
    let send = async || {
        let outcome = devices.broker.send_command(&device, payload, reply, deadline).await;
        answer(&device, outcome)
    };
    let lasts = deadline + UNFINISHED_MAX;
    match once(&state, &headers, &writer.principal, fingerprint, lasts, send).await? {
        Once::First(answer) => Ok(answer),
        Once::Repeated => Ok(replayed(axum::Json(json!({"status": "sent_before"})).into_response())),
    }
}

fn answer(device: &str, outcome: CommandOutcome) -> Result<Response, HttpProblem> {
    let temporary = |code, title, detail: String| {
        let problem = HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, code, title, detail);
        Err(problem.header(header::RETRY_AFTER, HeaderValue::from_static("1")))
    };
    let done = |body: Value| Ok(([(header::CACHE_CONTROL, "no-store")], axum::Json(body)).into_response());
    match outcome {
        CommandOutcome::Sent => done(json!({"status": "sent"})),
        CommandOutcome::Delivered => done(json!({"status": "delivered"})),
        CommandOutcome::Replied(reply) => done(replied(&reply)),
        // The device may have run the command. This counts as a result, so that a retry does not send it again.
        CommandOutcome::Timeout => Ok(HttpProblem::new(
            StatusCode::GATEWAY_TIMEOUT,
            "timeout",
            "The device has not answered in time",
            format!(
                "The device {device:?} may have run the command. You can safely retry with the same Idempotency-Key."
            ),
        )
        .into_response()),
        CommandOutcome::Offline => Err(HttpProblem::not_found(
            "device_offline",
            format!("No device {device:?} is connected that has subscribed to its commands."),
        )),
        CommandOutcome::QueueFull => temporary(
            "queue_full",
            "Too many messages wait for the device",
            format!("The device {device:?} is too slow."),
        ),
        CommandOutcome::Unreachable => temporary(
            "device_unreachable",
            "A node of the cluster is missing",
            format!("The device {device:?} may be connected to a node that cannot be reached now."),
        ),
    }
}

/// A reply that is JSON stays JSON. Any other text is a string, and other bytes are base64.
fn replied(reply: &Bytes) -> Value {
    if let Ok(json) = serde_json::from_slice::<Box<RawValue>>(reply) {
        return json!({"status": "replied", "reply": json});
    }
    match std::str::from_utf8(reply) {
        Ok(text) => json!({"status": "replied", "reply": text}),
        Err(_) => json!({"status": "replied", "reply_base64": STANDARD.encode(reply)}),
    }
}
