//! Decides where a reader starts: at the committed offset, unless an operator has moved it or the partition has other
//! records than before.

use std::time::Duration;

use tickwire_connectors::{BrokerError, BrokerKind, OpenPartition, Partition, Start};
use tokio::time::Instant;

use super::PartitionReader;
use crate::{bookmarks::Bookmark, feed::rewind::Rewind};

/// The longest wait for the record of a bookmark. Compaction can have removed it.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// If no bookmark shows where the new records begin, this many are read again. The old ones among them count as
/// duplicates.
const LOOK_BACK: u64 = 100_000;

/// The shortest time between two resets that a reader follows. In a network partition, a reader on the other side also
/// commits lower offsets.
const RESET_INTERVAL: Duration = Duration::from_mins(1);

impl PartitionReader {
    pub(super) async fn open(&self) -> Result<(OpenPartition, Bookmark), BrokerError> {
        let ordered = self.feed.rewinds.borrow().get(&self.hash).map(|order| order.start);
        let bookmark = if self.partition.has_offsets {
            self.checked_bookmark().await?
        } else {
            // A queue drops messages at its delivery limit, so a reader that would be blocked must not take them.
            self.feed.dead_letters.check(&*self.connection).await?;
            Bookmark::default()
        };
        let (open, committed) = match ordered.or(bookmark.restart()) {
            Some(start) => self.move_to(start).await?,
            None => self.resume(&bookmark).await?,
        };
        if let Some(answer) = ordered.and_then(|_| self.feed.take_rewind(self.hash)?.answer) {
            // The operator may have left.
            let _ = answer.send(self.partition.has_offsets);
        }
        let Partition { topic, index, .. } = &self.partition;
        let feed = &self.feed.config.name;
        tracing::info!(feed, topic, partition = index, offset = open.first, "feed reads a partition");
        self.update(|status| (status.position, status.committed) = (open.first, committed));
        Ok((open, bookmark))
    }

    async fn open_at(&self, start: Start) -> Result<OpenPartition, BrokerError> {
        self.connection.open(&self.partition, &self.feed.config.group, start).await
    }

    /// Opens the partition at its committed offset. Like `move_to` and `resume`, it also returns that offset.
    pub(super) async fn open_at_commit(&self) -> Result<(OpenPartition, Option<u64>), BrokerError> {
        let committed = self.connection.committed(&self.partition, &self.feed.config.group).await?;
        Ok((self.open_at(committed.map_or(self.start, Start::Offset)).await?, committed))
    }

    async fn move_to(&self, start: Start) -> Result<(OpenPartition, Option<u64>), BrokerError> {
        let open = self.open_at(start).await?;
        let first = open.first;
        if let Some(first) = first {
            open.progress.commit(first).await?;
        }
        Ok((open, first))
    }

    async fn resume(&self, bookmark: &Bookmark) -> Result<(OpenPartition, Option<u64>), BrokerError> {
        let (open, committed) = self.open_at_commit().await?;
        let Some((next, first)) = committed.zip(open.first) else { return Ok((open, committed)) };
        if first >= next {
            self.feed.report_expired(&self.partition, first - next);
            return Ok((open, committed));
        }
        drop(open);
        self.feed.report_replaced(&self.partition);
        self.move_to(Start::Offset(first.saturating_sub(LOOK_BACK).max(bookmark.next.min(first)))).await
    }

    /// The bookmark for the records that the partition has now.
    async fn checked_bookmark(&self) -> Result<Bookmark, BrokerError> {
        let node = &self.feed.node;
        let known = node.bookmarks.lock().get(self.hash);
        let bookmark = match known {
            Some(known) if self.has_lost(&known).await? => known.next_generation(),
            Some(known) => known,
            None => self.feed.first_bookmark(&self.partition),
        };
        if bookmark.restarts && known != Some(bookmark) {
            self.feed.report_replaced(&self.partition);
        }
        node.note(Bookmark { noted_us: node.clock.now().unix_us, ..bookmark });
        Ok(bookmark)
    }

    /// Whether the partition ends before the record of a bookmark, or has another one in its place.
    async fn has_lost(&self, bookmark: &Bookmark) -> Result<bool, BrokerError> {
        let Some(offset) = bookmark.next.checked_sub(1) else { return Ok(false) };
        let mut open = self.open_at(Start::Offset(offset)).await?;
        if let Some(first) = open.first.filter(|first| *first != offset) {
            return Ok(first < offset);
        }
        match tokio::time::timeout(CHECK_TIMEOUT, open.reader.read(1)).await {
            Ok(batch) => Ok(batch?.records.iter().any(|record| bookmark.is_replaced_by(record))),
            Err(_) => {
                Ok(self.open_at(Start::Offset(bookmark.next)).await?.first.is_some_and(|end| end < bookmark.next))
            }
        }
    }

    /// Whether a tool of Kafka has set the group's offset back since the last commit. The reader then gets the order to
    /// continue there.
    pub(super) async fn follows_reset(&self) -> Result<bool, BrokerError> {
        let config = &self.feed.config;
        let can_be_reset = config.connection.kind == BrokerKind::Kafka;
        let Some(own) = self.committed().filter(|_| can_be_reset) else { return Ok(false) };
        let committed = self.connection.committed(&self.partition, &config.group).await?;
        let Some(offset) = committed.filter(|offset| *offset != own) else { return Ok(false) };
        let Partition { topic, index, .. } = &self.partition;
        if offset > own || self.reset_at.lock().is_some_and(|at| at.elapsed() < RESET_INTERVAL) {
            let cure = "it is overwritten; use `tickwire rewind` to move the feed";
            self.feed.report(&format_args!(
                "{topic}, partition {index}: the group's offset was set to {offset}, and {cure}"
            ));
            return Ok(false);
        }
        *self.reset_at.lock() = Some(Instant::now());
        tracing::warn!(feed = config.name, topic, partition = index, offset, "feed follows a reset of its offset");
        let order = Rewind { start: Start::Offset(offset), answer: None };
        self.feed.rewinds.send_modify(|orders| drop(orders.insert(self.hash, order)));
        Ok(true)
    }

    pub(super) fn is_rewound(&self) -> bool {
        self.feed.rewinds.borrow().contains_key(&self.hash)
    }

    pub(super) async fn until_rewound(&self) {
        // This cannot fail, because the feed owns the sender.
        let _ = self.feed.rewinds.subscribe().wait_for(|orders| orders.contains_key(&self.hash)).await;
    }
}
