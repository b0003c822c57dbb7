//! `GET /observe/messages`: the messages of topics as they pass.

use std::{convert::Infallible, future::poll_fn, sync::Arc, time::Duration};

use axum::{
    Extension,
    body::Body,
    extract::{Query, State, rejection::QueryRejection},
    http::header,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures_util::stream;
use serde_json::json;
use tickwire_access::permissions::Actor;
use tickwire_auth::Principal;
use tickwire_market::Moment;
use tickwire_pubsub::{Broadcast, Delivery, Payload};
use tickwire_topics::reading::{Form, ReadError, streams::StreamSubscription};
use tokio::time::{Instant, timeout_at};

use crate::{
    operate::observe::AdminState,
    protocols::{http::compression, problem::HttpProblem},
};

/// How long the messages are shown, and how many of them in a second.
const DURATION: Duration = Duration::from_mins(1);
const PER_SECOND: usize = 100;

/// Longer messages are cut to this many characters.
const TEXT_MAX: usize = 2_000;

/// The most topics in one request. `/observe/sockets` lists as many for each socket.
const TOPICS_MAX: usize = 5;

/// Sends a JSON object for each message, one on each line.
pub(super) async fn follow(
    State(state): State<Arc<AdminState>>,
    Extension(operator): Extension<Principal>,
    params: Result<Query<Vec<(String, String)>>, QueryRejection>,
) -> Result<Response, HttpProblem> {
    let invalid = |detail: String| HttpProblem::bad_request("invalid_params", detail);
    let Query(params) = params.map_err(|error| invalid(error.body_text()))?;
    let names: Vec<_> = params.into_iter().filter(|(name, _)| name == "topic").map(|(_, topic)| topic).collect();
    if names.is_empty() || names.len() > TOPICS_MAX {
        return Err(invalid(format!("The parameter topic is needed 1 to {TOPICS_MAX} times.")));
    }
    let refused = |error: ReadError| HttpProblem::not_found(error.code(), error.to_string());
    let settings = state.settings.load();
    let subscription = StreamSubscription::new(&state.streams, Some(&operator), "observe", None);
    let mut subscription = subscription.map_err(refused)?.for_operator();
    let (mut read, mut problem) = (Vec::new(), None);
    for name in names {
        // A socket can have topics without messages of their own, such as those of the demo.
        let added = match state.streams.catalog.permit(&settings, Actor::Server, &name) {
            Ok(permit) => subscription.add(&permit, Form::Stream, None).await.map(drop),
            Err(error) => Err(error),
        };
        match added {
            Ok(()) => read.push(name),
            Err(error) => problem = Some(error),
        }
    }
    if let Some(error) = problem.filter(|_| read.is_empty()) {
        return Err(refused(error));
    }
    let topics = read.join(" ");
    let key = operator.name().map(|name| &**name);
    tracing::info!(topics, key, "an operator reads the messages of clients");
    let now = Instant::now();
    let watching = Watching { subscription, ends_at: now + DURATION, second: now, shown: 0, left_out: 0 };
    let lines = stream::unfold(watching, async |mut watching| {
        let lines = watching.next().await?;
        Some((Ok::<_, Infallible>(lines), watching))
    });
    let headers = [(header::CONTENT_TYPE, "application/x-ndjson"), (header::CACHE_CONTROL, "no-store")];
    // The stream mixes the private messages of different clients, which its compressed size could reveal.
    Ok(compression::exempt((headers, Body::from_stream(lines)).into_response()))
}

struct Watching {
    subscription: StreamSubscription,
    ends_at: Instant,
    /// When the current second began, and how many messages were shown in it.
    second: Instant,
    shown: usize,
    /// How many messages were not shown since the last one.
    left_out: u64,
}

impl Watching {
    /// The next lines. `None` at the end.
    async fn next(&mut self) -> Option<Bytes> {
        let mut lines = Vec::new();
        while lines.is_empty() {
            let mut taken = Vec::new();
            let polled = poll_fn(|context| self.subscription.poll_next(context, &mut taken));
            // The stream also ends with the node.
            timeout_at(self.ends_at, polled).await.ok()?.ok()?;
            for Delivery { message, n } in taken {
                self.show(&message, n, &mut lines);
            }
        }
        Some(lines.into())
    }

    fn show(&mut self, message: &Broadcast, n: u64, lines: &mut Vec<u8>) {
        let now = Instant::now();
        if now.duration_since(self.second) >= Duration::from_secs(1) {
            (self.second, self.shown) = (now, 0);
        }
        if self.shown >= PER_SECOND {
            self.left_out += n;
            return;
        }
        self.shown += 1;
        let line = json!({
            "at": Moment::now().unix_us,
            "topic": &*message.topic,
            "event": &*message.event,
            "text": text(&message.payload),
            "bytes": message.payload.bytes().len(),
            "left_out": std::mem::take(&mut self.left_out) + n - 1,
        });
        lines.extend_from_slice(line.to_string().as_bytes());
        lines.push(b'\n');
    }
}

/// The beginning of a message.
fn text(payload: &Payload) -> String {
    match payload {
        Payload::Json(json) => {
            let json = String::from_utf8_lossy(&json[..json.len().min(4 * TEXT_MAX)]);
            let mut text: String = json.chars().take(TEXT_MAX).collect();
            if text.len() < json.len() {
                text.push('…');
            }
            text
        }
        Payload::Binary(_) => "binary".to_owned(),
    }
}
