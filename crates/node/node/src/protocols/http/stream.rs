//! `GET /v1/stream`: the updates of topics as server-sent events.

mod positions;

use std::{
    convert::Infallible,
    io::Write as _,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{
    body::{Body, HttpBody},
    extract::{Query, State, rejection::QueryRejection},
    http::{HeaderMap, Method},
    response::Response,
};
use bytes::Bytes;
use hyper::body::Frame;
use serde::Deserialize;
use tickwire_access::{event_source, sessions::SessionOrigin};
use tickwire_channels::json;
use tickwire_pubsub::{
    Broadcast, Class, Delivery, FrameSlot, Payload, Role, Topic,
    json::{append_members, prepend_members},
};
use tickwire_runtime::telemetry;
use tickwire_topics::reading::{
    Form, ReadError, ReadPermit, is_quote,
    params::read_max_rate,
    progress::{Advance, after_greeting},
    streams::{ReaderEvent, StreamSubscription},
};

use self::positions::{Positions, needs_position, read_position};
use super::{Client, topics::refusal};
use crate::{
    Node,
    protocols::{http::versions::AcceptedVersion, listener::EndlessBody, problem::HttpProblem},
};

/// The end of an event.
const END: &[u8] = b"

";

/// A comment is sent after this much silence. Proxies close connections that are silent for a minute, and writing shows
/// whether the client is still there.
pub(super) const KEEP_ALIVE: Duration = Duration::from_secs(15);

#[derive(Debug, Deserialize)]
pub(crate) struct StreamParams {
    #[serde(default)]
    topics: String,
    max_rate: Option<String>,
    #[serde(default)]
    clock: bool,
}

/// Returns a stream that ends when the client disconnects, its token expires or the node drains.
pub(crate) async fn follow(
    State(state): State<Arc<Node>>,
    params: Result<Query<StreamParams>, QueryRejection>,
    client: Client,
    AcceptedVersion(version): AcceptedVersion,
    method: Method,
    headers: HeaderMap,
) -> Result<Response, HttpProblem> {
    let Query(params) = params.map_err(|error| HttpProblem::bad_request("invalid_params", error.body_text()))?;
    let (topics, wrong_names) =
        state.streams.existing_topics(&client.principal, params.topics.split(','), version).map_err(refusal)?;
    let min_interval = match params.max_rate.as_deref() {
        Some(text) => read_max_rate(text).map_err(|message| HttpProblem::bad_request("invalid_params", message))?,
        None => None,
    };
    let last_id = headers.get("last-event-id").and_then(|id| id.to_str().ok()).unwrap_or_default();
    let mut positions = positions_of(&topics, last_id);
    let subscription = StreamSubscription::new(&state.streams, Some(&client.principal), "sse", min_interval);
    let mut subscription = subscription.map_err(refusal)?.with_keep_alive(KEEP_ALIVE).with_address(client.address);
    let mut events = Vec::from(&b"retry: 1000\n\n"[..]);
    for error in &wrong_names {
        telemetry::refused(error.code(), "a topic of a stream is refused", error);
        write_refused(&mut events, error);
    }
    for topic in &topics {
        let since = match &positions {
            Some(positions) => positions.of(topic.name()),
            None => read_position(last_id).filter(|_| topics.len() == 1),
        };
        let Some(first) = subscription.add(topic, Form::Stream, since).await.map_err(refusal)?.first else { continue };
        let mut event = b"event: snapshot\n".to_vec();
        write_with_position(&mut event, topic.name(), &first);
        event.extend_from_slice(END);
        match &mut positions {
            Some(positions) => positions.write(&mut events, topic.name(), &event),
            None => events.append(&mut event),
        }
    }
    // Queued messages stay in the queue for HEAD, whose response has no body that could carry them.
    let queued = if method == Method::HEAD { Vec::new() } else { subscription.take_queued().await };
    let origin = SessionOrigin::connection("sse", client.address);
    subscription.measure(state.workers.pool().backlogs(), client.address, params.clock);
    let subscription = subscription.in_session(state.user_sessions.start(&client.principal, origin));
    events.shrink_to_fit();
    let mut body = Body::new(EventStream::new(subscription, positions, events.into(), queued));
    if params.clock {
        body = Body::from_stream(after_greeting(Ok(clock_event(Advance::default())), body.into_data_stream()));
    }
    let mut response = event_source::stream(body);
    response.extensions_mut().insert(EndlessBody);
    Ok(response)
}

pub(super) fn clock_event(advance: Advance) -> Bytes {
    format!("event: clock\ndata: {}\n\n", advance.to_json()).into()
}

/// The positions of a stream, if the id of a single topic is not enough to resume it.
fn positions_of(topics: &[ReadPermit], last_id: &str) -> Option<Box<Positions>> {
    let names: Vec<_> = topics.iter().filter(|topic| needs_position(topic)).map(|topic| topic.name().clone()).collect();
    if names.len() > positions::TOPICS_MAX {
        if !last_id.is_empty() {
            let cause =
                format_args!("it has more than {} topics of trades; open several streams", positions::TOPICS_MAX);
            telemetry::refused("not_resumed", "an event stream begins again with snapshots", &cause);
        }
        return None;
    }
    (topics.len() > 1 && !names.is_empty()).then(|| Box::new(Positions::new(names, last_id)))
}

/// How many bytes are sent at once. A single event may be longer.
const CHUNK_BYTES: usize = 16 * 1024;

/// The body of the response.
#[derive(Debug)]
struct EventStream {
    subscription: StreamSubscription,
    positions: Option<Box<Positions>>,
    /// The next bytes to send: first the snapshots, then chunks of events.
    next: Bytes,
    /// Messages that are not written yet, in reverse order.
    taken: Vec<Delivery>,
    ended: bool,
}

impl EventStream {
    fn new(
        subscription: StreamSubscription,
        positions: Option<Box<Positions>>,
        first: Bytes,
        mut queued: Vec<Delivery>,
    ) -> Self {
        queued.reverse();
        Self { subscription, positions, next: first, taken: queued, ended: false }
    }

    /// Encodes the next messages as one chunk.
    fn chunk(&mut self) -> Bytes {
        let mut chunk = Chunk::default();
        while chunk.len() < CHUNK_BYTES
            && let Some(delivery) = self.taken.pop()
        {
            let Some(positions) = &mut self.positions else {
                chunk.push(&delivery);
                continue;
            };
            let mut event = Chunk::default();
            event.push(&delivery);
            positions.write(&mut chunk.joined, &delivery.message.topic, &event.into_bytes());
        }
        if self.taken.is_empty() {
            // Frees the memory while the stream is idle.
            self.taken = Vec::new();
        }
        chunk.into_bytes()
    }
}

impl HttpBody for EventStream {
    type Data = Bytes;
    type Error = Infallible;

    /// This is called only when the connection can send more. Updates for a slow reader wait in its queue, where they
    /// are conflated.
    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let stream = self.get_mut();
        loop {
            if !stream.next.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut stream.next)))));
            }
            if !stream.taken.is_empty() {
                stream.next = stream.chunk();
                continue;
            }
            if stream.ended {
                return Poll::Ready(None);
            }
            match ready!(stream.subscription.poll_next(context, &mut stream.taken)) {
                Ok(ReaderEvent::Messages) => stream.taken.reverse(),
                Ok(ReaderEvent::KeepAlive) => stream.next = Bytes::from_static(b": keep-alive\n\n"),
                Ok(ReaderEvent::Clock(advance)) => stream.next = clock_event(advance),
                Err(ended) => {
                    // After a panic the order of the taken messages is unknown, so they are dropped.
                    stream.taken = Vec::new();
                    stream.next = event_source::close_event(ended.as_str()).into();
                    stream.ended = true;
                }
            }
        }
    }
}

