//! Items that only the crates of Tickwire use. They may change in any release.

#[cfg(feature = "testing")]
pub use crate::fixtures::batch_of;
pub use crate::{
    batch::UpdateBatch,
    cadence::{Cadence, TickTime},
    dense_map::{DenseMap, places_of, preload},
    disconnects::{DISCONNECTS_KEPT, DisconnectLog, DisconnectMutation, PastDisconnect, RecentDisconnects},
    peers::BatchPeers,
    publications::{Checkpoint, PublicationList},
    recipients::{KeyedUpdate, Recipients, SubscriptionKey},
    registry::BatchSink,
    shard_batches::ShardBatches,
    site_rules::{Channel, Rules},
    stamp::mix,
    status::LastStatus,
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
