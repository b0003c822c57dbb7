//! Lets tasks and channels subscribe to topics. Custom code reads through the same catalog of topic types as any
//! protocol.

mod event;
mod queue;
mod set;
mod topic;
mod trades;

use std::{fmt, future::poll_fn, sync::Arc};

pub use self::event::Event;
use self::topic::Subscription;
pub(super) use self::{queue::EventQueue, set::SubscriptionSet};
use super::{Client, CustomCode, Error, Node, Payload};

const SUBSCRIBER_TOPICS_MAX: usize = 100_000;
const CHANNEL_TOPICS_MAX: usize = 10_000;

/// The topics that a task reads. Dropping it ends all subscriptions.
///
/// Nobody waits for a subscriber. Updates and changes that wait are [conflated](Event::n). If it is too slow for other
/// messages, it is [told](Event::is_missed).
pub struct Subscriber {
    code: Arc<CustomCode>,
    topics: SubscriptionSet,
}

impl Node {
    /// A subscriber without topics.
    #[must_use]
    pub fn subscriber(&self) -> Subscriber {
        Subscriber { code: Arc::clone(&self.0), topics: SubscriptionSet::default() }
    }
}

impl Subscriber {
    /// Subscribes to a topic of the whole cluster, such as `ticker:EURUSD`, `trades:ACME`, a room, a state, or a topic
    /// of one of your channels.
    ///
    /// Returns the snapshot: the reply that a Phoenix client would get to its join. The events continue from there. A
    /// second call for the same topic only reads a snapshot.
    ///
    /// # Errors
    /// `unmatched_topic`, `unknown_symbol`, `not_at_edge`, or `too_many_topics` above 100,000. After `busy` and
    /// `owner_unreachable`, try again.
    pub async fn subscribe(&mut self, topic: &str) -> Result<Payload, Error> {
        self.subscribe_with(topic, Payload(tickwire_pubsub::Payload::empty())).await
    }

    /// The same with the parameters of a join, such as `since`, `limit` and `max_rate`.
    ///
    /// # Errors
    /// Those of [`subscribe`](Self::subscribe), and `invalid_params`.
    pub async fn subscribe_with(&mut self, topic: &str, params: impl Into<Payload>) -> Result<Payload, Error> {
        let (subscription, snapshot) = Subscription::new(&self.code, topic, params.into(), None).await?;
        self.topics.insert(subscription, SUBSCRIBER_TOPICS_MAX)?;
        Ok(snapshot)
    }

    /// Ends a subscription, and drops its waiting events.
    pub fn unsubscribe(&mut self, topic: &str) {
        self.topics.remove(topic);
    }

    /// Waits for the next event of any topic. No event is lost if the future is dropped, so it is safe in `select!`.
    ///
    /// # Errors
    /// If the node no longer has a topic, for example because an edge node has lost the permission for it. That
    /// subscription has then ended.
    pub async fn next(&mut self) -> Result<Event, Error> {
        // A busy topic must not keep the task from being stopped.
        tokio::task::consume_budget().await;
        poll_fn(|context| self.topics.poll_next(context.waker())).await
    }
}

impl Client {
    /// Subscribes this channel to a topic, like [`Subscriber::subscribe`]. The events go to
    /// [`handle_info`](super::AsyncChannel::handle_info), until the channel ends.
    ///
    /// **The permissions of the client are not checked**, so validate any name that comes from the client.
    ///
    /// # Errors
    /// As for a [`Subscriber`], with at most 10,000 topics. `gone` if the channel has ended; `failed` if it is no
    /// `AsyncChannel`.
    pub async fn subscribe(&self, topic: &str) -> Result<Payload, Error> {
        self.subscribe_with(topic, Payload(tickwire_pubsub::Payload::empty())).await
    }

    /// The same with the parameters of a join. Pass on the client's parameters, so that it can continue with `since`
    /// when it joins again.
    ///
    /// # Errors
    /// Those of [`subscribe`](Self::subscribe), and `invalid_params`.
    pub async fn subscribe_with(&self, topic: &str, params: impl Into<Payload>) -> Result<Payload, Error> {
        let (subscription, snapshot) =
            Box::pin(Subscription::new(&self.code, topic, params.into(), Some(self.handle.origin()))).await?;
        self.mailbox.with_topics(|topics| topics.insert(subscription, CHANNEL_TOPICS_MAX))??;
        Ok(snapshot)
    }

    /// Ends a subscription, and drops its waiting events.
    pub fn unsubscribe(&self, topic: &str) {
        // After an error, the channel has no topics.
        let _ = self.mailbox.with_topics(|topics| topics.remove(topic));
    }
}

impl fmt::Debug for Subscriber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscriber").finish_non_exhaustive()
    }
}