/// Events that are sent together. A single event is not copied: all streams share its bytes.
#[derive(Default)]
struct Chunk {
    single: Bytes,
    joined: Vec<u8>,
}

impl Chunk {
    fn len(&self) -> usize {
        self.single.len() + self.joined.len()
    }

    fn push(&mut self, delivery: &Delivery) {
        let merged = delivery.message.merged_payload(delivery.n);
        let merged = merged.and_then(|payload| build_change(&delivery.message, &payload));
        if let Some(merged) = merged {
            self.joined.extend_from_slice(&std::mem::take(&mut self.single));
            return self.joined.extend_from_slice(&merged);
        }
        let Some(event) = shared(&delivery.message) else { return };
        if self.len() == 0 && delivery.n == 1 {
            self.single = event.clone();
            return;
        }
        self.joined.reserve(event.len() + self.single.len() + N_BYTES_MAX);
        self.joined.extend_from_slice(&std::mem::take(&mut self.single));
        match event.strip_suffix(END) {
            Some(object) if delivery.n > 1 => {
                append_members(&mut self.joined, object, |out| {
                    // Writing to memory cannot fail.
                    let _ = write!(out, "\"n\":{}", delivery.n);
                });
                self.joined.extend_from_slice(END);
            }
            _ => self.joined.extend_from_slice(event),
        }
    }

