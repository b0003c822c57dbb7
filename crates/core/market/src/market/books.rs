//! Reads books from the owners of their symbols.

use std::sync::Arc;

use bytes::Bytes;
use tickwire_pubsub::{Lane, NodeId, Part, RequestError};
use tickwire_quotes::{BookBudget, ViewShape};

use super::{Market, trades::RETRY_PAUSE};
use crate::{
    LatestError, Symbol,
    aggregator::books::BookCounts,
    books::{
        follower::{ANSWER_TIMEOUT, BookFollower},
        reading::{BookAnswer, BookQuery},
        wire,
    },
    metrics,
};

/// The most rows in the answer to one request, about 1 MiB.
const ROWS_PER_REQUEST: usize = 20_000;

impl Market {
    /// The error is the answer to all queries.
    async fn request_books(&self, owner: &NodeId, queries: &[BookQuery]) -> Result<Vec<BookAnswer>, BookAnswer> {
        let peers = &self.0.publisher.peers;
        match peers.request(owner, Lane::Bulk, Part::Market, wire::encode_queries(queries), ANSWER_TIMEOUT).await {
            Ok(answer) => wire::decode_answers(answer, queries.len()).map_err(|error| {
                tracing::warn!(%owner, %error, "malformed books from the owner of a symbol");
                BookAnswer::Unreachable
            }),
            Err(RequestError::Full) => Err(BookAnswer::Later),
            Err(RequestError::Unreachable | RequestError::Timeout) => Err(BookAnswer::Unreachable),
        }
    }

    pub(super) fn read_own_books(&self, queries: &[BookQuery]) -> Vec<BookAnswer> {
        // After a pause of this node, another one may have newer books.
        if self.0.peer_state.is_resyncing() {
            return vec![BookAnswer::Later; queries.len()];
        }
        let now = self.0.publisher.clock.now();
        queries.iter().map(|query| self.shard(&query.symbol).lock().read_book(query, now)).collect()
    }

    pub(super) fn report_books(&self) {
        let bytes = self.0.budget.books.bytes();
        let mut counts = BookCounts::default();
        if bytes > 0 {
            let now = self.0.publisher.clock.now();
            self.0.shards.iter().for_each(|shard| shard.lock().count_books(&mut counts, now));
        }
        metrics::books(counts.live, counts.stale, bytes);
    }

    /// The memory for books. Configure it before the first record arrives.
    #[must_use]
    pub fn book_budget(&self) -> Arc<BookBudget> {
        Arc::clone(&self.0.budget.books)
    }

    /// Asks another node, or else this one. Returns one answer for each query. [`Market::owner_elsewhere`] names the
    /// node.
    pub async fn read_books(&self, owner: Option<&NodeId>, queries: &[BookQuery]) -> Vec<BookAnswer> {
        let Some(owner) = owner else { return self.read_own_books(queries) };
        let depth = queries.iter().map(BookQuery::depth).fold(1, usize::max);
        let mut answers = Vec::with_capacity(queries.len());
        for some in queries.chunks(ROWS_PER_REQUEST.div_ceil(depth)) {
            match self.request_books(owner, some).await {
                Ok(more) => answers.extend(more),
                Err(answer) => {
                    answers.resize(queries.len(), answer);
                    break;
                }
            }
        }
        answers
    }

    /// One view as JSON, from the owner. Without a book, it has no levels and the reason `no_book`.
    ///
    /// # Errors
    /// If the symbol is not accepted, or its owner does not answer in time.
    pub async fn read_book(&self, symbol: Symbol, shape: ViewShape) -> Result<Bytes, LatestError> {
        self.check_accepted(&symbol)?;
        let asked = self.0.publisher.clock.now().instant;
        let mut follower = BookFollower::new(symbol, shape, asked);
        let ask = async {
            loop {
                let owner = self.owner_elsewhere(follower.symbol());
                match self.read_books(owner.as_ref(), &[follower.query()]).await.pop() {
                    Some(answer @ (BookAnswer::Book(_) | BookAnswer::NoBook)) => return answer,
                    _ => tokio::time::sleep(RETRY_PAUSE).await,
                }
            }
        };
        let answer = tokio::time::timeout(self.0.config.owner_timeout, ask).await;
        follower.apply(answer.map_err(|_| LatestError::OwnerUnreachable)?, asked);
        Ok(follower.to_json())
    }
}
