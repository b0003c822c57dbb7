//! Checks the changes of clients and servers.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Value, json, value::RawValue};
use tickwire_pubsub::Payload;
use tickwire_runtime::{idempotency::fingerprint, telemetry};
use tickwire_state::{Change, ChangeId, ChangeRequest, KeyRule, Limits, Operation, Refusal, Writer};

use crate::{
    replication::SubmitError,
    settings::{KeyAccess, StateConfig},
};

/// Why a change was not confirmed: a stable code, a description, and the data for another attempt.
#[derive(Debug, Clone)]
pub struct ChangeProblem {
    pub code: &'static str,
    pub message: String,
    /// The current record and its position, after a conflict.
    pub current: Option<Value>,
}

impl ChangeProblem {
    fn new(code: &'static str, message: impl Into<String>) -> Self {
        let problem = Self { code, message: message.into(), current: None };
        telemetry::refused(code, "change of a state refused", &problem.message);
        problem
    }

    pub fn not_at_edge() -> Self {
        Self::new("not_at_edge", "an edge node can only read states; send the change to the core cluster")
    }

    /// The error reply to a client.
    pub(crate) fn to_payload(&self) -> Payload {
        let mut reply = json!({"reason": self.code, "message": self.message});
        if let (Some(reply), Some(Value::Object(current))) = (reply.as_object_mut(), &self.current) {
            reply.extend(current.clone());
        }
        Payload::Json(reply.to_string().into())
    }
}

impl From<SubmitError<Refusal>> for ChangeProblem {
    fn from(error: SubmitError<Refusal>) -> Self {
        let is_unknown = matches!(error, SubmitError::Unknown(..));
        let (refusal, position) = match error {
            SubmitError::Refused(refusal, position) | SubmitError::Unknown(refusal, position) => (refusal, position),
            SubmitError::Busy => return Self::new("busy", "too many changes are waiting; nothing was changed"),
            SubmitError::NotAtEdge => return Self::not_at_edge(),
            SubmitError::Timeout => {
                return Self::new(
                    "home_timeout",
                    "the state's leader did not respond in time; the change may have been applied",
                );
            }
        };
        let code = refusal.code();
        match refusal {
            Refusal::Conflict { key, record, seq } => {
                let record = record.and_then(|json| RawValue::from_string(json.to_string()).ok());
                let current = json!({"key": key, "record": record, "epoch": position.epoch.tag().as_str(), "seq": seq});
                let cause = format!("{key:?} has changed in the meantime, or the position in `if` is unknown");
                let problem = match is_unknown {
                    true => Self::new(
                        "outcome_unknown",
                        format!("{cause}; if the change was sent before, that attempt may have been applied"),
                    ),
                    false => Self::new(code, cause),
                };
                Self { current: Some(current), ..problem }
            }
            Refusal::NotOwner(key) => Self::new(code, format!("{key:?} belongs to another client")),
            Refusal::RecordTooLarge(key) => {
                Self::new(code, format!("{key:?} would exceed the setting record_bytes of the [[channel]]"))
            }
            Refusal::Full => Self::new(code, "the state would exceed the setting records or bytes of the [[channel]]"),
        }
    }
}

/// Reads a change and applies the rules for its keys. Without a writer, it is the change of a server.
pub fn read_change(
    json: &Bytes,
    rule: &StateConfig,
    writer: Option<&Arc<Writer>>,
) -> Result<(Change, Option<ChangeId>), ChangeProblem> {
    let request = ChangeRequest::read(json).map_err(|error| ChangeProblem::new("invalid_change", error.to_string()))?;
    let mut operations = Vec::with_capacity(request.operations.len());
    for (key, action) in request.operations {
        let setting = rule.keys.iter().find(|setting| setting.pattern.matches(&key));
        if writer.is_some() && setting.is_some_and(|setting| setting.write == KeyAccess::Nobody) {
            return Err(ChangeProblem::new("unauthorized", format!("only servers can change {key:?}")));
        }
        let rule = setting.map_or(KeyRule::default(), |setting| KeyRule {
            is_owned: setting.write == KeyAccess::Owner,
            ends_with_writer: setting.ends_with_client,
            ttl: setting.ttl,
        });
        operations.push(Operation { key, action, rule });
    }
    let user = writer.and_then(|writer| writer.user.as_deref()).unwrap_or_default();
    let id = request.id.map(|id| change_id(&format!("{user}/{id}"), json));
    let (conditions, epoch, writer) = (request.conditions, request.epoch, writer.map(Arc::clone));
    Ok((Change { operations, conditions, epoch, writer, limits: limits(rule) }, id))
}

/// The id of a change that its sender may retry. It covers the content, so a reused name does not hide a new change.
pub(crate) fn change_id(name: &str, json: &Bytes) -> ChangeId {
    let digest = fingerprint(name, json);
    let first = digest.first_chunk().expect("a digest has 32 bytes");
    ChangeId::of_client(u128::from_be_bytes(*first))
}

pub(super) fn limits(rule: &StateConfig) -> Limits {
    Limits { record_bytes: rule.record_bytes, records: rule.records, bytes: rule.bytes }
}
