//! Calls of custom functions on one node or on all.

use std::{fmt, future::ready, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, join_all},
};
use serde::{Serialize, de::DeserializeOwned};
use tickwire_pubsub::{
    NodeId, RequestError, TraceContext,
    requests::{CallError, Handlers, PeerClient},
};
use tickwire_runtime::{cluster::find_node, telemetry, telemetry::truncated};
use tokio_util::task::AbortOnDropHandle;

use super::{
    AppValue, CustomCode, CustomFuture, Error, Node,
    error::{CRASHED, FAILED, REFUSED},
    lifecycle, metrics, spans,
};

/// The most calls that run on a node at the same time. It is far below the number of requests that a link serves, so
/// others always have room.
pub(super) const RUNNING_MAX: usize = 1_024;

/// The maximum size of the arguments, and of a response. A far larger message would break the link between two nodes.
pub(crate) const BYTES_MAX: usize = 1 << 20;

const MESSAGE_BYTES_MAX: usize = 4 << 10;
const DEADLINE_MAX: Duration = Duration::from_hours(1);

const UNKNOWN_CALL: &str = "unknown_call";
const INVALID_ARGUMENTS: &str = "invalid_arguments";
const TOO_LARGE: &str = "call_too_large";
const TIMEOUT: &str = "timeout";
const UNREACHABLE: &str = "unreachable";

/// The error codes that a node can send in response to a call.
pub(super) const CODES: [&str; 9] =
    [UNKNOWN_CALL, INVALID_ARGUMENTS, TOO_LARGE, TIMEOUT, UNREACHABLE, "busy", CRASHED, REFUSED, FAILED];

/// The arguments of a function that nodes call on each other. They travel as JSON, and so does the answer.
///
/// During a rolling restart, old and new programs call each other. So give new fields `#[serde(default)]`, and a call
/// with a new meaning a new name.
pub trait Call: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The name, which is unique in the program.
    const NAME: &'static str;

    /// Whether operators may run it with `tickwire call`.
    const OPERATORS: bool = false;

    /// The result of the function.
    type Answer: Serialize + DeserializeOwned + Send + 'static;
}

/// The result of a call on one of several nodes.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Answer<T> {
    /// The name of the node.
    pub node: String,
    /// The result of the function there, or one of the errors of [`Node::call`].
    pub result: Result<T, Error>,
}

/// A function that can be called.
#[derive(Clone)]
pub struct CallEntry {
    pub(super) name: &'static str,
    is_for_operators: bool,
    run: Arc<dyn Fn(AppValue, Bytes) -> CustomFuture<Bytes> + Send + Sync>,
}

/// A call on its way to a node.
#[derive(Debug, Clone)]
pub struct CallRequest {
    /// The [name](Call::NAME) of the function.
    pub name: String,
    /// The arguments as JSON.
    pub arguments: Bytes,
    /// How long the function may run.
    pub deadline: Duration,
    /// Whether it comes from `tickwire call`.
    pub by_operator: bool,
    /// The caller's span, if it is traced.
    pub trace: Option<TraceContext>,
}

impl CallEntry {
    /// Wraps a function, so that its arguments and its result are JSON.
    pub fn new<C: Call>(answer: impl Fn(AppValue, C) -> CustomFuture<C::Answer> + Send + Sync + 'static) -> Self {
        let run = move |value, arguments: Bytes| -> CustomFuture<Bytes> {
            let call = serde_json::from_slice(&arguments);
            let answer = call.map(|call| answer(value, call));
            Box::pin(async move {
                let answer = answer.map_err(|error| invalid_arguments(C::NAME, &error))?;
                to_json(&answer.await.map_err(of_function)?)
            })
        };
        Self { name: C::NAME, is_for_operators: C::OPERATORS, run: Arc::new(run) }
    }
}

