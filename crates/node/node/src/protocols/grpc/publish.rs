//! `Publish` and `PublishAcked`: accept batches of quotes and report the rejected ones.

mod buffer_age;
mod window;

use std::{
    collections::VecDeque,
    future::{Ready, poll_fn, ready},
    panic::resume_unwind,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use futures_util::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, Either},
    stream,
};
use http::HeaderMap;
use metrics::counter;
use tickwire_access::{gate, revocations::RevocationWatch};
use tickwire_auth::{Identity, Principal};
use tickwire_market::{Batch, IngestReport, Rejected};
use tickwire_proto::v1 as pb;
use tickwire_runtime::metrics::GRPC_PUBLISH_PAUSES;
use tickwire_timing::Backoff;
use tickwire_topics::reading::streams::StreamEnd;
use tokio::task::{JoinError, JoinHandle};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request};

use self::{buffer_age::BufferAge, window::Window};
use super::{Answers, Incoming, call::Call, codec::SizedBatch, error::GrpcError};
use crate::{
    Node,
    protocols::publish::{REJECTIONS_MAX, publish},
};

/// The pauses while the node is overloaded.
const BUSY_PAUSES: Backoff = Backoff { first: Duration::from_millis(1), cap: Duration::from_millis(50) };
/// How long to wait for an overloaded node before the quotes are rejected.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

/// After so many bytes, about 120 quotes, a stream lets the tasks run that send its quotes and its responses. They wait
/// for the same thread, and meanwhile the owners and the publisher would be idle.
const TURN_BYTES: u64 = 8 << 10;

/// `Publish`: one response at the end of the stream.
pub(super) async fn once(
    state: Arc<Node>,
    request: Request<Incoming<SizedBatch>>,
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
    request: Request<Incoming<SizedBatch>>,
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

/// The batches of a publisher. Later ones are offered while earlier ones wait for their owners.
struct Batches {
    state: Arc<Node>,
    source: Source,
    /// The API key or the user that publishes.
    publisher: Principal,
    headers: HeaderMap,
    call: Call,
    offered: VecDeque<OfferedBatch>,
    window: Window,
    /// How the stream has ended. The publisher learns of it after the reports on all offered batches.
    end: Option<Result<(), GrpcError>>,
}

struct OfferedBatch {
    report: PendingReport,
    quotes: u64,
}

type PendingReport = Either<Ready<Result<IngestReport, JoinError>>, JoinHandle<IngestReport>>;

/// The messages of a publisher. They end with the stream, when the node drains, with the credential, or at the deadline
/// of the call.
struct Source {
    incoming: Incoming<SizedBatch>,
    /// Resolves when the server ends the stream. New timers for each message would cost more than a quote.
    ended: BoxFuture<'static, GrpcError>,
    age: BufferAge,
    /// What the stream has read since it last let other tasks run.
    turn_bytes: u64,
}

impl Batches {
    async fn begin(state: Arc<Node>, request: Request<Incoming<SizedBatch>>, call: Call) -> Result<Self, GrpcError> {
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
            state.settings.watch_revocation(&principal),
            call.clone(),
        ));

        let (metadata, _, incoming) = request.into_parts();
        let now = Instant::now();
        Ok(Self {
            state,
            source: Source { incoming, ended, age: BufferAge::new(now), turn_bytes: 0 },
            publisher: principal,
            headers: metadata.into_headers(),
            call,
            offered: VecDeque::new(),
            window: Window::new(now),
            end: None,
        })
    }

    /// The report on the next batch, and its number of quotes. A batch is always ingested completely.
    async fn ingest_next(&mut self) -> Result<Option<(IngestReport, u64)>, GrpcError> {
        loop {
            let next = if let Some(OfferedBatch { report, quotes }) = self.offered.front_mut() {
                let has_room = self.window.has_room(Instant::now());
                if !has_room && matches!(report, Either::Right(task) if !task.is_finished()) {
                    counter!(GRPC_PUBLISH_PAUSES).increment(1);
                }

                let may_read = has_room && self.end.is_none();
                tokio::select! {
                    biased;
                    report = report => {
                        let report = report.unwrap_or_else(|error| resume_unwind(Box::new(error)));
                        self.window.answered(*quotes, Instant::now());
                        return Ok(self.offered.pop_front().map(|batch| (report, batch.quotes)));
                    }
                    next = self.source.next(), if may_read && self.state.pubsub.admit().is_ok() => next,
                }
            } else if let Some(end) = self.end.take() {
                return end.map(|()| None);
            } else {
                self.source.next().await
            };

            self.end = match next {
                Ok(Some(batch)) => self.admit(batch).await.err().map(Err),
                Ok(None) => Some(Ok(())),
                Err(error) => Some(Err(error)),
            };
        }
    }

    /// Offers a batch when the node has room for it. The time that it has waited counts towards the age of its prices.
    async fn admit(&mut self, SizedBatch { batch, bytes }: SizedBatch) -> Result<(), GrpcError> {
        if self.state.pubsub.admit().is_err() {
            self.call.with_deadline(wait_for_capacity(&self.state)).await?;
        }

        self.source.turn_bytes += bytes;
        let waited = self.source.age.read(bytes, Instant::now());
        self.offer(batch.delayed_by(waited));
        Ok(())
    }

    fn offer(&mut self, batch: Batch) {
        let quotes = batch.len() as u64;
        // The headers can ask for a trace. They belong to the whole call, so only its first batch gets them.
        let headers = std::mem::take(&mut self.headers);
        let report = publish(&self.state.market, self.state.traces.as_deref(), &self.publisher, &headers, batch);

        self.window.sent(quotes);
        self.offered.push_back(OfferedBatch { report: detach(&self.state, report.boxed()), quotes });
    }
}

