//! Batches for the tests.

use std::sync::Arc;

use tickwire_pubsub::{Stamp, Topic, UpdateBatch, batch_of};

/// Updates with the payload `{"q":SEQ}`.
pub(crate) fn batch(topic: &str, stamps: impl IntoIterator<Item = Stamp>) -> Arc<UpdateBatch> {
    let updates = stamps.into_iter().map(|stamp| (stamp, format!("{{\"q\":{}}}", stamp.seq)));
    batch_of(&Topic::new(topic).unwrap(), updates).unwrap()
}
