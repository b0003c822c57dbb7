//! `ChangeState`: changes the records of a state.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use axum::Router;
use futures_util::stream;
use serde::Serialize;
use serde_json::value::RawValue;
use tickwire_access::{
    admission::Connection,
    permissions::{Action, Actor},
};
use tickwire_channels::json::canonical;
use tickwire_node::{
    Node,
    protocols::grpc::{Answers, Incoming, Plain, call::Call, error::GrpcError, method, read::only},
};
use tickwire_proto::v1 as pb;
use tickwire_pubsub::Topic;
use tonic::{Code, Request};

use super::{ChangeProblem, States, read_change};
use crate::settings::StateConfig;

pub(crate) const SERVICE: &str = pb::STATE_SERVICE_NAME;

pub(crate) fn routes(node: &Arc<Node>, states: Arc<States>) -> Router {
    let answer = move |node, request, call| change(node, Arc::clone(&states), request, call);
    method(Router::new(), node, (SERVICE, "ChangeState"), 0, answer)
}

/// `ChangeState`
async fn change(
    state: Arc<Node>,
    states: Arc<States>,
    request: Request<Incoming<Plain<pb::ChangeStateRequest>>>,
    call: Call,
) -> Result<Answers<pb::ChangeStateResponse>, GrpcError> {
    if state.settings.load().is_edge() {
        return Err(GrpcError::not_at_edge("an edge node can only read states; send the change to the core cluster"));
    }
    let address = Connection::address_in(request.extensions());
    let principal = state.settings.load().identify_request(request.metadata().as_ref(), address).await?;
    principal.may_publish()?;
    let Plain(request) = call.with_deadline(only(request.into_inner())).await?;
    let settings = state.settings.load();
    let Some(rule) = StateConfig::of(&settings, &request.topic) else {
        let message = format!("{:?} matches no [[channel]] of the kind \"state\"", request.topic);
        return Err(GrpcError::new(Code::NotFound, "unmatched_topic", message));
    };
    settings.authorize(Actor::Client(&principal), Action::Publish, &request.topic)?;
    let invalid = |message: String| GrpcError::field("topic", "invalid_topic", message);
    let topic = Topic::new(&request.topic).map_err(|error| invalid(error.to_string()))?;
    let json = canonical(&to_json(&request)?.into())
        .map_err(|error| GrpcError::field("put", "invalid_change", error.to_string()))?;
    let (change, id) = read_change(&json, rule, None).map_err(not_changed)?;
    let changed = async {
        let full = || GrpcError::new(Code::ResourceExhausted, "too_many_states", "the node has too many states");
        let guard = states.enter(&topic).ok_or_else(full)?;
        let changed = guard.topics().submit(guard.topic(), change, id).wait().await;
        changed.map_err(|error| not_changed(ChangeProblem::from(error)))
    };
    let position = call.with_deadline(changed).await?;
    let response = pb::ChangeStateResponse { epoch: position.epoch.tag().to_string(), seq: position.seq };
    Ok(Box::pin(stream::iter([Ok(response)])))
}

/// A change as Phoenix clients write it. A repeated change has the same text, so its members need an order.
#[derive(Serialize)]
struct ChangeJson<'a> {
    put: BTreeMap<String, Box<RawValue>>,
    patch: BTreeMap<String, BTreeMap<String, Box<RawValue>>>,
    drop: &'a [String],
    #[serde(rename = "if")]
    conditions: BTreeMap<&'a String, u64>,
    epoch: Option<&'a String>,
    id: Option<&'a String>,
}

/// The same change as clients write it.
fn to_json(request: &pb::ChangeStateRequest) -> Result<String, GrpcError> {
    let values = |field: &'static str, values: &HashMap<String, String>| {
        let value = |(name, json): (&String, &String)| match RawValue::from_string(json.clone()) {
            Ok(value) => Ok((name.clone(), value)),
            Err(error) => {
                let message = format!("{name:?} is not a JSON text: {error}");
                Err(GrpcError::field(field, "invalid_change", message))
            }
        };
        values.iter().map(value).collect::<Result<BTreeMap<_, _>, _>>()
    };
    let patch = |(key, patch): (&String, &pb::StatePatch)| Ok((key.clone(), values("patch", &patch.fields)?));
    let patches = request.patch.iter().map(patch).collect::<Result<BTreeMap<_, _>, GrpcError>>()?;
    let id = Some(&request.id).filter(|id| !id.is_empty());
    let epoch = Some(&request.epoch).filter(|epoch| !epoch.is_empty());
    let put = values("put", &request.put)?;
    let conditions = request.if_seq.iter().map(|(key, seq)| (key, *seq)).collect();
    let change = ChangeJson { put, patch: patches, drop: &request.drop, conditions, epoch, id };
    serde_json::to_string(&change).map_err(|_| GrpcError::internal())
}

fn not_changed(problem: ChangeProblem) -> GrpcError {
    let ChangeProblem { code, message, current } = problem;
    let error = match code {
        "busy" | "home_timeout" => GrpcError::new(Code::Unavailable, code, message).retryable(),
        "conflict" | "outcome_unknown" => GrpcError::new(Code::Aborted, code, message),
        "state_full" => GrpcError::new(Code::ResourceExhausted, code, message),
        _ => GrpcError::new(Code::InvalidArgument, code, message),
    };
    match current {
        Some(current) => error.with_fact("see the metadata for the record", "current", current.to_string()),
        None => error,
    }
}
