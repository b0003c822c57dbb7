//! Items that only the crates of Tickwire use. They may change in any release.

pub use crate::{
    batch::UpdateBatch,
    publications::{Checkpoint, PublicationList},
    recipients::{KeyedUpdate, Recipients, SubscriptionKey},
    registry::subscribe_with_key,
    relay::fill_status,
    stamp::tag_bytes,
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
}
