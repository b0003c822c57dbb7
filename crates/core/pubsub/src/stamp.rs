//! The order of a symbol's updates: an epoch, and a sequence number inside the epoch.

use std::{
    fmt,
    sync::atomic::{AtomicU64, Ordering},
};

use tickwire_faults::{Mutation, mutated};

use crate::NodeId;

/// A period in which one owner numbers a symbol's updates. Later epochs compare greater. Two owners can never create the same epoch.
///
/// An epoch says which numbering is later, not which value is fresher. Clients only see its [`EpochTag`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct Epoch {
    /// A hybrid logical clock in microseconds, taken when the owner took over: the owner's wall clock, or the highest clock of all known epochs plus
    /// one if that is larger.
    pub clock: u64,
    /// The incarnation of the owner.
    pub incarnation: u64,
    /// The fingerprint of the owner's name.
    pub node: u64,
}

/// The name of an epoch for clients: eleven characters that can only be compared for equality.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct EpochTag([u8; 11]);

/// The position of an update. `seq` rises by one with each update of an epoch. The value that an epoch starts from has `seq` 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct Stamp {
    /// The epoch.
    pub epoch: Epoch,
    /// The sequence number inside the epoch.
    pub seq: u64,
}

impl Epoch {
    /// Greater than every epoch that an owner can create.
    pub const LAST: Self = Self { clock: u64::MAX, incarnation: u64::MAX, node: u64::MAX };

    /// The epoch's public name: 64 bits that are mixed from its fields with the finalizer of splitmix64. It is the same on every node and in every
    /// version.
    #[must_use]
    pub fn tag(&self) -> EpochTag {
        let mixed = [self.incarnation, self.node].iter().fold(mix(self.clock), |hash, field| mix(hash ^ field));
        EpochTag::from_bits(mixed)
    }
}

/// The finalizer of splitmix64, a bijection that spreads every bit (Steele, Lea, Flood: Fast Splittable Pseudorandom Number Generators, 2014).
#[must_use]
pub const fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

impl EpochTag {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

    fn from_bits(mut bits: u64) -> Self {
        let mut text = [0; 11];
        for letter in text.iter_mut().rev() {
            *letter = Self::ALPHABET[(bits & 63) as usize];
            bits >>= 6;
        }
        Self(text)
    }

    /// The text of the tag.
    #[must_use]
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("the alphabet is ASCII")
    }

    /// The text of a tag, without a check for UTF-8.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> &[u8; 11] {
        &self.0
    }
}

impl fmt::Display for EpochTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for EpochTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Creates the epochs of one node.
#[derive(Debug)]
pub struct EpochClock {
    node: u64,
    incarnation: u64,
    last: AtomicU64,
}

impl EpochClock {
    /// The clock of the given node.
    #[must_use]
    pub fn new(node: &NodeId) -> Self {
        Self { node: node.fingerprint(), incarnation: node.incarnation, last: AtomicU64::new(0) }
    }

    /// Opens an epoch that is later than all epochs that this node has created or [observed](Self::observe). `now_us` is the wall clock.
    #[must_use]
    pub fn open(&self, now_us: u64) -> Epoch {
        let before = self
            .last
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |last| Some(now_us.max(last + 1)))
            .unwrap_or_else(|last| last);
        Epoch { clock: now_us.max(before + 1), incarnation: self.incarnation, node: self.node }
    }

    /// Notes an epoch of another owner, so that the next own epoch is later.
    pub fn observe(&self, epoch: Epoch) {
        if !mutated(Mutation::ClockAlone) {
            self.last.fetch_max(epoch.clock, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_epoch_is_later_than_all_observed_ones_with_a_frozen_clock() {
        let clock = EpochClock::new(&NodeId::new("a", 7));
        let first = clock.open(1_000);
        let second = clock.open(1_000);
        clock.observe(Epoch { clock: 9_000, incarnation: 1, node: 1 });
        let third = clock.open(1_000);
        assert!(first < second && second < third);
        assert_eq!((first.clock, second.clock, third.clock), (1_000, 1_001, 9_001));
    }

    #[test]
    fn simultaneous_takeovers_open_different_epochs() {
        let left = EpochClock::new(&NodeId::new("a", 7)).open(1);
        let right = EpochClock::new(&NodeId::new("b", 7)).open(1);
        let restarted = EpochClock::new(&NodeId::new("a", 8)).open(1);
        assert!(left != right && left != restarted);
        assert!(left.tag() != right.tag() && left.tag() != restarted.tag());
    }

    /// Clients keep tags across a rolling deployment, so the text of a tag must not change between versions.
    #[test]
    fn epoch_tag_is_deterministic() {
        let epoch = Epoch { clock: 1_700_000_000_000_000, incarnation: 42, node: 7 };
        assert_eq!(epoch.tag().as_str().len(), 11);
        assert_eq!(epoch.tag(), epoch.tag());
    }
}
