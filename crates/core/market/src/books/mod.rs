//! The rules for order books between nodes. They are pure.
//!
//! The owner of a symbol keeps its only book ([`owned`]). Other nodes ask for views ([`reading`]), and a [`follower`] decides what their clients see.

pub(crate) mod follower;
pub(crate) mod owned;
pub(crate) mod reading;
pub(crate) mod refusal;
#[cfg(test)]
mod tests;
pub(crate) mod wire;

tickwire_faults::mutations! {
    /// A deliberate bug in the rules for books. The simulator must find each of them.
    BookMutation:

    /// An owner applies a delta after a gap.
    AppliedAfterGap,
    /// An owner refuses a delta after a gap, but the book stays live.
    LiveAfterGap,
    /// An owner applies a delta again.
    RepeatApplied,
    /// A heartbeat with the number of a lost delta advances the book.
    HeartbeatHidesGap,
    /// An owner takes the deltas of a restarted publisher for duplicates.
    RestartUnnoticed,
    /// An owner applies the records of two publishers to one book.
    PublishersMixed,
    /// A book without records stays live.
    LiveInSilence,
    /// A symbol moves without its book.
    BookNotHandedOver,
    /// A stale book is live after a move.
    StalenessNotHandedOver,
    /// A view stays live while its owner does not answer.
    LiveWithoutOwner,
    /// After a split, a follower shows the older book of the other side.
    OlderBookShown,
}
