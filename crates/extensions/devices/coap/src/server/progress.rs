//! The progress of an observation, which survives a renewal, a new address and a move to another node.
//!
//! A client drops a notification unless its Observe number is ahead of the last one by less than 2^23 (RFC 7641,
//! section 3.4). Zephyr applies this rule even after a long pause, and compares the first number with -1. So each
//! observation counts its own notifications, and a registration gets a number below 2^23.

use tickwire_broker::{Message, fingerprint};
use tickwire_faults::mutated;

use super::{
    Server,
    clients::Client,
    record::{LoginRecord, SavedObservation},
};
use crate::CoapMutation;

/// The option Observe has 24 bits.
const NUMBERS: u32 = 1 << 24;

/// The record is written after so many notifications of an observation.
const SAVE_EVERY: u32 = 1 << 12;

/// How many numbers a former holder may have used after it last wrote the record.
const UNSAVED_MAX: u32 = 4 * SAVE_EVERY;

/// The numbers of so many former holders are skipped. Without a limit, a quiet observation would get too far ahead.
const HOLDERS_MAX: u32 = 8;

/// An observation's first number comes from the clock, in steps faster than a ticker sends. So it is usually also new
/// enough for a client that renews at a node that does not know it.
const FIRST_NUMBER_STEP_US: i64 = 4_000;

/// Login records stored by 0.4.0 have no Observe numbers, because that release took them from the clock in these steps.
const STORED_BY_0_4_0_STEP_US: i64 = 32;

/// For how many topics an observation remembers a superseded message.
const SUPERSEDED_MAX: usize = 256;

/// Beyond so many ended observations, each new one replaces the oldest.
const ENDED_KEPT: usize = 8;

/// The state of one observation that outlives its observer.
#[derive(Debug, Clone)]
pub(super) struct Progress {
    /// A fingerprint of the token and the filter.
    pub(super) key: u64,
    /// The last value of the option Observe.
    pub(super) number: u32,
    /// How often a node has taken the session since then.
    pub(super) holders: u32,
    /// The retained messages that the client must not get again, because it has had a newer message on their topic.
    /// Each is the fingerprint of its topic and its time.
    pub(super) superseded: Vec<(u64, i64)>,
}

fn key_of(saved: &SavedObservation) -> u64 {
    fingerprint(&[saved.filter.as_str().as_bytes(), &[0], saved.token.as_bytes()])
}

fn version_of(retained: &Message) -> (u64, i64) {
    (fingerprint(&[retained.topic.as_bytes()]), retained.published_us)
}

fn wrapped(steps: i64) -> u32 {
    steps.rem_euclid(NUMBERS.into()).try_into().expect("the remainder has 24 bits")
}

impl Progress {
    fn new(key: u64, number: u32) -> Self {
        Self { key, number, holders: 0, superseded: Vec::new() }
    }

    /// Advances to the number of a notification. Returns whether the record must be written.
    pub(super) fn advance(&mut self, unix_us: i64) -> bool {
        let holders = std::mem::take(&mut self.holders);
        let skipped = if mutated(CoapMutation::NumbersNotSkipped) { 0 } else { holders * UNSAVED_MAX };
        self.number = self.number.wrapping_add(skipped + 1) % NUMBERS;
        if mutated(CoapMutation::NumbersFollowClock) {
            self.number = wrapped(unix_us / STORED_BY_0_4_0_STEP_US);
        }
        holders > 0 || self.number.is_multiple_of(SAVE_EVERY)
    }

    /// Like [`advance`](Self::advance), for the response to a registration. A high number wraps to 1, which is newer
    /// both for a client that has kept its last number and for one that has not.
    pub(super) fn advance_for_registration(&mut self, unix_us: i64) -> bool {
        let was_high = self.number > NUMBERS / 2 + SAVE_EVERY;
        let must_save = self.advance(unix_us);
        if was_high && self.number > NUMBERS / 2 {
            self.number = 1;
        }
        must_save || was_high
    }

    /// A number for a response that must not make the notification in flight look outdated.
    pub(super) fn earlier_number(&self) -> u32 {
        self.number.wrapping_sub(1) % NUMBERS
    }

    pub(super) fn is_superseded(&self, retained: &Message) -> bool {
        self.superseded.contains(&version_of(retained)) && !mutated(CoapMutation::SupersededRetainedSent)
    }

    /// Notes that the client has got a newer message than a retained one. Returns whether the record must be written.
    pub(super) fn supersede(&mut self, retained: &Message) -> bool {
        let version = version_of(retained);
        if let Some(known) = self.superseded.iter_mut().find(|(topic, _)| *topic == version.0) {
            return std::mem::replace(known, version) != version;
        }
        let has_room = self.superseded.len() < SUPERSEDED_MAX;
        self.superseded.extend(has_room.then_some(version));
        has_room
    }
}

impl Client {
    /// The progress of all observations, the newest last. Connections over TCP keep the order themselves.
    pub(super) fn progress(&self) -> impl DoubleEndedIterator<Item = &Progress> {
        let observers = self.observers.iter().filter(|observer| !observer.peer.transport.is_reliable());
        self.ended.iter().chain(observers.flat_map(|it| &it.observations).map(|it| &it.progress))
    }

    /// The progress with which an observation begins or continues.
    pub(super) fn take_progress(&mut self, saved: &SavedObservation, unix_us: i64) -> Progress {
        let key = key_of(saved);
        let known = self.progress().rfind(|progress| progress.key == key).cloned();
        self.ended.retain(|progress| progress.key != key);
        if known.is_none() && self.ended.len() > ENDED_KEPT {
            self.ended.remove(0);
        }
        known.unwrap_or_else(|| Progress::new(key, wrapped(unix_us / FIRST_NUMBER_STEP_US) % (NUMBERS / 4)))
    }
}

impl Server {
    /// Takes the numbers and message ids of a client's former holders.
    pub(super) fn restore_progress(&mut self, index: usize, record: LoginRecord) {
        self.sender.restore_ids(index, &record);
        let mut all = record.progress;
        if all.is_empty() {
            let number = wrapped(self.sender.unix_us / STORED_BY_0_4_0_STEP_US);
            all.extend(record.observations.iter().map(|saved| Progress::new(key_of(saved), number)));
        }
        for progress in &mut all {
            progress.holders = progress.holders.saturating_add(1).min(HOLDERS_MAX);
        }
        self.clients[index].ended = all;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registration_gets_a_newer_number_in_the_lower_half() {
        for (last, holders) in [(0, 0), (5_000_000, 8), (9_000_000, 0), (NUMBERS - 9, 1), (NUMBERS - 1, 0)] {
            let mut progress = Progress { holders, ..Progress::new(0, last) };
            progress.advance_for_registration(0);
            let ahead = progress.number.wrapping_sub(last) % NUMBERS;
            assert!(
                progress.number < NUMBERS / 2 && (holders * UNSAVED_MAX + 1..NUMBERS / 2).contains(&ahead),
                "{last}"
            );
        }
    }

    #[test]
    fn busy_observation_is_saved_several_times_within_the_skipped_numbers() {
        let mut progress = Progress::new(0, NUMBERS - 5_000);
        assert_eq!((0..UNSAVED_MAX).filter(|_| progress.advance(0)).count(), 4);
    }
}
