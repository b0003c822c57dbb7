//! `Watch`: a watchlist as a call in both directions. Requests edit the list and answer pings.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{BufMut as _, Bytes};
use futures_util::Stream;
use prost::Message as _;
use tickwire_access::{admission::Connection, gate::WatchlistUsage, sessions::SessionOrigin};
use tickwire_auth::Principal;
use tickwire_channels::{AfterMessage, PingWindow};
use tickwire_proto::v1::{WatchRequest, WatchResponse};
use tickwire_topics::{
    reading::{
        progress::{Advance, after_greeting},
        streams::StreamSubscription,
    },
    watchlist::{Format, ListEvent, Options, Pace, ROWS_MAX, Watchlist, WatchlistError, admit},
};
use tickwire_workers::Recipient;
use tokio::time::Sleep;
use tonic::{Request, Status, codec::EncodeBuf};

use super::{
    Answers, Incoming,
    call::Call,
    encode::Answer,
    error::GrpcError,
    read::{first, min_interval},
};
use crate::Node;

/// One request can replace all symbols of a list, and name its fields.
pub(super) const NAMES_MAX: usize = 2 * ROWS_MAX + 100;
/// Smaller responses count as this much, so that the clock alone causes a pong about every 20 s. Proxies end a call
/// whose client is silent for a minute.
const COUNTED_BYTES_MIN: usize = 200;

/// Returns a stream that ends for the same reasons as `Subscribe`.
pub(super) async fn watch(
    node: Arc<Node>,
    request: Request<Incoming<WatchRequest>>,
    call: Call,
) -> Result<Answers<EncodedWatchResponse>, GrpcError> {
    let address = Connection::address_in(request.extensions());
    let client = Arc::new(node.settings.load().identify_request(request.metadata().as_ref(), address).await?);
    let mut requests = request.into_inner();
    let opening = call.with_deadline(first(&mut requests)).await?;

    let options = Options::read(opening.fields.iter().map(String::as_str), None, node.market.field_names())?;
    let options = options.with_interval(min_interval(opening.max_rate_ms)?).with_format(Format::Protobuf);
    let options = options.with_delay(node.settings.load().has_delays);
    let mut list = Watchlist::new(&node.watchlists, options, Arc::clone(&client));
    let mut usage = WatchlistUsage::default();
    list.add(opening.add.iter().map(String::as_str), |count| admit(&mut usage, count))?;

    let lifetime = StreamSubscription::new(&node.streams, Some(&client), "grpc", None)?;
    let lifetime = lifetime.in_session(node.user_sessions.start(&client, SessionOrigin::connection("grpc", address)));
    let pace =
        Pace::new(node.workers.pool().backlogs(), Recipient::of_stream("grpc", address, client.user().cloned()), true);
    let mut window = PingWindow::default();
    let greeting = EncodedWatchResponse { ping: window.ping(), ..EncodedWatchResponse::clock(Advance::default()) };
    let stream = WatchStream {
        requests: Some(requests),
        client,
        list,
        usage,
        pace,
        window,
        lifetime,
        deadline: call.timer(),
        has_ended: false,
    };
    Ok(Box::pin(after_greeting(Ok(greeting), stream)))
}

/// A `WatchResponse` whose rows are encoded already.
#[derive(Debug, Default)]
pub(super) struct EncodedWatchResponse {
    rows: Bytes,
    clock: Option<Advance>,
    ping: u64,
}

impl EncodedWatchResponse {
    fn clock(advance: Advance) -> Self {
        Self { clock: Some(advance), ..Self::default() }
    }
}

impl Answer for EncodedWatchResponse {
    fn write(self, into: &mut EncodeBuf<'_>) {
        let clock_ms = self.clock.map(|advance| advance.ms);
        into.put_slice(&self.rows);
        WatchResponse { clock_ms, ping: self.ping, ..WatchResponse::default() }.encode_raw(into);
    }
}

struct WatchStream {
    /// `None` once the client has closed its side. It can then answer no pings, so only the connection's flow control
    /// slows the list down.
    requests: Option<Incoming<WatchRequest>>,
    client: Arc<Principal>,
    list: Watchlist,
    usage: WatchlistUsage,
    pace: Pace,
    window: PingWindow,
    /// A subscription without topics, which only reports when the call must end.
    lifetime: StreamSubscription,
    deadline: Option<Pin<Box<Sleep>>>,
    has_ended: bool,
}

impl Stream for WatchStream {
    type Item = Result<EncodedWatchResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let answer = ready!(self.poll_answer(context));
        self.has_ended = answer.is_err();
        Poll::Ready(Some(answer.map_err(Status::from)))
    }
}

impl WatchStream {
    fn poll_answer(&mut self, context: &mut Context<'_>) -> Poll<Result<EncodedWatchResponse, GrpcError>> {
        if self.deadline.as_mut().is_some_and(|deadline| deadline.as_mut().poll(context).is_ready()) {
            return Poll::Ready(Err(GrpcError::deadline()));
        }
        if let Poll::Ready(Err(end)) = self.lifetime.poll_next(context, &mut Vec::new()) {
            return Poll::Ready(Err(end.into()));
        }

        self.read_requests(context)?;
        if self.requests.is_some() && !self.window.is_open() {
            self.pace.wait_for_client();
            return Poll::Pending;
        }

        let mut answer = loop {
            match ready!(self.pace.poll(&mut self.list, &self.client, context)) {
                ListEvent::Rows(rows) => break EncodedWatchResponse { rows, ..EncodedWatchResponse::default() },
                ListEvent::Clock(advance) => break EncodedWatchResponse::clock(advance),
                // gRPC clients judge the delay by the clock, so they need no status.
                ListEvent::Status(_) => {}
            }
        };
        if let AfterMessage::Ping(number) = self.window.send(answer.rows.len().max(COUNTED_BYTES_MIN)) {
            answer.ping = number;
        }
        Poll::Ready(Ok(answer))
    }

    fn read_requests(&mut self, context: &mut Context<'_>) -> Result<(), GrpcError> {
        while let Some(requests) = &mut self.requests
            && let Poll::Ready(next) = Pin::new(requests).poll_next(context)
        {
            match next {
                Some(request) => self.obey(&request??)?,
                None => self.requests = None,
            }
        }
        Ok(())
    }

    fn obey(&mut self, request: &WatchRequest) -> Result<(), WatchlistError> {
        if !request.fields.is_empty() || request.max_rate_ms != 0 {
            let problem = "only the first request may have fields and max_rate_ms; call again to change them";
            return Err(WatchlistError::Invalid(problem.to_owned()));
        }

        self.window.answer(request.pong);
        self.usage.rows -= self.list.remove(request.remove.iter().map(String::as_str));
        self.list.add(request.add.iter().map(String::as_str), |count| admit(&mut self.usage, count))
    }
}
