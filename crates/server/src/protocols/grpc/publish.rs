//! `Publish` and `PublishAcked`: accept batches of quotes and report the rejected ones.

use std::{
    collections::VecDeque,
    pin::pin,
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, join, join_all, poll_immediate},
    stream,
};
use http::HeaderMap;
use tickwire_market::{Batch, Rejected, unstable::FullReport};
use tickwire_proto::unstable::v1 as pb;
use tickwire_timing::Backoff;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request};

use super::{Answers, Incoming, call::Call, error::GrpcError};
use crate::{
    access::{gate, revocations::RightsWatch},
    auth::{Identity, Principal},
    node::Node,
    protocols::publish::{REJECTIONS_MAX, publish},
    reading::streams::StreamEnd,
};

/// The pauses while the node is overloaded.
const BUSY_PAUSES: Backoff = Backoff { first: Duration::from_millis(1), cap: Duration::from_millis(50) };
/// How long to wait for an overloaded node before the quotes are rejected.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

/// A stream begins no further batch while this many batches or quotes wait for other nodes.
const BATCHES_AT_ONCE: usize = 256;
const QUOTES_AT_ONCE: u64 = 4_096;

/// `Publish`: one response at the end of the stream.
pub(super) async fn once(
    state: Arc<Node>,
    request: Request<Incoming<Batch>>,
    call: Call,
) -> Result<Answers<pb::PublishResponse>, GrpcError> {
    let mut batches = Batches::begin(state, request, call).await?;
    let mut total = Total::default();
    loop {
        match batches.ingest_next().await {
            Ok(Some((report, quotes))) => total.add(report, quotes),
            Ok(None) => return Ok(Box::pin(stream::iter([Ok(total.answer)]))),
            // The publisher learns only from this error what happened to the earlier batches.
            Err(error) => {
                let taken = total.answer.accepted;
                let text = format!("{taken} quotes of this stream were accepted");
                return Err(error.with_fact(&text, "taken", taken.to_string()));
            }
        }
    }
}

/// `PublishAcked`: a response to each batch.
pub(super) async fn acked(
    state: Arc<Node>,
    request: Request<Incoming<Batch>>,
    call: Call,
) -> Result<Answers<pb::PublishResponse>, GrpcError> {
    let batches = Batches::begin(state, request, call).await?;
    Ok(Box::pin(stream::try_unfold(batches, |mut batches| async {
        let Some((report, quotes)) = batches.ingest_next().await? else { return Ok(None) };
        let mut total = Total::default();
        total.add(report, quotes);
        Ok(Some((total.answer, batches)))
    })))
}

/// The batches of a publisher. They end with the stream, when the node drains, with the credential, or at the deadline of the call.
struct Batches {
    state: Arc<Node>,
    incoming: Incoming<Batch>,
    /// The API key or the user that publishes.
    publisher: Principal,
    headers: HeaderMap,
    /// Resolves when the server ends the stream. It is created once for the whole stream, because new timers for each message would cost more
    /// than a quote.
    ended: BoxFuture<'static, GrpcError>,
    call: Call,
    /// The next results of [`ingest_next`](Self::ingest_next).
    done: VecDeque<Result<Option<(FullReport, u64)>, GrpcError>>,
}

impl Batches {
    async fn begin(state: Arc<Node>, request: Request<Incoming<Batch>>, call: Call) -> Result<Self, GrpcError> {
        if state.settings.load().is_edge() {
            return Err(GrpcError::not_at_edge("an edge node accepts no quotes; publish them to the core cluster"));
        }
        let principal = state.settings.load().auth.identify_request(request.metadata().as_ref()).await?;
        principal.may_publish()?;
        let principal = state.settings.load().fixed.revocations.identified(principal);
        let expired = if matches!(principal.identity(), Identity::ApiKey(_)) { "key_expired" } else { "token_expired" };
        let ended = Box::pin(ended(
            state.lifecycle.frontend.cancelled().clone(),
            gate::expiry(&principal),
            expired,
            state.settings.watch_rights(&principal),
            call.clone(),
        ));
        let (metadata, _, incoming) = request.into_parts();
        Ok(Self {
            state,
            incoming,
            publisher: principal,
            headers: metadata.into_headers(),
            ended,
            call,
            done: VecDeque::new(),
        })
    }

    /// The report on the next batch, and its number of quotes. A batch is always ingested completely.
    async fn ingest_next(&mut self) -> Result<Option<(FullReport, u64)>, GrpcError> {
        if let Some(done) = self.done.pop_front() {
            return done;
        }
        let Some(batch) = self.next_batch().await? else { return Ok(None) };
        let quotes = batch.len() as u64;
        if self.state.pubsub.admit().is_err() {
            self.call.with_deadline(wait_for_capacity(&self.state)).await?;
        }
        let mut first = pin!(self.offer(batch));
        let report = match poll_immediate(&mut first).await {
            Some(report) => report,
            None => join(first, self.ingest_arrived()).await.0,
        };
        Ok(Some((report, quotes)))
    }

