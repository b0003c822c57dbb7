//! Publishes over gRPC.
//!
//! The thread that publishes also drives the stream. Its runtime only runs while something is sent or awaited, so no quote waits until
//! another thread wakes up.
#![expect(clippy::disallowed_methods, reason = "the publisher owns the answers and waits for them")]

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use bytes::{BufMut as _, Bytes, BytesMut};
use futures_util::stream;
use prost::Message as _;
use tickwire_proto::v1::PublishResponse;
use tokio::{
    runtime::Runtime,
    sync::{Semaphore, mpsc},
    task::JoinHandle,
};
use tonic::{
    Request, Status,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    metadata::MetadataValue,
    transport::{Channel, Endpoint},
};

use crate::{
    BenchError,
    adapter::{DueQuote, PublishOutcome, Publisher, PublisherOptions},
    payload::QuoteBuilder,
    precise_sleep,
    report::record,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Largest number of batches that wait for the connection. It is enough to keep the connection busy, and small enough to notice when it is
/// full.
const QUEUED_MAX: usize = 16;

/// Largest number of unacknowledged batches.
const WINDOW: usize = 64;

/// How often the runtime must run its tasks to move a message from the queue through HTTP/2 to the kernel.
const TURNS: usize = 4;

/// The largest delay of a timer of the runtime.
const TIMER_DELAY_MAX: Duration = Duration::from_millis(3);

/// Publishes over one gRPC stream.
pub(crate) struct GrpcPublisher {
    runtime: Runtime,
    address: String,
    builder: QuoteBuilder,
    buffer: BytesMut,
    /// `None` after the last batch.
    requests: Option<mpsc::Sender<Bytes>>,
    /// Ends when the server has acknowledged all batches, or the stream is lost.
    answers: Option<JoinHandle<Result<PublishOutcome, Status>>>,
    acknowledged: Option<Arc<Acknowledged>>,
}

/// Batches that wait for their acknowledgement.
struct Acknowledged {
    window: Semaphore,
    sent: Mutex<VecDeque<Instant>>,
}

impl GrpcPublisher {
    /// Opens a stream to `origin`, such as `http://127.0.0.1:4001`.
    ///
    /// # Errors
    /// If the server cannot be reached or refuses the stream.
    pub(crate) fn open(origin: &str, key: Option<&str>, options: &PublisherOptions) -> Result<Self, BenchError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(BenchError::machine("start a runtime"))?;
        let address = origin.to_owned();
        let endpoint = Endpoint::from_shared(address.clone()).map_err(|error| BenchError::Option(error.to_string()))?;
        let connected = runtime.block_on(endpoint.connect_timeout(CONNECT_TIMEOUT).tcp_nodelay(true).connect());
        let channel = connected.map_err(|error| {
            let problem = std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string);
            BenchError::Unreachable { address: address.clone(), problem }
        })?;
        let (requests, receiver) = mpsc::channel::<Bytes>(QUEUED_MAX);
        let outgoing = stream::unfold(receiver, async |mut receiver| {
            let message = receiver.recv().await?;
            Some((message, receiver))
        });
        let mut request = Request::new(outgoing);
        if let Some(key) = key {
            let value: MetadataValue<_> = format!("Bearer {key}").parse().map_err(|_| {
                BenchError::Option("the API key contains characters that are not allowed in a header".to_owned())
            })?;
            request.metadata_mut().insert("authorization", value);
        }
        let acknowledged = options
            .acknowledged
            .then(|| Arc::new(Acknowledged { window: Semaphore::new(WINDOW), sent: Mutex::default() }));
        let client = Grpc::new(channel);
        let answers = match &acknowledged {
            Some(acknowledged) => {
                let acknowledged = acknowledged.clone();
                runtime.spawn(async move {
                    let outcome = answered(client, request, &acknowledged).await;
                    // Wake up a sender that waits for an acknowledgement.
                    acknowledged.window.close();
                    outcome
                })
            }
            None => runtime.spawn(answered_once(client, request)),
        };
        let builder = QuoteBuilder::new(options.payload);
        let (requests, answers) = (Some(requests), Some(answers));
        let mut publisher =
            Self { runtime, address, builder, buffer: BytesMut::new(), requests, answers, acknowledged };
        // Wait briefly, so that an invalid API key is reported before the first quote is due.
        publisher.wait_until(Instant::now() + 2 * TIMER_DELAY_MAX)?;
        Ok(publisher)
    }

    /// The reason why the stream ended, if it did.
    fn lost(&mut self) -> Option<BenchError> {
        let answers = self.answers.take_if(|answers| answers.is_finished())?;
        Some(match self.runtime.block_on(answers) {
            Ok(Err(status)) => refused(&self.address, &status),
            Ok(Ok(_)) => ended(&self.address),
            Err(panic) => std::panic::resume_unwind(panic.into_panic()),
        })
    }
}

