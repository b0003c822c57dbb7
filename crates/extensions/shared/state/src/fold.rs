//! What a replicated log needs from its content.

use std::{fmt::Debug, time::Instant};

/// The content of a topic. Every node that applies the same changes in the same order has the same content.
pub trait Fold: Debug + Default + Send + 'static {
    /// A change that a client asks for.
    type Change: Clone + Debug + Send + Sync;
    /// Content for another node: all changes after a position, or everything.
    type Part: Clone + Debug + Send + Sync;
    /// Why a change is refused.
    type Refusal: Clone + Debug + Send + Sync;

    /// Applies a change at the leader. Returns whether there was something to do.
    ///
    /// # Errors
    /// If the change is refused. Nothing has changed then.
    fn apply(&mut self, change: &Self::Change, accepted: Accepted) -> Result<bool, Self::Refusal>;

    /// Checks the positions that a change refers to. `is_known` tells whether the content includes a position of an
    /// epoch.
    ///
    /// # Errors
    /// If the client has seen changes that are lost.
    fn check_positions(
        &self,
        change: &Self::Change,
        is_known: impl Fn(&str, u64) -> bool,
    ) -> Result<(), Self::Refusal> {
        let _ = (change, is_known);
        Ok(())
    }

    /// The newest position that the conditions of a change name. The change can only be applied after it.
    fn seen_position(change: &Self::Change) -> u64 {
        let _ = change;
        0
    }

    /// The position of the change that a condition has failed on. `None` for other refusals.
    fn conflict_position(refusal: &Self::Refusal) -> Option<u64> {
        let _ = refusal;
        None
    }

    /// The changes after a position. `None` if that is no longer known.
    fn since(&self, after: u64) -> Option<Self::Part>;

    /// The whole content.
    fn everything(&self) -> Self::Part;

    /// Continues with content from the leader. `is_complete` means that the part is the whole content. `seq` is its
    /// position.
    fn receive(&mut self, part: Self::Part, is_complete: bool, seq: u64, now: Instant);

    /// Adds the content of a copy that was changed independently during a network partition. Everything in which the
    /// two differ counts as changed at `seq`.
    fn merge(&mut self, other: Self::Part, seq: u64, now: Instant);

    /// Replaces the content with that of another leader. Everything in which the two differ counts as changed at `seq`.
    fn replace(&mut self, other: Self::Part, seq: u64, now: Instant) {
        self.merge(other, seq, now);
    }

    /// Notes that the store has everything up to a position, so that records that were removed before can be forgotten.
    fn saved(&mut self, seq: u64) {
        let _ = seq;
    }

    /// Whether there is nothing to keep.
    fn is_empty(&self) -> bool;

    /// The approximate size of a change in bytes.
    fn size(change: &Self::Change) -> usize;
}

/// The position and the time that the leader has given a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Accepted {
    /// The number of the change.
    pub seq: u64,
    /// Microseconds since the Unix epoch. It is later for each change of a topic.
    pub at_us: i64,
    /// The fingerprint of the leader's name.
    pub node: u64,
    /// The monotonic time.
    pub now: Instant,
}
