//! The report on a batch.

use futures_util::future::BoxFuture;

use crate::{Rejected, Rejection};

/// The code for a trade that no second node and no store has confirmed in time.
pub const NOT_COMMITTED: &str = "not_committed";

/// The result of a batch, after the owners of all its symbols have answered.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IngestReport {
    /// The number of accepted quotes, duplicates included. Their owners have stamped them, and committed the trades.
    pub accepted: u64,
    /// The number of accepted quotes that were duplicates and changed nothing.
    pub duplicates: u64,
    /// The number of accepted quotes that should be in a bar, and are in none.
    pub without_bar: u64,
    /// The rejected quotes in order.
    pub rejected: Vec<Rejected>,
}

impl IngestReport {
    /// Whether a quote was rejected because the node is at capacity. The publisher should slow down.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.rejected.iter().any(|rejected| rejected.rejection == Rejection::Busy)
    }

    /// The report for a publisher that cannot resend. Its trades are applied, and are committed as soon as that is
    /// possible.
    #[must_use]
    pub fn with_uncommitted(mut self) -> Self {
        let uncommitted = self.rejected.extract_if(.., |rejected| rejected.rejection.code() == NOT_COMMITTED).count();
        self.accepted += uncommitted as u64;
        self
    }

    /// Adds the report on a part of the batch.
    pub(crate) fn add(&mut self, part: Self) {
        self.accepted += part.accepted;
        self.duplicates += part.duplicates;
        self.without_bar += part.without_bar;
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
    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U + Send + 'static) -> Answer<U>
    where
        T: 'static,
    {
        match self {
            Self::Ready(answer) => Answer::Ready(convert(answer)),
            Self::Waiting(answer) => Answer::Waiting(Box::pin(async move { convert(answer.await) })),
        }
    }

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
