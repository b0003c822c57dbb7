//! Accepts the quotes of a partition of a message broker, and finds out in which tick logs they are.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicUsize, Ordering},
};

use parking_lot::Mutex;
use slab::Slab;
use smol_str::SmolStr;
use tickwire_pubsub::NodeId;
use tickwire_quotes::Indexed;

use super::Market;
use crate::{Batch, IngestReport, Quote, Rejected, is_overtaken, partitions::unstamped_ticks};

/// The `pseq` of forwarded quotes, by the node that has accepted them, or dropped them as duplicates or as late.
pub type Receivers = BTreeMap<NodeId, Vec<u64>>;

/// The receivers of the batches from partitions that wait for their answers.
#[derive(Debug, Default)]
pub(super) struct OpenBatches {
    /// Other publishers only pay for a look at this number.
    count: AtomicUsize,
    by_key: Mutex<Slab<(SmolStr, Receivers)>>,
}

/// One of them. It is removed when this is dropped.
struct OpenBatch<'a> {
    all: &'a OpenBatches,
    key: usize,
}

impl Market {
    /// Like [`ingest`](Self::ingest), for quotes whose publisher is this [partition](crate::partition_publisher). Also returns the other nodes that
    /// have handled them.
    pub async fn ingest_partition(&self, publisher: &SmolStr, batch: Batch) -> (IngestReport, Receivers) {
        let all = &self.0.forwarding.open_batches;
        let key = all.by_key.lock().insert((publisher.clone(), Receivers::new()));
        all.count.fetch_add(1, Ordering::Release);
        let open = OpenBatch { all, key };
        let report = self.ingest(batch).await;
        let receivers = std::mem::take(&mut all.by_key.lock()[open.key].1);
        (report, receivers)
    }

    /// Writes quotes to the tick log of this node, and does not show them. It is for quotes whose owner has no log.
    pub fn log_unstamped(&self, quotes: &[Quote]) {
        let accepted_us = self.0.publisher.clock.now().unix_us;
        if let Some(recorder) = self.recorder() {
            recorder.record(quotes.iter().flat_map(|quote| unstamped_ticks(quote, accepted_us)).collect());
        }
    }
}

impl OpenBatches {
    /// Notes the answer of a node to forwarded quotes. `rejected` has their positions.
    #[inline]
    pub(super) fn answered(&self, node: &NodeId, quotes: &[Indexed], rejected: &[Rejected]) {
        if self.count.load(Ordering::Acquire) > 0 {
            self.note_receiver(node, quotes, rejected);
        }
    }

    #[inline(never)]
    fn note_receiver(&self, node: &NodeId, quotes: &[Indexed], rejected: &[Rejected]) {
        let mut marks: Vec<_> = quotes
            .iter()
            .map(|Indexed { quote, .. }| quote.mark().filter(|_| quote.book().is_none() && quote.notice().is_none()))
            .collect();
        for refused in rejected.iter().filter(|rejected| !is_overtaken(&rejected.rejection)) {
            marks[refused.index as usize] = None;
        }
        marks.retain(Option::is_some);
        let mut by_key = self.by_key.lock();
        for same in marks.chunk_by(|left, right| left.map(|it| &it.publisher) == right.map(|it| &it.publisher)) {
            let is_its = |publisher: &SmolStr| same[0].is_some_and(|mark| mark.publisher == *publisher);
            for (_, (_, receivers)) in by_key.iter_mut().filter(|(_, (publisher, _))| is_its(publisher)) {
                receivers.entry(node.clone()).or_default().extend(same.iter().flatten().map(|mark| mark.pseq));
            }
        }
    }
}

impl Drop for OpenBatch<'_> {
    fn drop(&mut self) {
        self.all.count.fetch_sub(1, Ordering::Release);
        self.all.by_key.lock().remove(self.key);
    }
}
