//! Follows one symbol on its `ticker:SYMBOL` topic and checks its updates.

mod follower;
mod payload;

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use futures_util::Stream;
use serde_json::json;

pub use follower::{Fault, Follower, Tally};
pub use payload::{Feed, FeedState, Malformed, Mark, Quote, Snapshot, Update};

use crate::{Channel, Client, Event, Interruption, JoinError, Params, Payload};

/// The prefix of ticker topics.
const PREFIX: &str = "ticker:";

/// Options for following a symbol.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Follow {
    /// Receive at most one update per interval. The newest value is always delivered.
    pub max_rate: Option<Duration>,
    /// The position to resume from.
    pub since: Option<Mark>,
}

/// A change of a followed symbol.
#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    /// A new starting point: after the first join, after a resume that was not possible, and when the epoch changes.
    Snapshot(Snapshot),
    /// The topic was joined again without loss. The missed updates follow.
    Resumed {
        /// The number of missed updates.
        missed: usize,
        /// The state of the feed.
        status: Option<Feed>,
    },
    /// A newer value.
    Update {
        /// The value.
        update: Update,
        /// Why the update does not continue the sequence.
        fault: Option<Fault>,
    },
    /// The state of the feed has changed.
    Status(Feed),
    /// The topic is interrupted. Nothing arrives until the next `Snapshot` or `Resumed`.
    Interrupted(Interruption),
    /// Any other event of the topic, such as the reply to a ping.
    Other {
        /// The name of the event.
        event: String,
        /// The payload.
        payload: Payload,
    },
    /// A message that this client does not understand. Later messages may be valid.
    Malformed(Malformed),
}

/// A followed symbol, as a stream of changes. After an interruption it resumes automatically. Dropping it leaves the topic.
#[derive(Debug)]
pub struct Ticker {
    channel: Channel,
    follower: Follower,
    /// The position that the next join sends.
    since: Arc<Mutex<Option<Mark>>>,
    ready: VecDeque<Change>,
}

impl Ticker {
    /// Follows a symbol, such as `EURUSD` or `ticker:EURUSD`. The first change is a snapshot, or a resume if `follow` has a position.
    ///
    /// # Errors
    /// If the topic cannot be joined.
    pub async fn join(client: &Client, symbol: &str, follow: Follow) -> Result<Self, JoinError> {
        let topic = format!("{PREFIX}{}", symbol.strip_prefix(PREFIX).unwrap_or(symbol));
        let since = Arc::new(Mutex::new(follow.since.clone()));
        let (reply, channel) = client.join(&topic, params(follow.max_rate, since.clone())).await?;
        let mut ticker = Self { channel, follower: Follower::new(follow.since), since, ready: VecDeque::new() };
        ticker.apply(Event::Rejoined(reply));
        Ok(ticker)
    }

    /// The topic.
    #[must_use]
    pub fn topic(&self) -> &str {
        self.channel.topic()
    }

    /// The symbol.
    #[must_use]
    pub fn symbol(&self) -> &str {
        self.topic().strip_prefix(PREFIX).unwrap_or(self.topic())
    }

    /// Counts of the messages so far and of their errors.
    #[must_use]
    pub fn tally(&self) -> &Tally {
        self.follower.tally()
    }

    /// The channel, for sending events.
    #[must_use]
    pub fn channel(&self) -> &Channel {
        &self.channel
    }

    /// The next change, or `None` when the channel or the connection is closed for good. No change is lost if the future is dropped.
    pub async fn next(&mut self) -> Option<Change> {
        loop {
            if let Some(change) = self.ready.pop_front() {
                return Some(change);
            }
            let event = self.channel.next().await?;
            self.apply(event);
        }
    }

    fn apply(&mut self, event: Event) {
        let changes = self.follower.apply(event);
        let mut since = self.since.lock().unwrap_or_else(PoisonError::into_inner);
        if since.as_ref() != self.follower.mark() {
            *since = self.follower.mark().cloned();
        }
        self.ready.extend(changes);
    }
}

impl Stream for Ticker {
    type Item = Change;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Change>> {
        loop {
            if let Some(change) = self.ready.pop_front() {
                return Poll::Ready(Some(change));
            }
            match Pin::new(&mut self.channel).poll_next(context) {
                Poll::Ready(Some(event)) => self.apply(event),
                Poll::Ready(None) => return Poll::Ready(None),
                Poll::Pending => return Poll::Pending,
            }
        }
    }
}

/// Join parameters that resume from the current position of the follower.
fn params(max_rate: Option<Duration>, since: Arc<Mutex<Option<Mark>>>) -> Params {
    Params::from_fn(move || {
        let mut params = json!({});
        if let Some(max_rate) = max_rate {
            params["max_rate"] = json!(format!("{}ms", max_rate.as_millis()));
        }
        if let Some(mark) = &*since.lock().unwrap_or_else(PoisonError::into_inner) {
            params["since"] = json!(mark);
        }
        params
    })
}
