//! Batches of quotes and the reports on them.

use futures_util::future::BoxFuture;
use smallvec::{SmallVec, smallvec};
use smol_str::SmolStr;
use tickwire_pubsub::TraceContext;

use crate::{Quote, Rejection};

/// A quote and its index in the publisher's batch.
#[derive(Debug, Clone)]
pub(crate) struct Indexed {
    pub(crate) index: u32,
    pub(crate) quote: Quote,
}

/// The quotes of a batch, grouped by shard with a counting sort that keeps their order.
pub(crate) struct ShardBatches {
    /// The positions of the quotes, shard by shard.
    positions: SmallVec<[u32; 8]>,
    /// The end of each shard's part.
    ends: SmallVec<[usize; 8]>,
}

impl ShardBatches {
    /// `shards` has the shard of each quote.
    pub(crate) fn new(shards: impl Iterator<Item = usize>) -> Self {
        let shards: SmallVec<[usize; 8]> = shards.collect();
        let mut ends: SmallVec<[usize; 8]> = smallvec![0; shards.iter().max().map_or(0, |last| last + 1)];
        shards.iter().for_each(|&shard| ends[shard] += 1);
        // Each end begins as the start of its part, and moves on with every quote.
        ends.iter_mut().fold(0, |start, count| start + std::mem::replace(count, start));
        let mut positions: SmallVec<[u32; 8]> = smallvec![0; shards.len()];
        for (&shard, position) in shards.iter().zip(0..) {
            positions[ends[shard]] = position;
            ends[shard] += 1;
        }
        Self { positions, ends }
    }

    /// The positions of the quotes for each shard that gets any.
    pub(crate) fn by_shard(&self) -> impl Iterator<Item = (usize, &[u32])> {
        let starts = std::iter::once(&0).chain(&self.ends);
        let parts = starts.zip(&self.ends).map(|(&start, &end)| &self.positions[start..end]);
        parts.enumerate().filter(|(_, positions)| !positions.is_empty())
    }
}

/// The quotes and the invalid records that a publisher sent together, each with its index.
#[derive(Debug, Clone, Default)]
pub struct Batch {
    pub(crate) quotes: Vec<Indexed>,
    pub(crate) rejected: Vec<Rejected>,
    len: u32,
    pub(crate) publisher: Option<SmolStr>,
}

impl Batch {
    /// Creates an empty batch with capacity for this many quotes.
    pub(crate) fn with_capacity(quotes: usize) -> Self {
        Self { quotes: Vec::with_capacity(quotes), ..Self::default() }
    }

    /// Names the publisher in the log and the metrics, for quotes that do not name one themselves.
    #[must_use]
    pub fn published_by(self, name: &str) -> Self {
        Self { publisher: Some(name.into()), ..self }
    }

    /// Makes the way of its first quote to the clients a part of a trace.
    #[must_use]
    pub fn traced(mut self, cause: TraceContext) -> Self {
        if let Some(first) = self.quotes.first_mut() {
            first.quote.set_trace(Some(cause));
        }
        self
    }

    /// Whether the last record is a valid quote.
    pub(crate) fn ends_with_quote(&self) -> bool {
        self.quotes.last().is_some_and(|quote| quote.index + 1 == self.len)
    }

    /// Adds the next record.
    pub fn push(&mut self, quote: Result<Quote, Rejection>) {
        let index = self.len;
        self.len += 1;
        match quote {
            Ok(quote) => self.quotes.push(Indexed { index, quote }),
            Err(rejection) => self.rejected.push(Rejected { index, rejection }),
        }
    }

    /// The number of records, rejected ones included.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len as usize
    }

    /// Whether the batch has no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The valid quotes in order.
    pub fn quotes(&self) -> impl ExactSizeIterator<Item = &Quote> {
        self.quotes.iter().map(|indexed| &indexed.quote)
    }

    /// The invalid records.
    #[must_use]
    pub fn rejected(&self) -> &[Rejected] {
        &self.rejected
    }
}

impl From<Vec<Quote>> for Batch {
    fn from(quotes: Vec<Quote>) -> Self {
        quotes.into_iter().map(Ok).collect()
    }
}

impl FromIterator<Quote> for Batch {
    fn from_iter<I: IntoIterator<Item = Quote>>(quotes: I) -> Self {
        quotes.into_iter().map(Ok).collect()
    }
}

impl FromIterator<Result<Quote, Rejection>> for Batch {
    fn from_iter<I: IntoIterator<Item = Result<Quote, Rejection>>>(quotes: I) -> Self {
        let quotes = quotes.into_iter();
        let mut batch = Self::with_capacity(quotes.size_hint().0);
        quotes.for_each(|quote| batch.push(quote));
        batch
    }
}

/// A quote that was rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejected {
    /// Its index in the publisher's batch, from 0.
    pub index: u32,
    /// The reason.
    pub rejection: Rejection,
}

/// The result of a batch, after the owners of all its symbols have answered.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IngestReport {
    /// The number of accepted quotes, duplicates included. Their owners have stamped them in memory.
    pub accepted: u64,
    /// The number of accepted quotes that were duplicates and changed nothing.
    pub duplicates: u64,
    /// The rejected quotes in order.
    pub rejected: Vec<Rejected>,
}

impl IngestReport {
    /// Whether a quote was rejected because the node is at capacity. The publisher should slow down.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.rejected.iter().any(|rejected| rejected.rejection == Rejection::Busy)
    }

    /// Adds the report on a part of the batch.
    pub(crate) fn add(&mut self, part: Self) {
        self.accepted += part.accepted;
        self.duplicates += part.duplicates;
        self.rejected.extend(part.rejected);
    }

    pub(crate) fn reject(&mut self, index: u32, rejection: Rejection) {
        self.rejected.push(Rejected { index, rejection });
    }
}

/// A result that is available at once if this node owns the symbols, and later if other nodes do.
pub enum Answer<T> {
    /// The result.
    Ready(T),
    /// Resolves to the result within the configured timeout. The request has already been sent, so dropping this only discards the result.
    Waiting(BoxFuture<'static, T>),
}

impl<T> Answer<T> {
    /// Waits for the result.
    pub async fn wait(self) -> T {
        match self {
            Self::Ready(answer) => answer,
            Self::Waiting(answer) => answer.await,
        }
    }
}

impl<T: std::fmt::Debug> std::fmt::Debug for Answer<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Ready(answer) => f.debug_tuple("Ready").field(answer).finish(),
            Self::Waiting(_) => f.write_str("Waiting"),
        }
    }
}