    fn into_bytes(self) -> Bytes {
        if self.single.is_empty() { self.joined.into() } else { self.single }
    }
}

/// The maximum length of the member `n`, the number of conflated updates.
const N_BYTES_MAX: usize = 32;

/// A message as an event without conflated updates, encoded once for all streams.
fn shared(message: &Broadcast) -> Option<&Bytes> {
    message.frame(FrameSlot::EventStream.index(), || build(message))
}

/// Encodes a message as an event. Payloads are compact JSON, so they contain no line break, which would end the data.
fn build(message: &Broadcast) -> Option<Bytes> {
    if message.merges.is_some() {
        return build_change(message, &message.payload);
    }
    let Payload::Json(payload) = &message.payload else { return None };
    let mut out = Vec::with_capacity(payload.len() + 96);
    match (message.class, message.stamp) {
        (_, Some(stamp)) if is_quote(message) => {
            out.extend_from_slice(format!("event: update\nid: {}/{}\ndata: ", stamp.epoch.tag(), stamp.seq).as_bytes());
            out.extend_from_slice(payload);
        }
        (Class::Latest(Role::Snapshot), Some(stamp)) if &*message.event == "snapshot" => {
            out.extend_from_slice(
                format!("event: snapshot\nid: {}/{}\ndata: ", stamp.epoch.tag(), stamp.seq).as_bytes(),
            );
            write_with_topic(&mut out, &message.topic, payload);
        }
        (Class::Latest(_), _) if &*message.event == "status" => {
            out.extend_from_slice(b"event: status\ndata: ");
            write_with_topic(&mut out, &message.topic, payload);
        }
        (Class::Latest(Role::Update | Role::Snapshot), _) => {
            out.extend_from_slice(format!("event: {}\ndata: ", message.event).as_bytes());
            write_with_topic(&mut out, &message.topic, payload);
        }
        // The sender chooses the name of a room event, so it must not become the name of the SSE event.
        _ => {
            out.extend_from_slice(b"event: broadcast\ndata: {\"topic\":");
            json::write_string(&mut out, &message.topic);
            out.extend_from_slice(b",\"event\":");
            json::write_string(&mut out, &message.event);
            out.extend_from_slice(b",\"payload\":");
            out.extend_from_slice(payload);
            out.push(b'}');
        }
    }
    out.extend_from_slice(END);
    Some(out.into())
}

/// Encodes a message that its topic type conflates itself, such as a change of a state.
fn build_change(message: &Broadcast, payload: &Payload) -> Option<Bytes> {
    let Payload::Json(payload) = payload else { return None };
    let mut out = Vec::with_capacity(payload.len() + 96);
    out.extend_from_slice(format!("event: {}\n", message.event).as_bytes());
    write_with_position(&mut out, &message.topic, payload);
    out.extend_from_slice(END);
    Some(out.into())
}

/// Writes the id and the data of an event whose payload has its position.
fn write_with_position(out: &mut Vec<u8>, topic: &Topic, payload: &[u8]) {
    if let Some(position) = event_position(payload) {
        out.extend_from_slice(format!("id: {position}\n").as_bytes());
    }
    out.extend_from_slice(b"data: ");
    write_with_topic(out, topic, payload);
}