impl fmt::Debug for CallEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// Reports invalid arguments. The parser's message quotes values, which can be secret. So the log gets only the
/// position of the error, and the caller gets the message without quoted strings.
fn invalid_arguments(name: &str, error: &serde_json::Error) -> Error {
    let position = format_args!("{name}: line {}, column {} of the arguments", error.line(), error.column());
    telemetry::refused(INVALID_ARGUMENTS, "work of custom code refused", &position);
    let text = error.to_string();
    let text = match (text.split_once('"'), text.rsplit_once('"')) {
        (Some((before, _)), Some((_, after))) => format!("{}{after}", before.trim_end()),
        _ => text,
    };
    Error::new(INVALID_ARGUMENTS, format!("the arguments have another form: {text}"))
}

/// Maps the error of a function to `refused` or `failed`. Codes such as `busy` would wrongly tell the caller that the
/// function has not run.
fn of_function(error: Error) -> Error {
    if error.code() == REFUSED { error } else { Error::new(FAILED, error.to_string()) }
}

/// Shortens the message of an error, because it is sent to other nodes.
fn shortened(error: &Error) -> Error {
    let code = CODES.into_iter().find(|code| *code == error.code()).unwrap_or(FAILED);
    let message = error.to_string();
    Error::new(code, &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)])
}

fn to_json(value: &impl Serialize) -> Result<Bytes, Error> {
    let json = serde_json::to_vec(value)?;
    if json.len() > BYTES_MAX {
        return Err(Error::reported(TOO_LARGE, format!("the JSON has {} bytes; the limit is {BYTES_MAX}", json.len())));
    }
    Ok(json.into())
}

pub(super) fn register(code: Option<Arc<CustomCode>>, handlers: &mut Handlers) {
    handlers.serve(move |_, request: CallRequest| serve(code.as_ref(), request));
}

/// Runs a call on this node. The function is dropped when the deadline passes.
fn serve(code: Option<&Arc<CustomCode>>, request: CallRequest) -> BoxFuture<'static, Result<Bytes, Error>> {
    let is_meant = |entry: &&CallEntry| entry.name == request.name && (entry.is_for_operators || !request.by_operator);
    let Some((code, entry)) = code.and_then(|code| Some((code, code.program.calls.iter().find(is_meant)?))) else {
        let whom = if request.by_operator { " for operators" } else { "" };
        let message = format!("the program of the node has no call {:?}{whom}", truncated(&request.name));
        return ready(Err(Error::reported(UNKNOWN_CALL, message))).boxed();
    };

    let deadline = request.deadline.min(DEADLINE_MAX);
    let started = code.start_call(entry, request);
    let metrics = Arc::clone(&code.metrics);
    let name = entry.name;
    async move {
        let answered = async { started?.await.unwrap_or_else(|_| Err(Error::new(UNREACHABLE, "the node stops"))) };
        let answer = tokio::time::timeout(deadline, answered).await;
        let answer = answer.unwrap_or_else(|_| Err(not_answered(RequestError::Timeout.into())));
        let result = answer.as_ref().map_or_else(Error::code, |_| "ok");
        metrics.count(metrics::CALLS, &[("name", name), ("result", result)], 1);
        answer.map_err(|error| shortened(&error))
    }
    .boxed()
}

impl CustomCode {
    fn start_call(
        &self,
        entry: &CallEntry,
        request: CallRequest,
    ) -> Result<AbortOnDropHandle<Result<Bytes, Error>>, Error> {
        if self.stopping.is_cancelled() {
            return Err(Error::busy("the node stops"));
        }

        let permit = Arc::clone(&self.call_permits).try_acquire_owned();
        let permit = permit.map_err(|_| Error::busy(format!("{RUNNING_MAX} calls are running on the node")))?;
        let value = self.value()?;

        let running = self.functions.get("call", entry.name).begin();
        let run = Arc::clone(&entry.run);
        let span = request.trace.and_then(|cause| self.begin_span(entry.name, Some(cause)));
        Ok(AbortOnDropHandle::new(self.spawn(async move {
            let _permit = permit;
            let call = spans::traced(span, async move { run(value, request.arguments).await });
            running.run(call).await.inspect_err(|error| running.answered_with(error))
        })))
    }
}