impl Publisher for GrpcPublisher {
    fn send(&mut self, batch: &[DueQuote]) -> Result<(), BenchError> {
        for due in batch {
            // Each quote is encoded as an element of `PublishRequest.quotes`.
            prost::encoding::message::encode(1, self.builder.quote(due), &mut self.buffer);
        }
        let message = self.buffer.split().freeze();
        let Some(requests) = &self.requests else { return Err(ended(&self.address)) };
        let sent = self.runtime.block_on(async {
            if let Some(acknowledged) = &self.acknowledged {
                let permit = acknowledged.window.acquire().await.map_err(|_| ())?;
                permit.forget();
                acknowledged.sent.lock().unwrap_or_else(PoisonError::into_inner).push_back(Instant::now());
            }
            requests.send(message).await.map_err(|_| ())?;
            for _ in 0..TURNS {
                tokio::task::yield_now().await;
            }
            Ok::<_, ()>(())
        });
        match sent {
            Ok(()) => Ok(()),
            Err(()) => {
                self.runtime.block_on(async { tokio::time::sleep(TIMER_DELAY_MAX).await });
                Err(self.lost().unwrap_or_else(|| ended(&self.address)))
            }
        }
    }

    fn wait_until(&mut self, time: Instant) -> Result<(), BenchError> {
        let left = time.saturating_duration_since(Instant::now());
        if self.acknowledged.is_some() {
            // Only acknowledgements are measured, so the quotes need no precise timing.
            if !left.is_zero() {
                self.runtime.block_on(async { tokio::time::sleep_until(time.into()).await });
            }
        } else {
            if left > TIMER_DELAY_MAX {
                self.runtime.block_on(async { tokio::time::sleep_until((time - TIMER_DELAY_MAX).into()).await });
            }
            precise_sleep::sleep_until(time);
        }
        match self.lost() {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    fn wait_for_acks(&mut self, open: usize, timeout: Duration) -> Result<(), BenchError> {
        let Some(acknowledged) = &self.acknowledged else { return Ok(()) };
        let free = u32::try_from(WINDOW.saturating_sub(open)).expect("the window is small");
        let freed = async { acknowledged.window.acquire_many(free).await.map(drop) };
        let waited = self.runtime.block_on(async { tokio::time::timeout(timeout, freed).await });
        match waited {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(self.lost().unwrap_or_else(|| ended(&self.address))),
            Err(_) => Err(BenchError::TimedOut(format!("a batch was not acknowledged within {timeout:?}"))),
        }
    }

    fn finish(mut self: Box<Self>, timeout: Duration) -> Result<PublishOutcome, BenchError> {
        self.requests = None;
        let Some(answers) = self.answers.take() else { return Err(ended(&self.address)) };
        match self.runtime.block_on(async { tokio::time::timeout(timeout, answers).await }) {
            Ok(Ok(Ok(outcome))) => Ok(outcome),
            Ok(Ok(Err(status))) => Err(refused(&self.address, &status)),
            Ok(Err(panic)) => std::panic::resume_unwind(panic.into_panic()),
            Err(_) => Err(BenchError::TimedOut(format!("not all quotes were acknowledged within {timeout:?}"))),
        }
    }
}

fn refused(address: &str, status: &Status) -> BenchError {
    let problem = match std::error::Error::source(status) {
        // The status was created by the client, not by the server.
        Some(cause) => format!("the connection was lost: {cause}"),
        None => format!("{}: {}", status.code(), status.message()),
    };
    BenchError::Refused { address: address.to_owned(), problem }
}

fn ended(address: &str) -> BenchError {
    BenchError::Refused { address: address.to_owned(), problem: "the server closed the stream".to_owned() }
}

/// Calls `Publish`, whose response at the end counts all quotes.
async fn answered_once(
    mut client: Grpc<Channel>,
    request: Request<impl futures_util::Stream<Item = Bytes> + Send + 'static>,
) -> Result<PublishOutcome, Status> {
    ready(&mut client).await?;
    let path = http::uri::PathAndQuery::from_static("/tickwire.v1.MarketService/Publish");
    let answer = client.client_streaming(request, path, Raw).await?.into_inner();
    let mut outcome = PublishOutcome::new();
    add(&mut outcome, answer);
    Ok(outcome)
}

/// Calls `PublishAcked`, which acknowledges each batch.
async fn answered(
    mut client: Grpc<Channel>,
    request: Request<impl futures_util::Stream<Item = Bytes> + Send + 'static>,
    acknowledged: &Acknowledged,
) -> Result<PublishOutcome, Status> {
    ready(&mut client).await?;
    let path = http::uri::PathAndQuery::from_static("/tickwire.v1.MarketService/PublishAcked");
    let mut answers = client.streaming(request, path, Raw).await?.into_inner();
    let mut outcome = PublishOutcome::new();
    while let Some(answer) = answers.message().await? {
        add(&mut outcome, answer);
        acknowledged.window.add_permits(1);
        let sent = acknowledged.sent.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
        if let Some(sent) = sent {
            record(&mut outcome.acknowledged, sent.elapsed());
        }
    }
    Ok(outcome)
}

async fn ready(client: &mut Grpc<Channel>) -> Result<(), Status> {
    client.ready().await.map_err(|error| Status::unavailable(error.to_string()))
}

fn add(outcome: &mut PublishOutcome, answer: PublishResponse) {
    outcome.accepted += answer.accepted;
    outcome.rejected += answer.rejected_total.max(answer.rejected.len() as u64);
    if outcome.reason.is_none() {
        outcome.reason = answer.rejected.into_iter().next().map(|rejection| rejection.error);
    }
}

/// Sends messages that are already encoded. Building each message from structures would make the bench the bottleneck.
#[derive(Debug, Clone, Copy, Default)]
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = PublishResponse;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        to.put(item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = PublishResponse;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<PublishResponse>, Status> {
        let answer = PublishResponse::decode(from);
        answer.map(Some).map_err(|error| Status::internal(format!("invalid response: {error}")))
    }
}