/// Writes the event for a topic that the stream leaves out. It is not named `error`, because browsers use that name for
/// a lost connection.
fn write_refused(out: &mut Vec<u8>, error: &ReadError) {
    let data = serde_json::json!({"topic": error.wrong_name(), "code": error.code(), "detail": error.to_string()});
    out.extend_from_slice(format!("event: refused\ndata: {data}").as_bytes());
    out.extend_from_slice(END);
}

/// The position in a payload, as the id of an event.
fn event_position(payload: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Position<'a> {
        epoch: &'a str,
        seq: u64,
    }
    let Position { epoch, seq } = serde_json::from_slice(payload).ok()?;
    Some(format!("{epoch}/{seq}"))
}

/// Adds the topic to an object as its first member, because a stream may have several topics.
fn write_with_topic(out: &mut Vec<u8>, topic: &Topic, object: &[u8]) {
    prepend_members(out, object, |out| {
        out.extend_from_slice(b"\"topic\":");
        json::write_string(out, topic);
    });
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use tickwire_pubsub::{Epoch, Stamp};

    use super::*;

    fn text(message: Broadcast, n: u64) -> String {
        let mut chunk = Chunk::default();
        chunk.push(&Delivery { message: message.into(), n });
        String::from_utf8(chunk.into_bytes().to_vec()).unwrap()
    }

    fn update(seq: u64) -> Broadcast {
        let stamp = Stamp { epoch: Epoch { clock: 1, incarnation: 2, node: 3 }, seq };
        let payload = Payload::Json(format!(r#"{{"symbol":"EURUSD","seq":{seq}}}"#).into());
        let topic = Topic::new("ticker:EURUSD").unwrap();
        Broadcast::latest(topic, "update".into(), payload, Role::Update, stamp, Instant::now())
    }

    #[test]
    fn updates_have_their_position_and_the_number_of_merged_updates() {
        let tag = update(7).stamp.unwrap().epoch.tag();
        assert_eq!(
            text(update(7), 1),
            format!("event: update\nid: {tag}/7\ndata: {{\"symbol\":\"EURUSD\",\"seq\":7}}\n\n")
        );
        assert_eq!(
            text(update(7), 3),
            format!("event: update\nid: {tag}/7\ndata: {{\"symbol\":\"EURUSD\",\"seq\":7,\"n\":3}}\n\n")
        );
    }

    #[test]
    fn waiting_events_are_joined_and_a_single_one_is_shared() {
        let deliveries = [(1, 1), (4, 3), (5, 1)].map(|(seq, n)| Delivery { message: update(seq).into(), n });
        let mut chunk = Chunk::default();
        deliveries.iter().for_each(|delivery| chunk.push(delivery));
        let expected: String =
            deliveries.iter().map(|delivery| text(update(delivery.message.stamp.unwrap().seq), delivery.n)).collect();
        assert_eq!(chunk.into_bytes(), expected);
        let mut alone = Chunk::default();
        alone.push(&deliveries[0]);
        assert_eq!(alone.into_bytes().as_ptr(), shared(&deliveries[0].message).unwrap().as_ptr());
    }

    #[test]
    fn room_messages_cannot_forge_events() {
        let payload = Payload::Json(Bytes::from_static(b"{}"));
        let message =
            Broadcast::lossless(Topic::new("room:a\nb").unwrap(), "x\nevent: update".into(), payload, Instant::now());
        assert_eq!(
            text(message, 1),
            "event: broadcast\ndata: {\"topic\":\"room:a\\nb\",\"event\":\"x\\nevent: update\",\"payload\":{}}\n\n"
        );
    }

    #[test]
    fn topic_becomes_the_first_member() {
        let mut out = Vec::new();
        write_with_topic(&mut out, &Topic::new("a").unwrap(), b"{\"b\":1}");
        write_with_topic(&mut out, &Topic::new("a").unwrap(), b"{}");
        assert_eq!(out, b"{\"topic\":\"a\",\"b\":1}{\"topic\":\"a\"}");
    }
}