    /// Ingests the batches that have arrived already, while an earlier one waits for other nodes. Otherwise a stream could bring only one batch for each
    /// round trip between nodes. All of them are answered before the stream continues, so a client that does not read its responses delays no other.
    async fn ingest_arrived(&mut self) {
        let mut offered = Vec::new();
        let mut quotes = 0;
        let mut end = None;
        while offered.len() < BATCHES_AT_ONCE && quotes < QUOTES_AT_ONCE && self.state.pubsub.admit().is_ok() {
            match poll_immediate(self.next_batch()).await {
                None => break,
                Some(Ok(Some(batch))) => {
                    let length = batch.len() as u64;
                    quotes += length;
                    offered.push(self.offer(batch).map(move |report| Ok(Some((report, length)))));
                }
                Some(ended) => {
                    end = Some(ended.map(|_| None));
                    break;
                }
            }
        }
        self.done.extend(join_all(offered).await.into_iter().chain(end));
    }

    fn offer(&mut self, batch: Batch) -> impl Future<Output = FullReport> + use<> {
        // The header belongs to the call, which can have any number of batches.
        let headers = std::mem::take(&mut self.headers);
        publish(&self.state.market, self.state.traces.as_deref(), &self.publisher, &headers, batch)
    }

    /// Safe to cancel.
    async fn next_batch(&mut self) -> Result<Option<Batch>, GrpcError> {
        // `ended` comes first, so that it also ends the stream of a publisher that always has another batch ready.
        let next = tokio::select! {
            biased;
            error = &mut self.ended => return Err(error),
            next = self.incoming.message() => next?,
        };
        next.transpose()
    }
}

/// Waits until the node drains, the credential ends or the deadline of the call passes. `reason` is the code for an expired credential.
async fn ended(
    cancelled: CancellationToken,
    expires_at: Option<Instant>,
    reason: &'static str,
    rights: Option<RightsWatch>,
    call: Call,
) -> GrpcError {
    let expired = async {
        match expires_at {
            Some(time) => tokio::time::sleep_until(time.into()).await,
            None => std::future::pending().await,
        }
    };
    let revoked =
        std::future::poll_fn(|context| rights.as_ref().map_or(Poll::Pending, |rights| rights.poll_end(context)));
    tokio::select! {
        biased;
        () = cancelled.cancelled() => GrpcError::draining(),
        () = expired => expired_error(reason),
        end = revoked => StreamEnd::Revoked(end).into(),
        () = call.deadline() => GrpcError::deadline(),
    }
}

fn expired_error(reason: &'static str) -> GrpcError {
    GrpcError::new(Code::Unauthenticated, reason, "the key or token has expired; get a new one and publish again")
}

/// Waits while the node is overloaded. During this time the flow control of HTTP/2 slows the publisher down. After the timeout the market
/// rejects the quotes as busy.
async fn wait_for_capacity(state: &Node) -> Result<(), GrpcError> {
    let deadline = tokio::time::Instant::now() + BUSY_TIMEOUT;
    let mut random = fastrand::Rng::new();
    let mut attempts = 0;
    while state.pubsub.admit().is_err() && tokio::time::Instant::now() < deadline {
        let pause = tokio::time::sleep(BUSY_PAUSES.delay(attempts, &mut random));
        state.lifecycle.frontend.cancelled().run_until_cancelled(pause).await.ok_or_else(GrpcError::draining)?;
        attempts += 1;
    }
    Ok(())
}

/// The counts of a stream of batches.
#[derive(Default)]
struct Total {
    answer: pb::PublishResponse,
    quotes: u64,
}

impl Total {
    /// Adds the report of a batch with this number of quotes.
    fn add(&mut self, report: FullReport, quotes: u64) {
        self.answer.accepted += report.accepted;
        self.answer.without_bar += report.without_bar;
        self.answer.rejected_total += report.rejected.len() as u64;
        let room = REJECTIONS_MAX.saturating_sub(self.answer.rejected.len());
        let before = self.quotes;
        self.answer.rejected.extend(report.rejected.iter().take(room).map(|rejected| rejection(rejected, before)));
        self.quotes += quotes;
    }
}

fn rejection(Rejected { index, rejection }: &Rejected, before: u64) -> pb::Rejection {
    pb::Rejection {
        index: before + u64::from(*index),
        error: rejection.to_string(),
        code: rejection.code().to_owned(),
        retryable: rejection.retryable(),
    }
}
