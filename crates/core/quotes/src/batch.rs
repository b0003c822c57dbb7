//! Batches of quotes.

use smol_str::SmolStr;
use tickwire_pubsub::TraceContext;

use crate::{Quote, Rejection, decode::notes::OtherKeys, named::FieldNames};

/// A quote and its index in the publisher's batch.
#[derive(Debug, Clone)]
pub struct Indexed {
    /// The index, from 0.
    pub index: u32,
    /// The quote.
    pub quote: Quote,
}

/// The content of a [`Batch`], which the market takes apart without a copy.
#[derive(Debug)]
pub struct BatchParts {
    /// The valid quotes in order.
    pub quotes: Vec<Indexed>,
    /// The invalid records.
    pub rejected: Vec<Rejected>,
    /// The name from [`Batch::published_by`].
    pub publisher: Option<SmolStr>,
    /// The notices in order. One about an invalid record has the index of that record.
    pub notices: Vec<Indexed>,
    /// See [`Batch::never_resent`].
    pub is_never_resent: bool,
}

impl From<Batch> for BatchParts {
    #[inline]
    fn from(batch: Batch) -> Self {
        let Batch { quotes, rejected, publisher, notices, is_never_resent, .. } = batch;
        Self { quotes, rejected, publisher, notices, is_never_resent }
    }
}

/// Puts the notices of a batch in their places among its quotes.
#[inline]
pub fn insert_notices(quotes: &mut Vec<Indexed>, notices: Vec<Indexed>) {
    if !notices.is_empty() {
        quotes.extend(notices);
        quotes.sort_by_key(|record| record.index);
    }
}

/// The quotes and the invalid records that a publisher sent together, each with its index.
#[derive(Debug, Clone, Default)]
pub struct Batch {
    pub(crate) quotes: Vec<Indexed>,
    pub(crate) rejected: Vec<Rejected>,
    pub(crate) notices: Vec<Indexed>,
    len: u32,
    pub(crate) other_keys: OtherKeys,
    publisher: Option<SmolStr>,
    is_never_resent: bool,
}

impl Batch {
    /// Says that its source cannot send trades again, so that it need not wait until they can survive a crash.
    #[must_use]
    pub fn never_resent(self) -> Self {
        Self { is_never_resent: true, ..self }
    }

    /// Creates an empty batch with capacity for this many quotes.
    pub(crate) fn with_capacity(quotes: usize) -> Self {
        Self { quotes: Vec::with_capacity(quotes), ..Self::default() }
    }

    /// The same for JSON with these named fields.
    pub(crate) fn reading(names: &FieldNames, quotes: usize) -> Self {
        Self { other_keys: OtherKeys::of(names), ..Self::with_capacity(quotes) }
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
    #[inline]
    pub fn push(&mut self, quote: Result<Quote, Rejection>) {
        let index = self.len;
        self.len += 1;
        match quote {
            Ok(quote) => {
                let list = if quote.notice().is_some() { &mut self.notices } else { &mut self.quotes };
                list.push(Indexed { index, quote });
            }
            Err(rejection) => self.rejected.push(Rejected { index, rejection }),
        }
    }

    /// Adds the notice about the last record, if that was rejected.
    #[inline]
    pub(crate) fn note_refusal(&mut self, notice: impl FnOnce(&Rejection) -> Option<Quote>) {
        if let Some(Rejected { index, rejection }) = self.rejected.last().filter(|last| last.index + 1 == self.len) {
            self.notices.extend(notice(rejection).map(|quote| Indexed { index: *index, quote }));
        }
    }

    /// The number of records, rejected ones included.
    #[inline]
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
