//! A Phoenix client on one topic.

use std::{collections::VecDeque, fmt};

use serde_json::{Value, json};
use tickwire_client::{CallError, Channel, Event, Payload};

use crate::in_time;

/// A Phoenix client with its own socket, on one topic. Dropping it closes the socket.
pub struct Client {
    _socket: tickwire_client::Client,
    channel: Channel,
    response: Value,
    /// Events that have arrived while the test waited for another event.
    skipped: VecDeque<(String, Value)>,
}

impl Client {
    pub(crate) async fn join(socket: tickwire_client::Client, topic: &str, params: Value) -> Result<Self, Value> {
        let (response, channel) = socket.join(topic, params).await.map_err(|error| refusal(error.cause))?;
        Ok(Self { _socket: socket, channel, response: to_json(&response), skipped: VecDeque::new() })
    }

    /// The response to the join.
    #[must_use]
    pub fn response(&self) -> &Value {
        &self.response
    }

    /// Sends an event, and returns the response of its reply.
    ///
    /// # Errors
    /// The response of an error reply, or `{"reason": "crashed"}` if the channel has crashed.
    pub async fn push(&self, event: &str, payload: Value) -> Result<Value, Value> {
        self.channel.push(event, payload).await.map(|response| to_json(&response)).map_err(refusal)
    }

    /// Sends an event without waiting for a reply. Use it for events that your channel answers with `Reply::none`.
    pub async fn send(&self, event: &str, payload: Value) {
        let sent = in_time("room for the event", self.channel.send(event, payload)).await;
        sent.unwrap_or_else(|error| panic!("cannot send {event:?}: {error}"));
    }

    /// The payload of the next event with this name. Other events are kept for later calls. A binary payload is a list
    /// of its bytes.
    ///
    /// `phx_close` means that the channel was closed, and `phx_error` that it was interrupted. After that, the client
    /// joins again, which is the event `phx_join`.
    pub async fn receive(&mut self, event: &str) -> Value {
        let kept = self.skipped.iter().position(|(name, _)| name == event);
        if let Some((_, payload)) = kept.and_then(|index| self.skipped.remove(index)) {
            return payload;
        }
        let what = format!("the event {event:?} on {:?}", self.channel.topic());
        let wanted = async {
            loop {
                let (name, payload) = match self.channel.next().await {
                    Some(Event::Message { event, payload }) => (event, to_json(&payload)),
                    Some(Event::Rejoined(response)) => ("phx_join".to_owned(), to_json(&response)),
                    Some(Event::Interrupted(_)) => ("phx_error".to_owned(), json!({})),
                    Some(Event::Ended) => ("phx_close".to_owned(), json!({})),
                    None => panic!("the channel has ended before {what}"),
                };
                if name == event {
                    return payload;
                }
                self.skipped.push_back((name, payload));
            }
        };
        in_time(&what, wanted).await
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("topic", &self.channel.topic()).finish_non_exhaustive()
    }
}

fn to_json(payload: &Payload) -> Value {
    match payload {
        Payload::Json(text) => serde_json::from_slice(text).expect("the client has checked the JSON"),
        Payload::Binary(bytes) => bytes.to_vec().into(),
    }
}

fn refusal(error: CallError) -> Value {
    match error {
        CallError::Refused(response) => to_json(&response),
        CallError::Crashed => json!({"reason": "crashed"}),
        other => panic!("no reply: {other}"),
    }
}
