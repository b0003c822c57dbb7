//! Items that only the crates of Tickwire use. They may change in any release.

#[cfg(feature = "testing")]
pub use crate::fixtures::batch_of;
pub use crate::{
    batch::UpdateBatch,
    broadcast::shared_conflated_frame,
    cadence::{Cadence, TickTime},
    dense_map::{DenseMap, places_of, preload},
    disconnects::{DISCONNECTS_KEPT, DisconnectLog, DisconnectMutation, PastDisconnect, RecentDisconnects},
    peers::BatchPeers,
    publications::{Checkpoint, PublicationList},
    readers::resume_reader,
    recipients::{KeyedUpdate, Recipients, SubscriptionKey},
    registry::{BatchSink, attach_batch_sink, pubsub_with_batches, reads_packed_replicas, subscribe_with_key},
    relay::{fill_status, with_last_status},
    shard_batches::ShardBatches,
    site_rules::{Channel, Rules},
    stamp::{mix, tag_bytes},
    status::{LastStatus, is_stale_status},
    ticks::{align_ticks, ticks_every},
};

tickwire_faults::mutations! {
    /// A deliberate bug on the way of a batch. The simulator must find each of them.
    #[non_exhaustive]
    BatchMutation:

    /// A publisher does not notice new subscribers.
    OldRecipientsKept,
    /// A follower passes an update on although earlier ones are missing.
    GapIgnored,
    /// A node that cannot read batches gets them.
    SentToOlderNode,
    /// Such a node gets packed replicas.
    PackedForOlderNode,
}
