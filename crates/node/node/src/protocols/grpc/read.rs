//! `Subscribe` and `GetQuote`: send topics and quotes to clients.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::{Stream, stream};
use hashbrown::HashMap;
use tickwire_access::{admission::Connection, sessions::SessionOrigin};
use tickwire_market::{Moment, State, Symbol, decode::update_from_json};
use tickwire_proto::v1::{GetQuoteRequest, GetQuoteResponse, SubscribeRequest};
use tickwire_pubsub::{Delivery, Topic};
use tickwire_topics::reading::{
    Form, Opened, ReadError, ReadPermit, TopicType, Updates, Version,
    params::MAX_RATE_LONGEST,
    progress::{Advance, after_greeting},
    streams::{ReaderEvent, StreamSubscription},
};
use tokio::time::Sleep;
use tonic::{Code, Request, Status};

use super::{
    Answers, Incoming, Plain,
    call::Call,
    encode::{EncodedResponse, SnapshotJson},
    error::GrpcError,
    keep_alive,
    keep_alive::RepeatedStatus,
};
use crate::Node;

/// `Subscribe`: a snapshot for each topic, then its updates. The stream ends when the client disconnects, its deadline
/// or token expires, or the node drains.
pub(super) async fn subscribe(
    state: Arc<Node>,
    request: Request<Incoming<SubscribeRequest>>,
    call: Call,
) -> Result<Answers<EncodedResponse>, GrpcError> {
    let address = Connection::address_in(request.extensions());
    let principal = state.settings.load().identify_request(request.metadata().as_ref(), address).await?;
    let request = call.with_deadline(only(request.into_inner())).await?;
    let version = Version::of_option(request.allow_delayed);
    let topics = state.streams.readable_topics(&principal, request.topics.iter().map(String::as_str), version)?;
    let interval = min_interval(request.max_rate_ms)?;
    let subscription = StreamSubscription::new(&state.streams, Some(&principal), "grpc", interval)?;
    let session = state.user_sessions.start(&principal, SessionOrigin::connection("grpc", address));
    let subscription = subscription.with_keep_alive(keep_alive::INTERVAL).with_address(address).in_session(session);
    let opened = async { Ok(SubscribeStream::open(subscription, &topics, call.timer()).await?) };
    let mut stream = call.with_deadline(opened).await?;

    stream.subscription.measure(state.workers.pool().backlogs(), address, request.clock);
    if request.clock {
        return Ok(Box::pin(after_greeting(Ok(EncodedResponse::clock(Advance::default())), stream)));
    }
    Ok(Box::pin(stream))
}

/// The responses of one `Subscribe` call.
pub struct SubscribeStream {
    subscription: StreamSubscription,
    topic_types: TopicTypes,
    /// Snapshots that are not sent yet, in reverse order.
    snapshots: Vec<EncodedResponse>,
    /// Messages that are not sent yet, in reverse order.
    taken: Vec<Delivery>,
    /// Sent when nothing else was sent for a while. `None` for a subscription without topics.
    repeated: Option<RepeatedStatus>,
    deadline: Option<Pin<Box<Sleep>>>,
    ended: bool,
}

/// The topic type of each topic. Most subscriptions have only one, and need no table.
struct TopicTypes {
    first: Arc<dyn TopicType>,
    others: HashMap<Topic, Arc<dyn TopicType>>,
}

impl TopicTypes {
    fn of(topics: &[ReadPermit]) -> Option<Self> {
        let first = Arc::clone(topics.first()?.topic_type());
        let others = topics.iter().filter(|permit| !Arc::ptr_eq(permit.topic_type(), &first));
        Some(Self {
            others: others.map(|permit| (permit.name().clone(), Arc::clone(permit.topic_type()))).collect(),
            first,
        })
    }

    fn get(&self, topic: &Topic) -> &dyn TopicType {
        &**self.others.get(topic).unwrap_or(&self.first)
    }
}

impl Stream for SubscribeStream {
    type Item = Result<EncodedResponse, Status>;

    /// This is called only when the connection can send more. Updates for a slow reader wait in its queue, where they
    /// are conflated.
    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.ended {
            return Poll::Ready(None);
        }
        if let Some(deadline) = &mut self.deadline
            && deadline.as_mut().poll(context).is_ready()
        {
            self.ended = true;
            return Poll::Ready(Some(Err(GrpcError::deadline().into())));
        }
        loop {
            if let Some(next) = self.next_ready() {
                return Poll::Ready(Some(Ok(next)));
            }
            let Self { subscription, taken, repeated, .. } = &mut *self;
            match ready!(subscription.poll_next(context, taken)) {
                Ok(ReaderEvent::Messages) => {
                    if let Some(repeated) = repeated {
                        taken.iter().for_each(|delivery| repeated.observe(delivery));
                    }
                    taken.reverse();
                }
                Ok(ReaderEvent::KeepAlive) => {
                    if let Some(repeated) = repeated {
                        return Poll::Ready(Some(Ok(repeated.message())));
                    }
                }
                Ok(ReaderEvent::Clock(advance)) => return Poll::Ready(Some(Ok(EncodedResponse::clock(advance)))),
                Err(ended) => {
                    self.ended = true;
                    return Poll::Ready(Some(Err(GrpcError::from(ended).into())));
                }
            }
        }
    }
}

