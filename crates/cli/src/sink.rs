//! Sends the quotes of a replay to a server, over HTTP or gRPC.

use std::{
    collections::BTreeMap,
    fmt,
    hash::{BuildHasher as _, RandomState},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use futures_util::stream;
use tickwire_feeds::{BookOptions, Offered, QuoteSink, Refusal, SinkError};
use tickwire_proto::v1::{PublishRequest, PublishResponse, market_service_client::MarketServiceClient};
use tickwire_quotes::{PriceRange, Quote};
use tokio::sync::mpsc;
use tonic::{Code, Request, Streaming, metadata::MetadataValue, transport::Endpoint};

use crate::{
    failure::Failure,
    notices::NoticeTally,
    remote::{CaArg, ContentType, HttpPublisher, Protocol, PublishResult, RejectedQuote, Url},
    wire,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a batch may take, including the owners of its symbols.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Largest number of rejection reasons that are counted separately. A server has fewer.
const REASONS_MAX: usize = 64;

/// A server that receives quotes.
pub(crate) struct ServerSink {
    transport: Transport,
    books: Option<BookOptions>,
    state: Mutex<SinkState>,
}

enum Transport {
    Http(HttpPublisher),
    /// Only one batch is sent at a time, so that the quotes of a symbol stay in order.
    Grpc(Box<tokio::sync::Mutex<GrpcStream>>),
}

/// What the command reports at the end.
#[derive(Default)]
struct SinkState {
    failure: Option<Failure>,
    reasons: BTreeMap<String, Reason>,
    duplicates: u64,
    notices: NoticeTally,
}

/// A rejection reason with an example.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reason {
    pub(crate) count: u64,
    pub(crate) example: String,
}

/// The connection has failed. [`ServerSink::failure`] has the reason.
#[derive(Debug)]
struct ConnectionFailed;

impl fmt::Display for ConnectionFailed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the connection to the server has failed")
    }
}

impl std::error::Error for ConnectionFailed {}

impl ServerSink {
    /// Connects to a server. The scheme of the URL selects HTTP or gRPC.
    pub(crate) async fn connect(url: &Url, key: Option<String>, ca: &CaArg) -> Result<Self, Failure> {
        let transport = match url.protocol() {
            Protocol::Http => Transport::Http(HttpPublisher::new(url, key, ca).await?),
            Protocol::Grpc => Transport::Grpc(Box::new(tokio::sync::Mutex::new(GrpcStream::connect(url, key).await?))),
        };
        Ok(Self { transport, books: None, state: Mutex::default() })
    }

    /// Chooses whether it wants the depth of recorded streams.
    pub(crate) fn with_books(self, books: bool) -> Self {
        Self { books: books.then(BookOptions::default), ..self }
    }

    /// Returns the reason of a failed connection, once.
    pub(crate) fn failure(&self) -> Option<Failure> {
        self.state().failure.take()
    }

    /// The rejection reasons by their stable code.
    pub(crate) fn reasons(&self) -> BTreeMap<String, Reason> {
        self.state().reasons.clone()
    }

    /// The number of accepted records that the server already had. Only HTTP reports them.
    pub(crate) fn duplicates(&self) -> u64 {
        self.state().duplicates
    }

    /// Shows warnings about the recordings, and keeps them with those of the server.
    pub(crate) fn warn(&self, warnings: Vec<String>) {
        self.state().notices.warn(warnings);
    }

    pub(crate) fn notices(&self) -> NoticeTally {
        self.state().notices.clone()
    }

    fn state(&self) -> std::sync::MutexGuard<'_, SinkState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn count_rejection(&self, quotes: &[Quote], rejected_quote: &RejectedQuote) {
        let reasons = &mut self.state().reasons;
        if let Some(reason) = reasons.get_mut(&rejected_quote.code) {
            reason.count += 1;
        } else if reasons.len() < REASONS_MAX {
            let symbol = quotes.get(rejected_quote.index).map_or("?", |quote| quote.symbol().as_str());
            let example = format!("{symbol}: {}", rejected_quote.error);
            reasons.insert(rejected_quote.code.clone(), Reason { count: 1, example });
        }
    }
}

impl QuoteSink for ServerSink {
    async fn offer(&self, quotes: Vec<Quote>) -> Result<Offered, SinkError> {
        let sent = match &self.transport {
            Transport::Http(publisher) => {
                let lines: Vec<String> =
                    quotes.iter().map(|quote| wire::quote_json(quote, PriceRange::Signed).to_string()).collect();
                publisher.send(ContentType::Ndjson, Bytes::from(lines.join("\n")), quotes.len()).await
            }
            Transport::Grpc(stream) => stream.lock().await.send(&quotes).await,
        };
        let report = sent.map_err(|failure| {
            self.state().failure = Some(failure);
            SinkError::from(Box::<dyn std::error::Error + Send + Sync>::from(ConnectionFailed))
        })?;
        self.state().duplicates += report.duplicates;
        self.state().notices.add(report.notices.clone());
        let mut refusals = Vec::new();
        for rejected_quote in report.rejected.iter().filter(|rejected_quote| !rejected_quote.retryable) {
            self.count_rejection(&quotes, rejected_quote);
            let record = quotes.get(rejected_quote.index).filter(|quote| quote.book().is_some());
            refusals.extend(record.map(|record| (record.symbol().clone(), Refusal::of_code(&rejected_quote.code))));
        }
        Ok(Offered { refusals, ..split_by_retry(quotes, &report) })
    }

    fn books(&self) -> Option<&BookOptions> {
        self.books.as_ref()
    }

