//! `SendCommand` and `ListDevices`: commands to devices.

use std::{sync::Arc, time::Duration};

use axum::Router;
use futures_util::stream;
use tickwire_auth::Principal;
use tickwire_broker::{CommandOutcome, is_device_name};
use tickwire_node::protocols::grpc::{Answers, Incoming, Plain, call::Call, error::GrpcError, method, read::only};
use tickwire_proto::{v1 as pb, v1::send_command_response::Status};
use tickwire_runtime::idempotency::{Claim, KEY_BYTES_MAX, Key, UNFINISHED_MAX, fingerprint};
use tonic::{Code, Request};

use super::messages::{COMMAND_DEADLINE, COMMAND_DEADLINE_MAX, Devices};

pub(super) const SERVICE: &str = pb::DEVICE_SERVICE_NAME;

pub(super) fn routes(devices: &Arc<Devices>) -> Router {
    let router = method(Router::new(), devices, (SERVICE, "SendCommand"), 0, command);
    method(router, devices, (SERVICE, "ListDevices"), 0, list)
}

/// `ListDevices`
async fn list(
    devices: Arc<Devices>,
    request: Request<Incoming<Plain<pb::ListDevicesRequest>>>,
    call: Call,
) -> Result<Answers<pb::ListDevicesResponse>, GrpcError> {
    let principal = devices.settings().auth.identify_request(request.metadata().as_ref()).await?;
    principal.may_use_devices()?;
    call.with_deadline(only(request.into_inner())).await?;
    let devices = call.with_deadline(async { Ok(devices.broker.all_devices().await) }).await?;
    Ok(Box::pin(stream::iter([Ok(pb::ListDevicesResponse { devices })])))
}

/// `SendCommand`
async fn command(
    devices: Arc<Devices>,
    request: Request<Incoming<Plain<pb::SendCommandRequest>>>,
    call: Call,
) -> Result<Answers<pb::SendCommandResponse>, GrpcError> {
    let principal = devices.settings().auth.identify_request(request.metadata().as_ref()).await?;
    principal.may_use_devices()?;
    let Plain(request) = call.with_deadline(only(request.into_inner())).await?;
    check(&devices, &request)?;
    let response = if request.idempotency_key.is_empty() {
        send(&devices, request).await?
    } else {
        send_once(&devices, &principal, request).await?
    };
    Ok(Box::pin(stream::iter([Ok(response)])))
}

fn check(devices: &Devices, request: &pb::SendCommandRequest) -> Result<(), GrpcError> {
    let device = &request.device;
    if !is_device_name(device) {
        let message = format!("{device:?} is not the name of a device: it is empty, or has a /, + or #");
        return Err(GrpcError::field("device", "invalid_params", message));
    }
    let max = devices.command_bytes();
    if request.payload.len() > max {
        let message = format!("the command has more than {max} bytes, half of mqtt.packet_bytes");
        return Err(GrpcError::field("payload", "body_too_large", message));
    }
    if deadline(request) > COMMAND_DEADLINE_MAX {
        let message = format!("deadline_ms is more than {}", COMMAND_DEADLINE_MAX.as_millis());
        return Err(GrpcError::field("deadline_ms", "invalid_params", message));
    }
    let key = &request.idempotency_key;
    if key.len() > KEY_BYTES_MAX || !key.bytes().all(|byte| byte.is_ascii_graphic()) {
        let message = format!("expected up to {KEY_BYTES_MAX} visible ASCII characters and no space, such as a UUID");
        return Err(GrpcError::field("idempotency_key", "invalid_idempotency_key", message));
    }
    Ok(())
}

fn deadline(request: &pb::SendCommandRequest) -> Duration {
    match request.deadline_ms {
        0 => COMMAND_DEADLINE,
        ms => Duration::from_millis(ms.into()),
    }
}

/// Sends a command, once for each key.
async fn send_once(
    devices: &Arc<Devices>,
    principal: &Principal,
    mut request: pb::SendCommandRequest,
) -> Result<pb::SendCommandResponse, GrpcError> {
    let device = &request.device;
    let fingerprint = fingerprint(&format!("command:{}:{device}", device.len()), &request.payload);
    let key = Key { owner: principal.identity().credential(), key: std::mem::take(&mut request.idempotency_key) };
    let claimed = devices.core.idempotency.claim(key, fingerprint, deadline(&request) + UNFINISHED_MAX).await;
    match claimed.claim {
        Claim::First => {
            let sent = send(devices, request).await;
            // After a timeout the device may have run the command, so a retry must not send it again.
            let is_done = sent.as_ref().map_or_else(|error| error.code() == Code::DeadlineExceeded, |_| true);
            devices.core.idempotency.finish(claimed, is_done);
            sent
        }
        Claim::Done => Ok(answer(Status::SentBefore, Vec::new())),
        Claim::UnderWay => {
            let message = "a call with this key has not been answered yet; try again in a moment";
            Err(GrpcError::new(Code::Aborted, "idempotency_under_way", message).retryable())
        }
        Claim::Different => {
            let message = "the key was used for another device or payload; use a new key for each new command";
            Err(GrpcError::field("idempotency_key", "idempotency_key_reused", message))
        }
    }
}

async fn send(devices: &Arc<Devices>, request: pb::SendCommandRequest) -> Result<pb::SendCommandResponse, GrpcError> {
    let deadline = deadline(&request);
    let pb::SendCommandRequest { device, payload, reply, .. } = request;
    let failed = |code, reason, message: String| Err(GrpcError::new(code, reason, message));
    match devices.broker.send_command(&device, payload, reply, deadline).await {
        CommandOutcome::Sent => Ok(answer(Status::Sent, Vec::new())),
        CommandOutcome::Delivered => Ok(answer(Status::Delivered, Vec::new())),
        CommandOutcome::Replied(reply) => Ok(answer(Status::Replied, reply.to_vec())),
        CommandOutcome::Timeout => {
            let message = format!("the device {device:?} has not answered in time; it may have done it");
            failed(Code::DeadlineExceeded, "timeout", message)
        }
        CommandOutcome::Offline => {
            let message = format!("no device {device:?} is connected that has subscribed to its commands");
            failed(Code::NotFound, "device_offline", message)
        }
        CommandOutcome::QueueFull => {
            let message = format!("too many messages wait for the device {device:?}");
            Err(GrpcError::quota("mqtt.session_messages", "queue_full", message).retryable())
        }
        CommandOutcome::Unreachable => {
            let message = format!("a node is missing, and the device {device:?} may be connected to it");
            Err(GrpcError::new(Code::Unavailable, "device_unreachable", message).retryable())
        }
    }
}

fn answer(status: Status, reply: Vec<u8>) -> pb::SendCommandResponse {
    pb::SendCommandResponse { status: status.into(), reply: reply.into() }
}