fn not_answered(error: CallError) -> Error {
    let code = if error == CallError::NotUnderstood { UNKNOWN_CALL } else { error.code() };
    Error::new(code, error.to_string())
}

/// Sends a call to a node, which may be this one.
fn ask(
    peers: &PeerClient,
    code: Option<&Arc<CustomCode>>,
    node: &NodeId,
    request: &CallRequest,
) -> BoxFuture<'static, Result<Bytes, Error>> {
    if node == peers.local() {
        return serve(code, request.clone());
    }
    let answer = peers.ask(node, request, request.deadline.min(DEADLINE_MAX));
    async move { answer.await.map_err(not_answered)? }.boxed()
}

/// Sends a call to the nodes with these names at once.
pub(crate) async fn ask_nodes(
    peers: &PeerClient,
    code: Option<&Arc<CustomCode>>,
    nodes: Vec<String>,
    request: Result<CallRequest, Error>,
) -> Vec<Answer<Bytes>> {
    let answer = |node: String| {
        let id = find_node(peers, &node);
        let id = id.ok_or_else(|| Error::new(UNREACHABLE, format!("there is no node {:?}", truncated(&node))));
        let asked = request.as_ref().map_err(Error::clone).and_then(|request| Ok(ask(peers, code, &id?, request)));
        async move { Answer { node, result: async { asked?.await }.await } }
    };
    join_all(nodes.into_iter().map(answer).collect::<Vec<_>>()).await
}

/// The names of all live nodes, in alphabetical order.
pub(crate) fn node_names(peers: &PeerClient) -> Vec<String> {
    peers.view().members().iter().map(|member| member.node.name.to_string()).collect()
}

impl Node {
    /// Runs a call on the node with this name, which may be this one. When the deadline passes, the function is dropped
    /// at its next `.await`.
    ///
    /// # Errors
    /// | code | meaning | has the function run? |
    /// | --- | --- | --- |
    /// | `refused` | it has returned [`Error::refused`] | yes |
    /// | `failed`, `crashed` | it has returned another error, or has panicked | yes |
    /// | `timeout`, `unreachable` | no answer has arrived | perhaps |
    /// | `call_too_large` | the arguments or the answer exceed 1 MiB | only in the second case |
    /// | `busy` | the node runs 1,024 calls, or it starts or stops | no |
    /// | `unknown_call`, `invalid_arguments` | the node runs another program | no |
    pub async fn call<C: Call>(&self, node: &str, call: &C, deadline: Duration) -> Result<C::Answer, Error> {
        let mut answers = self.call_nodes(vec![node.to_owned()], call, deadline).await;
        answers.pop().expect("each node has an answer").result
    }

    /// Runs a call on all nodes at once, this one included. The answers are sorted by the names of the nodes.
    pub async fn call_all<C: Call>(&self, call: &C, deadline: Duration) -> Vec<Answer<C::Answer>> {
        self.call_nodes(self.nodes(), call, deadline).await
    }

    /// The same without this node.
    pub async fn call_others<C: Call>(&self, call: &C, deadline: Duration) -> Vec<Answer<C::Answer>> {
        let others = self.nodes().into_iter().filter(|node| node != self.name()).collect();
        self.call_nodes(others, call, deadline).await
    }

    async fn call_nodes<C: Call>(&self, nodes: Vec<String>, call: &C, deadline: Duration) -> Vec<Answer<C::Answer>> {
        let trace = spans::current();
        let request =
            |arguments| CallRequest { name: C::NAME.to_owned(), arguments, deadline, by_operator: false, trace };
        let request = lifecycle::needs_cluster("a call").and_then(|()| to_json(call)).map(request);

        let answers = ask_nodes(&self.0.core.peers, Some(&self.0), nodes, request).await;
        let read = |json: Bytes| {
            serde_json::from_slice(&json).map_err(|error| Error::from(format!("the answer has another form: {error}")))
        };
        answers.into_iter().map(|Answer { node, result }| Answer { node, result: result.and_then(read) }).collect()
    }
}