    /// The name is random, so that two replays never write one book.
    fn book_publisher(&self, feed: &str) -> String {
        format!("{feed}-{:016x}", RandomState::new().hash_one(feed))
    }
}

/// Separates quotes that are to be sent again from quotes that were rejected for good.
fn split_by_retry(quotes: Vec<Quote>, report: &PublishResult) -> Offered {
    let is_retryable = |index: usize| {
        report.rejected.iter().any(|rejected_quote| rejected_quote.retryable && rejected_quote.index == index)
    };
    let rest: Vec<Quote> =
        quotes.into_iter().enumerate().filter(|(index, _)| is_retryable(*index)).map(|(_, quote)| quote).collect();
    let rejected = report.rejected.iter().filter(|rejected_quote| !rejected_quote.retryable).count() as u64;
    Offered { accepted: report.accepted, rejected, rest, retry_after: report.retry_after, refusals: Vec::new() }
}

/// A gRPC stream that acknowledges each batch.
struct GrpcStream {
    address: String,
    requests: mpsc::Sender<PublishRequest>,
    responses: Streaming<PublishResponse>,
    /// An interrupted replay leaves an answer unread, and then marks its books as stale.
    awaits_answer: bool,
}

impl GrpcStream {
    async fn connect(url: &Url, key: Option<String>) -> Result<Self, Failure> {
        let address = url.to_string();
        let endpoint = Endpoint::from_shared(url.grpc_origin()?)
            .map_err(|error| Failure::usage(format!("--to {address}: {error}")))?
            .connect_timeout(CONNECT_TIMEOUT)
            .tcp_nodelay(true);
        let channel = endpoint.connect().await.map_err(|error| {
            let cause = std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string);
            Failure::Unreachable(format!("cannot connect to {address}: {cause}; is the server running?"))
        })?;
        let (requests, receiver) = mpsc::channel(1);
        let outgoing = stream::unfold(receiver, async |mut receiver: mpsc::Receiver<PublishRequest>| {
            receiver.recv().await.map(|request| (request, receiver))
        });
        let mut request = Request::new(outgoing);
        if let Some(key) = key {
            let value: MetadataValue<_> = format!("Bearer {key}")
                .parse()
                .map_err(|_| Failure::usage("--key contains characters that are not allowed in a header"))?;
            request.metadata_mut().insert("authorization", value);
        }
        let opened = MarketServiceClient::new(channel).publish_acked(request).await;
        let responses = opened.map_err(|status| status_error(&address, &status))?.into_inner();
        Ok(Self { address, requests, responses, awaits_answer: false })
    }

    async fn send(&mut self, quotes: &[Quote]) -> Result<PublishResult, Failure> {
        if self.awaits_answer {
            self.answer().await?;
        }
        // If the stream is closed, the response has the reason.
        let _ = self.requests.send(wire::publish_request(quotes)).await;
        self.awaits_answer = true;
        self.answer().await
    }

    async fn answer(&mut self) -> Result<PublishResult, Failure> {
        let answer = tokio::time::timeout(ANSWER_TIMEOUT, self.responses.message()).await;
        self.awaits_answer = false;
        match answer {
            Ok(Ok(Some(response))) => Ok(wire::publish_result(response)),
            Ok(Ok(None)) => Err(Failure::failed(format!("{}: the server closed the stream", self.address))),
            Ok(Err(status)) => Err(status_error(&self.address, &status)),
            Err(_) => Err(Failure::failed(format!("{}: no response within {ANSWER_TIMEOUT:?}", self.address))),
        }
    }
}

fn status_error(address: &str, status: &tonic::Status) -> Failure {
    let text = format!("{address}: {}: {}", status.code(), status.message());
    match status.code() {
        Code::Unavailable => Failure::Unreachable(text),
        // These are the codes of a client that receives a response other than gRPC.
        Code::Internal | Code::Unknown | Code::Unimplemented => {
            Failure::failed(format!("{text}\nexpected the port of listen.grpc, by default 4001"))
        }
        _ => Failure::failed(text),
    }
}

#[cfg(test)]
mod tests {
    use tickwire_quotes::{QuoteFields, Symbol};

    use super::*;

    #[test]
    fn retryable_quotes_keep_their_order() {
        let quote = |symbol: &str| {
            let mut fields = QuoteFields::new(Symbol::new(symbol).unwrap());
            fields.bid = Some("1".parse().unwrap());
            Quote::new(fields).unwrap()
        };
        let rejected_quote =
            |index, retryable| RejectedQuote { index, error: "no".to_owned(), code: "c".to_owned(), retryable };
        let rejected_quote = vec![rejected_quote(3, true), rejected_quote(0, false), rejected_quote(1, true)];
        let report = PublishResult { accepted: 1, rejected: rejected_quote, ..PublishResult::default() };
        let offered = split_by_retry(vec![quote("A"), quote("B"), quote("C"), quote("D")], &report);
        let rest: Vec<_> = offered.rest.iter().map(|quote| quote.symbol().as_str()).collect();
        assert_eq!((rest, offered.accepted, offered.rejected), (vec!["B", "D"], 1, 1));
    }

    #[tokio::test]
    async fn grpcs_is_refused_instead_of_sent_in_clear_text() {
        let url = Url::parse("grpcs://127.0.0.1:4001").unwrap();
        let refused = GrpcStream::connect(&url, Some("key".to_owned())).await.err().unwrap();
        assert!(matches!(&refused, Failure::Usage(message) if message.contains("https://")), "{refused:?}");
    }
}
