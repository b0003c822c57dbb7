//! Finds out when the quotes of a partition are in tick logs.

use std::{convert::Infallible, time::Duration};

use futures_util::future::join_all;
use tickwire_faults::mutated;
use tickwire_pubsub::NodeId;

use super::Reading;
use crate::{
    Ack, SourceMutation,
    unacknowledged::{Round, Span},
};

/// The shortest time between two rounds. A log is synced about as often.
const ROUND_INTERVAL: Duration = Duration::from_millis(50);

impl Reading<'_> {
    /// Takes a span whose quotes the market has all answered.
    pub(super) fn wait_for_logs(&self, mut span: Span) {
        let feed = &self.reader.feed;
        if mutated(SourceMutation::OwnersNotAwaited) {
            span.receivers.clear();
        }
        if feed.config.ack == Ack::Logged && !mutated(SourceMutation::OwnLogNotAwaited) {
            span.receivers.entry(feed.node.peers.local().clone()).or_default();
        }
        self.reader.update(|status| status.position = Some(span.next));
        self.unacknowledged.lock().push(span);
        self.take_done();
        self.pushed.notify_one();
    }

    pub(super) async fn confirm_repeatedly(&self) -> Infallible {
        loop {
            let round = self.unacknowledged.lock().round();
            let Some(Round { last, nodes }) = round else {
                self.pushed.notified().await;
                continue;
            };
            let pause = tokio::time::sleep(ROUND_INTERVAL);
            join_all(nodes.iter().map(|node| self.confirm(node, last))).await;
            self.take_done();
            self.confirmed.notify_one();
            pause.await;
        }
    }

    /// A node that does not answer is asked again in the next round, until it counts as dead.
    async fn confirm(&self, receiver: &NodeId, last: u64) {
        let node = &self.reader.feed.node;
        if receiver == node.peers.local() {
            node.sync_log().await;
        } else {
            let Some(is_logged) = node.is_logged_at(receiver).await else { return };
            if !is_logged && !mutated(SourceMutation::OwnerWithoutLogTrusted) {
                self.log_for(receiver, last);
                node.sync_log().await;
            }
        }
        self.unacknowledged.lock().confirm(receiver, last);
    }

    /// Writes the quotes of an owner without a log to the log of this node.
    fn log_for(&self, owner: &NodeId, last: u64) {
        let feed = &self.reader.feed;
        for (records, pseqs) in self.unacknowledged.lock().received_by(owner, last) {
            feed.node.market.log_unstamped(self.decoder.decode_again(records, pseqs).make_contiguous());
            feed.metrics.repeated_for_missing_log.increment(pseqs.len() as u64);
        }
    }

    fn take_done(&self) {
        let mut unacknowledged = self.unacknowledged.lock();
        let node = &self.reader.feed.node;
        if let Some(record) = unacknowledged.last_done().filter(|_| self.reader.partition.has_offsets) {
            node.note(self.bookmark.after(record, node.clock.now().unix_us));
        }
        let done = unacknowledged.take_done();
        let bytes = unacknowledged.bytes();
        drop(unacknowledged);
        self.reader.update(|status| status.unacknowledged_bytes = bytes);
        if done.is_some() {
            self.done.send_replace(done);
        }
    }
}
