//! The handle through which custom code uses its node.

use std::{fmt, sync::Arc};

use tickwire_access::settings::Route;
use tickwire_devices::effects::{room_message, unmatched};
use tickwire_market::{Answer, LatestError, Moment, Symbol};
use tickwire_pubsub::{OriginId, Topic};
use tickwire_runtime::telemetry::truncated;

use super::{CustomCode, Error, Payload, calls::node_names, lifecycle};

/// The node that runs your program, and your handle to the rest of the cluster. Cloning is cheap, and any thread can
/// use it.
#[derive(Clone)]
pub struct Node(pub(super) Arc<CustomCode>);

impl Node {
    /// The name of this node: the setting `node.id`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0.core.peers.local().name
    }

    /// The names of all live nodes, this one included, in alphabetical order.
    #[must_use]
    pub fn nodes(&self) -> Vec<String> {
        node_names(&self.0.core.peers)
    }

    /// Sends an event to all clients on a topic of one of your channels, on all nodes.
    ///
    /// A client that may have missed a broadcast, for example after a network fault, gets `phx_error` and joins again.
    ///
    /// # Errors
    /// Nothing is sent after any error: `busy` if the node is at capacity, or starts or stops; `unmatched_topic` if
    /// none of your channels has the topic; `invalid_event` if the event begins with `phx_`; `message_too_big` if the
    /// payload exceeds `limits.outbox_bytes` or 8 MiB.
    pub fn broadcast(&self, topic: &str, event: &str, payload: impl Into<Payload>) -> Result<(), Error> {
        lifecycle::warn_before_join("Node::broadcast");
        let is_custom = matches!(self.0.core.settings.load().route_of(topic), Some(Route::Custom(_)));
        let unmatched = || {
            format!("no channel of the program has the topic {:?}; for a room, use broadcast_to_room", truncated(topic))
        };
        let topic = Topic::new(topic).ok().filter(|_| is_custom);
        let topic = topic.ok_or_else(|| Error::reported("unmatched_topic", unmatched()))?;
        self.0.broadcast(&topic, event, payload.into(), None)
    }

    /// Sends an event to all members of a room, with any protocol and on all nodes. It returns when the history of the
    /// room has the message.
    ///
    /// # Errors
    /// As for [`broadcast`](Self::broadcast), with `unmatched_topic` if the topic is not a room, and `not_at_edge`.
    /// After `home_timeout`, the message may have been sent.
    pub async fn broadcast_to_room(&self, room: &str, event: &str, payload: impl Into<Payload>) -> Result<(), Error> {
        let payload = payload.into().0;
        self.0.joined().await?;
        let core = &self.0.core;
        let settings = core.settings.load();
        let history = settings.channel_of(room).and_then(|entry| entry.room.as_ref()).map(|rule| rule.history);
        let Some((topic, history)) = Topic::new(room).ok().zip(history) else {
            let message = format!("{:?} is no room of this node", truncated(room));
            return Err(Error::reported(unmatched(&settings, room).code, message));
        };
        let message = room_message(&settings, event, payload).map_err(Error::of_effect)?;
        let rooms = Arc::clone(&core.rooms);
        let send = async move { rooms.publish(history, &topic, message, None, Moment::now()).wait().await };
        self.0
            .node_runtime
            .run(send)
            .await?
            .map_err(|error| Error::reported(error.code(), "the room has not confirmed the message"))
    }

    /// The newest quote of a symbol, from whichever node owns it. It has the form of `GET /v1/quotes/SYMBOL`. `None` if
    /// the symbol has no quote.
    ///
    /// # Errors
    /// `timeout` if the owner does not answer.
    pub async fn latest(&self, symbol: &str) -> Result<Option<Payload>, Error> {
        lifecycle::warn_before_join("Node::latest");
        let Ok(symbol) = Symbol::new(symbol) else { return Ok(None) };
        match self.0.core.market.latest(&symbol).wait().await {
            Ok(latest) => Ok(Some(Payload::json(latest.to_json()))),
            Err(LatestError::UnknownSymbol) => Ok(None),
            Err(error @ LatestError::OwnerUnreachable) => Err(Error::new("timeout", error.to_string())),
        }
    }

    /// The clients that [`Client::track`](super::Client::track) or `presence = true` lists on a topic, in the whole
    /// cluster. It has the form of the event `presence_state`: an object with a member for each key.
    #[must_use]
    pub fn presence(&self, topic: &str) -> Payload {
        lifecycle::warn_before_join("Node::presence");
        let state = Topic::new(topic).map(|topic| self.0.core.presence.roster(&topic).to_state());
        Payload(state.unwrap_or_else(|_| tickwire_pubsub::Payload::empty()))
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Node").field(&self.name()).finish()
    }
}

impl CustomCode {
    /// Sends a message on a custom channel, which works like a room without a history.
    pub(super) fn broadcast(
        &self,
        topic: &Topic,
        event: &str,
        payload: Payload,
        except: Option<OriginId>,
    ) -> Result<(), Error> {
        let message = room_message(&self.core.settings.load(), event, payload.0).map_err(Error::of_effect)?;
        match self.core.rooms.publish(0, topic, message, except, Moment::now()) {
            Answer::Ready(Err(_)) => Err(Error::busy("the node is at capacity, or it starts or stops")),
            // Only rooms with a history wait for other nodes.
            Answer::Ready(Ok(())) | Answer::Waiting(_) => Ok(()),
        }
    }
}