impl SubscribeStream {
    /// Subscribes to the topics and takes their snapshots.
    pub async fn open(
        mut subscription: StreamSubscription,
        topics: &[ReadPermit],
        deadline: Option<Pin<Box<Sleep>>>,
    ) -> Result<Self, ReadError> {
        let mut snapshots = Vec::with_capacity(topics.len());
        let mut repeated = None;
        for permit in topics {
            let Opened { first, status, .. } = subscription.add(permit, Form::Stream, None).await?;
            let updates = permit.topic_type().updates();
            let view = first.as_deref().filter(|_| updates == Updates::Views);
            let state = view.map_or(State::Ok, state_of_view);
            let status = status.unwrap_or_else(|| tickwire_market::Status { state, since_us: Moment::now().unix_us });
            let ticker = first.as_deref().filter(|_| updates == Updates::Quotes);
            let to_repeat = || RepeatedStatus::new(permit.name().clone(), status).with_halt_of(ticker);
            snapshots.extend(first.clone().map(|first| EncodedResponse::first(permit, first)));
            // Only tickers and views have a field for their state.
            if status.state != State::Ok && !matches!(updates, Updates::Quotes | Updates::Views) {
                snapshots.push(to_repeat().message());
            }
            repeated.get_or_insert_with(to_repeat);
        }
        let topic_types = TopicTypes::of(topics).ok_or(ReadError::NoTopic)?;
        snapshots.reverse();

        let mut taken = subscription.take_queued().await;
        taken.reverse();
        Ok(Self { subscription, topic_types, snapshots, taken, repeated, deadline, ended: false })
    }

    /// The next response that is ready.
    fn next_ready(&mut self) -> Option<EncodedResponse> {
        let next = self.snapshots.pop();
        if self.snapshots.is_empty() {
            // Frees the memory while the subscription is idle.
            self.snapshots = Vec::new();
        }
        if next.is_some() {
            return next;
        }
        while let Some(delivery) = self.taken.pop() {
            if let Some(message) = EncodedResponse::of(&delivery, || self.topic_types.get(&delivery.message.topic)) {
                return Some(message);
            }
        }
        self.taken = Vec::new();
        None
    }
}

fn state_of_view(json: &[u8]) -> State {
    let is_ok = serde_json::from_slice(json).is_ok_and(|SnapshotJson { status }| status == State::Ok.as_str());
    if is_ok { State::Ok } else { State::Stale }
}

/// `GetQuote`: the latest quote of a symbol.
pub(super) async fn get_quote(
    state: Arc<Node>,
    request: Request<Incoming<Plain<GetQuoteRequest>>>,
    call: Call,
) -> Result<Answers<GetQuoteResponse>, GrpcError> {
    let settings = state.settings.load();
    let address = Connection::address_in(request.extensions());
    let principal = settings.identify_request(request.metadata().as_ref(), address).await?;
    let Plain(request) = call.with_deadline(only(request.into_inner())).await?;
    let version = Version::of_option(request.allow_delayed);
    let symbol = version.symbol(&settings, &principal, Symbol::new(&request.symbol)?)?;
    let latest = call.with_deadline(async { Ok(state.market.latest(&symbol).wait().await?) }).await?;
    state.user_sessions.record_request(&principal, SessionOrigin::connection("grpc_unary", address));

    let quote = update_from_json(&latest.quote).map_err(|_| GrpcError::internal())?;
    let halt = latest.halt.as_deref().map(Into::into);
    let age_us = u64::try_from(latest.age.as_micros()).unwrap_or(u64::MAX);
    let state = latest.status.state.as_str().to_owned();
    let delay = settings.delay_of(&symbol).map_or(0, u32::from);
    Ok(Box::pin(stream::iter([Ok(GetQuoteResponse { quote: Some(quote), state, age_us, halt, delay })])))
}

/// Reads the message of a call that has exactly one.
pub async fn only<D>(mut incoming: Incoming<D>) -> Result<D, GrpcError> {
    first(&mut incoming).await
}

pub(super) async fn first<D>(incoming: &mut Incoming<D>) -> Result<D, GrpcError> {
    let missing = || GrpcError::new(Code::InvalidArgument, "malformed", "the call has no message; expected one");
    incoming.message().await?.ok_or_else(missing)?
}

pub(super) fn min_interval(max_rate_ms: u32) -> Result<Option<Duration>, GrpcError> {
    let interval = Duration::from_millis(max_rate_ms.into());
    if interval > MAX_RATE_LONGEST {
        let longest = MAX_RATE_LONGEST.as_millis();
        let message = format!("max_rate_ms is {max_rate_ms}, expected at most {longest}");
        return Err(GrpcError::field("max_rate_ms", "invalid_params", message));
    }
    Ok((!interval.is_zero()).then_some(interval))
}