/// Waits for the owners' responses in a separate task, which goes on if the client cancels its call or stops reading.
/// Otherwise one client could stall others, because the quotes of a moving symbol wait for all earlier responses,
/// whoever the publisher was.
fn detach(node: &Node, mut report: BoxFuture<'static, IngestReport>) -> PendingReport {
    match (&mut report).now_or_never() {
        Some(report) => Either::Left(ready(Ok(report))),
        None => Either::Right(node.lifecycle.frontend.tracker().spawn(report)),
    }
}

impl Source {
    /// Safe to cancel.
    async fn next(&mut self) -> Result<Option<SizedBatch>, GrpcError> {
        if self.turn_bytes >= TURN_BYTES {
            self.turn_bytes = 0;
            tokio::task::yield_now().await;
        }
        poll_fn(|context| self.poll_next(context)).await
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<SizedBatch>, GrpcError>> {
        // `ended` comes first, so that it also ends the stream of a publisher that always has another batch ready.
        if let Poll::Ready(error) = self.ended.poll_unpin(context) {
            return Poll::Ready(Err(error));
        }

        let next = self.age.poll_buffer(context, |context| self.incoming.poll_next_unpin(context));
        if next.is_pending() {
            self.turn_bytes = 0;
        }
        next.map(|next| next.transpose()?.transpose())
    }
}

/// Waits until the node drains, the credential ends or the deadline of the call passes. `reason` is the code for an
/// expired credential.
async fn ended(
    cancelled: CancellationToken,
    expires_at: Option<Instant>,
    reason: &'static str,
    revocation: Option<RevocationWatch>,
    call: Call,
) -> GrpcError {
    let expired = async {
        match expires_at {
            Some(time) => tokio::time::sleep_until(time.into()).await,
            None => std::future::pending().await,
        }
    };
    let revoked = poll_fn(|context| revocation.as_ref().map_or(Poll::Pending, |watch| watch.poll_end(context)));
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

/// Waits while the node is overloaded. During this time the flow control of HTTP/2 slows the publisher down. After the
/// timeout the market rejects the quotes as busy.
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
    fn add(&mut self, report: IngestReport, quotes: u64) {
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
