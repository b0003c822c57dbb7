//! Reads one topic, and opens it again after a fault.

use std::{
    sync::{Arc, OnceLock},
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, stream, stream::BoxStream};
use tickwire_market::Answer;
use tickwire_presence::OCCUPANCY_PREFIX;
use tickwire_pubsub::{OriginId, Topic};
use tickwire_topics::reading::{
    Form, ReadError, ReadParams, ReadPermit, TopicLease, Updates, streams::Interruption, wait_for,
};

use super::{Event, EventQueue, trades::TradeCheck};
use crate::{CustomCode, CustomFuture, Error, Payload};

const REOPEN_PAUSE: Duration = Duration::from_secs(1);

/// One topic of one subscriber.
pub(super) struct Subscription {
    code: Arc<CustomCode>,
    permit: ReadPermit,
    /// The parameters for opening the topic again. They have no `since`, because a new snapshot follows a fault.
    params: ReadParams,
    origin: Option<OriginId>,
    queue: EventQueue,
    trades: Option<TradeCheck>,
    /// Events that come before all others.
    inserted: Option<BoxStream<'static, Event>>,
    interruption: Option<Arc<Interruption>>,
    reopening: Option<CustomFuture<Self>>,
    _hold: Option<TopicLease>,
}

impl Subscription {
    /// Subscribes to a topic, and returns its snapshot.
    pub(super) async fn new(
        code: &Arc<CustomCode>,
        name: &str,
        params: Payload,
        origin: Option<OriginId>,
    ) -> Result<(Self, Payload), Error> {
        code.joined().await?;
        refuse_wildcards(name)?;
        let permit = code.core.catalog.permit_custom_code(&code.core.settings.load(), name).map_err(refused)?;
        let params = permit.topic_type().read_params(params.bytes());
        let params = params.map_err(|message| Error::reported("invalid_params", message))?;
        Self::open(Arc::clone(code), permit, params, origin).await.map_err(refused)
    }

    async fn open(
        code: Arc<CustomCode>,
        permit: ReadPermit,
        params: ReadParams,
        origin: Option<OriginId>,
    ) -> Result<(Self, Payload), ReadError> {
        let mut queue = code.reader_queue(origin, params.min_interval);
        let waiting = queue.subscribe(permit.topic()).expect("the queue is new");

        let interruption = OnceLock::<Arc<Interruption>>::new();
        let opening = {
            let _runtime = code.node_runtime.enter();
            permit.open(&code.core.settings.load(), Form::Reply, params.clone(), &|| {
                let interruption = Arc::clone(interruption.get_or_init(Arc::default));
                Box::new(move || interruption.happen())
            })
        };
        let opened = match opening {
            Answer::Ready(opened) => opened,
            Answer::Waiting(opening) => {
                let name = permit.name().clone();
                let opened = code.node_runtime.run(async move { wait_for(&name, opening).await }).await;
                opened.unwrap_or_else(|error| Err(ReadError::unavailable(permit.name(), "busy", error)))
            }
        }?;
        waiting.start(opened.position);

        let snapshot = opened.first.map_or(Payload(tickwire_pubsub::Payload::empty()), Payload::json);
        let traded = permit.symbol().filter(|_| permit.topic_type().updates() == Updates::Log);
        code.metrics.subscriptions.increment(1);
        let subscription = Self {
            queue: EventQueue::new(permit.name().clone(), queue, opened.position, params.min_interval.is_some()),
            trades: traded.map(|symbol| TradeCheck::new(symbol.clone(), &snapshot)),
            code,
            permit,
            params: ReadParams { since: None, ..params },
            origin,
            inserted: None,
            interruption: interruption.into_inner(),
            reopening: None,
            _hold: opened.lease,
        };
        Ok((subscription, snapshot))
    }

    /// The subscription that replaces this one after a fault. It begins with the events so far, and with the notice of
    /// the loss.
    fn reopen(&mut self) -> CustomFuture<Self> {
        let code = Arc::clone(&self.code);
        let permit = self.permit.clone();
        let params = self.params.clone();
        let origin = self.origin;
        let mut events = self.queue.drain();
        Box::pin(async move {
            let (mut subscription, snapshot) = loop {
                match Self::open(Arc::clone(&code), permit.clone(), params.clone(), origin).await {
                    Err(ReadError::Unavailable { .. }) => tokio::time::sleep(REOPEN_PAUSE).await,
                    opened => break opened.map_err(refused)?,
                }
            };
            events.push_back(Event::lost(permit.name(), 0).with_snapshot(&snapshot));
            subscription.inserted = Some(stream::iter(events).boxed());
            Ok(subscription)
        })
    }

    pub(super) fn name(&self) -> &Topic {
        self.permit.name()
    }

    /// An error means that the topic cannot be opened again. Drop the subscription then.
    pub(super) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<Event, Error>> {
        loop {
            if let Some(inserted) = &mut self.inserted {
                match ready!(inserted.poll_next_unpin(context)) {
                    Some(event) => return Poll::Ready(Ok(event)),
                    None => self.inserted = None,
                }
            } else if let Some(reopening) = &mut self.reopening {
                *self = ready!(reopening.poll_unpin(context))?;
            } else if self.interruption.as_ref().is_some_and(|it| it.has_happened(context.waker())) {
                self.reopening = Some(self.reopen());
            } else {
                let event = ready!(self.queue.poll_next(context.waker()));
                self.inserted = self.trades.as_mut().and_then(|trades| trades.repair(&self.code, &event));
                if self.inserted.is_none() {
                    return Poll::Ready(Ok(event));
                }
            }
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.code.metrics.subscriptions.decrement(1);
    }
}

/// Such a name would be taken literally, and its subscriber would wait for ever.
fn refuse_wildcards(name: &str) -> Result<(), Error> {
    let has_wildcard = name.split([':', '/']).any(|level| matches!(level, "*" | "+" | "#"));
    if name.is_empty() || (has_wildcard && !name.starts_with(OCCUPANCY_PREFIX)) {
        return Err(refused(ReadError::invalid_name(name, "unmatched_topic", "name one topic, without wildcards")));
    }
    Ok(())
}

fn refused(error: ReadError) -> Error {
    Error::reported(error.code(), error.to_string())
}
