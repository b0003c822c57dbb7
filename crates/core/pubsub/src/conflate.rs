//! Computes `n`, the number of updates that a message stands for.
//!
//! Each consumer (a worker or a [`ReaderHub`](crate::ReaderHub)) keeps one [`Track`] per topic and one [`Cursor`] per join. The track numbers the
//! updates that arrive: 1, 2, 3 and so on. The cursor remembers the number of the last written update. `n` is the difference, so it is right for any
//! reason to skip updates. Updates that are lost before they reach the consumer get no number. The client then sees that `seq` jumped by more than
//! `n`, and knows about the loss.

use tickwire_faults::{Mutation, mutated};

use crate::{Epoch, Stamp};

/// The updates of one topic, as one consumer received them.
#[derive(Debug, Clone, Copy, Default)]
pub struct Track {
    epoch: Epoch,
    last_seq: u64,
    /// All updates from this one to `last_seq` were received.
    contiguous_from: u64,
    received: u64,
    /// The lowest join snapshot that is ahead of the stream. Only used while every join has such a snapshot.
    lowest_floor: Option<u64>,
    /// Set once a join counts from the current position of the stream, or the stream has passed the snapshot of a join. From then on, a gap means
    /// lost updates.
    detects_loss: bool,
    /// The epoch is only known from the snapshot of a join. The message that starts it is still on its way, and other joins need it.
    awaits_start: bool,
}

impl Track {
    /// Takes an update and returns its number. `None` if the update is of an older epoch or a duplicate, and must be dropped.
    #[inline]
    #[must_use]
    pub fn receive(&mut self, stamp: Stamp) -> Option<u64> {
        if self.detects_loss && stamp.epoch == self.epoch && stamp.seq.checked_sub(1) == Some(self.last_seq) {
            (self.last_seq, self.received, self.awaits_start) = (stamp.seq, self.received + 1, false);
            return Some(self.received);
        }
        self.receive_merged(stamp, 1)
    }

    /// Like [`receive`](Self::receive), for an update that [stands for](crate::Broadcast::covers) several.
    #[must_use]
    pub fn receive_merged(&mut self, stamp: Stamp, covers: u32) -> Option<u64> {
        if stamp.epoch < self.epoch || (stamp.epoch == self.epoch && stamp.seq <= self.last_seq) {
            return None;
        }
        if stamp.epoch == self.epoch && stamp.seq != self.last_seq + 1 {
            let first = stamp.seq.saturating_sub(u64::from(covers.saturating_sub(1))).max(self.last_seq + 1);
            if self.is_between_subscriptions(first) {
                self.skip_to(first - 1);
                self.contiguous_from = first;
            }
            if first == self.last_seq + 1 {
                // The merged updates count as received.
                self.skip_to(stamp.seq - 1);
            }
        }
        if stamp.epoch != self.epoch || stamp.seq != self.last_seq + 1 {
            // The first message can overtake the start of a join whose snapshot has none of the merged updates.
            let is_first = self.received == 0 && !self.detects_loss && stamp.epoch != self.epoch;
            let merged = if is_first { u64::from(covers.saturating_sub(1)).min(stamp.seq) } else { 0 };
            self.received += merged;
            self.contiguous_from = stamp.seq - merged;
        }
        self.detects_loss |= self.lowest_floor.is_some_and(|floor| stamp.epoch != self.epoch || stamp.seq > floor);
        self.epoch = stamp.epoch;
        self.last_seq = stamp.seq;
        self.received += 1;
        self.awaits_start = false;
        Some(self.received)
    }

    /// Whether the updates before this one were never sent here, but are not lost either.
    ///
    /// The last updates of an ended subscription may arrive after the next subscription began. Between them and the first update of the new
    /// subscription is a gap. The snapshot of every join covers this gap, and [`join`](Self::join) has already counted it.
    fn is_between_subscriptions(&self, seq: u64) -> bool {
        !self.detects_loss && self.lowest_floor.is_some_and(|floor| seq <= floor + 1)
    }

    /// Counts the updates up to this one as received.
    fn skip_to(&mut self, seq: u64) {
        self.received += seq - self.last_seq;
        self.last_seq = seq;
    }

    /// Starts a new epoch from its snapshot and returns the number of the snapshot. `None` if the snapshot is old and must be dropped.
    #[must_use]
    pub fn restart(&mut self, stamp: Stamp) -> Option<u64> {
        if stamp.epoch == self.epoch && std::mem::take(&mut self.awaits_start) {
            self.skip_to(stamp.seq.max(self.last_seq));
            return Some(self.received);
        }
        if stamp.epoch <= self.epoch {
            return None;
        }
        self.restart_after(stamp);
        Some(self.received)
    }

    /// Continues after a snapshot of a later epoch.
    fn restart_after(&mut self, after: Stamp) {
        *self = Self {
            epoch: after.epoch,
            last_seq: after.seq,
            contiguous_from: after.seq + 1,
            received: self.received,
            lowest_floor: None,
            detects_loss: true,
            awaits_start: false,
        };
    }

    /// The number of the newest received update.
    #[must_use]
    pub fn newest(&self) -> u64 {
        self.received
    }

    /// Whether a message of this epoch is still current.
    #[must_use]
    pub fn follows(&self, epoch: Epoch) -> bool {
        epoch >= self.epoch
    }

    /// The cursor of a join whose snapshot was taken at `floor`. The join receives the updates after `floor`.
    #[must_use]
    pub fn join(&mut self, floor: Option<Stamp>) -> Cursor {
        let Some(floor) = floor else {
            self.detects_loss = true;
            return Cursor { floor: 0, written: self.received };
        };
        if floor.epoch > self.epoch {
            if self.received == 0 && !self.detects_loss {
                // The stream has not begun. A join that was decided earlier can still arrive, and needs the updates before this snapshot.
                self.epoch = floor.epoch;
            } else {
                // The snapshot is of a later epoch than all received updates. Updates of the old epoch that still arrive are stale.
                self.restart_after(floor);
            }
            self.awaits_start = true;
        }
        if floor.epoch < self.epoch {
            self.detects_loss = true;
            return Cursor { floor: 0, written: self.received };
        }
        let written = if floor.seq >= self.last_seq {
            // The updates up to the snapshot are still on their way here, and get their numbers when they arrive.
            if !self.detects_loss {
                self.lowest_floor =
                    Some(self.lowest_floor.map_or(floor.seq, |lowest_floor| lowest_floor.min(floor.seq)));
            }
            self.received + (floor.seq - self.last_seq)
        } else {
            self.detects_loss = true;
            let received_after_floor = self.last_seq - floor.seq.max(self.contiguous_from.saturating_sub(1));
            self.received.saturating_sub(received_after_floor)
        };
        Cursor { floor: floor.seq, written }
    }
}

/// The position of one join in its topic.
#[derive(Debug, Clone, Copy, Default)]
pub struct Cursor {
    floor: u64,
    written: u64,
}

impl Cursor {
    /// Whether the snapshot of the join already contains this update.
    #[must_use]
    pub fn had(&self, seq: u64) -> bool {
        seq <= self.floor
    }

    /// Whether the update with this number directly follows the last written one.
    #[must_use]
    pub fn precedes(&self, number: u64) -> bool {
        self.written + 1 == number
    }

    /// Notes that the update with this number is written. Returns `n`: the number of updates that it stands for, itself included.
    #[must_use]
    pub fn write(&mut self, number: u64) -> u64 {
        let n = number.saturating_sub(self.written).max(1) + u64::from(mutated(Mutation::CountedTwice));
        self.written = number;
        n
    }

    /// Notes that the last written message contains the next updates too, up to this `seq`.
    pub fn skip(&mut self, updates: u64, seq: u64) {
        *self = Self { floor: seq, written: self.written + updates };
    }

    /// Notes that the snapshot of a new epoch is written. Updates before it are no longer counted.
    pub fn restart(&mut self, number: u64) {
        *self = Self { floor: 0, written: number };
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A client joined before the symbol had an owner, and another one has just got the snapshot of the first owner.
    #[test]
    fn snapshot_that_starts_an_epoch_is_needed_although_a_join_already_knows_the_epoch() {
        let mut track = Track::default();
        let _ = track.join(None);
        let start = Stamp { epoch: Epoch { clock: 5, ..Epoch::default() }, seq: 3 };
        let _ = track.join(Some(start));
        assert!(track.restart(start).is_some());
        assert!(track.restart(start).is_none(), "it is only needed once");
        let _ = track.join(Some(Stamp { epoch: Epoch { clock: 6, ..Epoch::default() }, seq: 0 }));
        let first = Stamp { epoch: Epoch { clock: 6, ..Epoch::default() }, seq: 1 };
        assert!(track.receive(first).is_some());
        assert!(track.restart(first).is_none(), "an update has brought the value");
    }

    fn at(clock: u64, seq: u64) -> Stamp {
        Stamp { epoch: Epoch { clock, incarnation: 1, node: 1 }, seq }
    }

    #[test]
    fn old_and_duplicate_updates_are_dropped() {
        let mut track = Track::default();
        assert_eq!(track.receive(at(2, 5)), Some(1));
        assert_eq!(track.receive(at(2, 5)), None);
        assert_eq!(track.receive(at(2, 4)), None);
        assert_eq!(track.receive(at(1, 9)), None);
        assert_eq!(track.receive(at(3, 1)), Some(2));
    }

    #[test]
    fn updates_in_the_snapshot_are_not_counted() {
        let mut track = Track::default();
        let _ = track.receive(at(1, 5));
        let mut cursor = track.join(Some(at(1, 7)));
        let numbers: Vec<_> = (6..=9).map(|seq| (seq, track.receive(at(1, seq)))).collect();
        let (_, ninth) = numbers[3];
        assert!(cursor.had(6) && cursor.had(7) && !cursor.had(8));
        assert_eq!(cursor.write(ninth.unwrap()), 2, "8 and 9");
    }

    #[test]
    fn lost_updates_are_not_counted_in_n() {
        let mut track = Track::default();
        let mut cursor = track.join(Some(at(1, 1)));
        let _ = track.receive(at(1, 2));
        // 3 and 4 are lost.
        let number = track.receive(at(1, 5)).unwrap();
        assert_eq!(cursor.write(number), 2, "2 and 5 were received; the client sees 5 - 1 > 2");
    }

    /// Update 3 is the last one of an ended subscription. Updates 4 to 6 were published while there was no subscription. The next one begins with
    /// update 7 or later.
    #[test]
    fn gap_between_two_subscriptions_is_not_a_loss() {
        for first in 5..=8 {
            let mut track = Track::default();
            let _ = track.receive(at(1, 3));
            let mut cursors = [track.join(Some(at(1, 7))), track.join(Some(at(1, 8)))];
            let numbers: Vec<_> = (first..=10).map(|seq| track.receive(at(1, seq)).unwrap()).collect();
            let last = *numbers.last().unwrap();
            assert_eq!(cursors.each_mut().map(|cursor| cursor.write(last)), [3, 2], "from {first}");
        }
        let mut track = Track::default();
        let _ = track.receive(at(1, 3));
        let mut cursor = track.join(Some(at(1, 7)));
        let _ = track.receive(at(1, 9));
        let number = track.receive(at(1, 10)).unwrap();
        assert!(cursor.write(number) < 3, "8 is lost");
    }

    /// Of two joins, the later one is decided first.
    #[test]
    fn join_that_was_decided_earlier_gets_the_updates_before_the_next_one() {
        for covers in [1, 4] {
            let mut track = Track::default();
            let mut cursors = [track.join(Some(at(1, 109))), track.join(Some(at(1, 94)))];
            let numbers: Vec<_> = (95..=112)
                .step_by(covers as usize)
                .map(|seq| track.receive_merged(at(1, seq), covers).unwrap())
                .collect();
            let last = *numbers.last().unwrap();
            let newest = 94 + last - numbers[0] + 1;
            assert_eq!(cursors.each_mut().map(|cursor| cursor.write(last)), [newest - 109, newest - 94], "{covers}");
        }
    }

    proptest! {
        /// For any choice of skipped updates, the sum of all `n` is the number of updates after the snapshot.
        #[test]
        fn n_sums_to_the_number_of_updates_after_the_snapshot(
            total in 1_u64..200,
            before in 0_u64..200,
            behind in 0_u64..50,
            picks in proptest::collection::vec(any::<bool>(), 200),
        ) {
            let mut track = Track::default();
            for seq in 1..=before { let _ = track.receive(at(1, seq)); }
            let floor = before.saturating_sub(behind);
            let mut cursor = track.join(Some(at(1, floor)));
            let (mut sum, mut last) = (0, floor);
            for seq in before + 1..=before + total {
                let number = track.receive(at(1, seq)).unwrap();
                if picks[(seq % 200) as usize] || seq == before + total {
                    sum += cursor.write(number);
                    last = seq;
                }
            }
            prop_assert_eq!(sum, last - floor);
        }
    }

    #[test]
    fn merged_updates_that_overtake_the_first_join_are_counted() {
        let at = |seq| Stamp { epoch: Epoch { clock: 1, incarnation: 1, node: 1 }, seq };
        let mut track = Track::default();
        track.receive_merged(at(15), 5).unwrap();
        let newest = track.receive_merged(at(18), 3).unwrap();
        assert_eq!(track.join(Some(at(10))).write(newest), 8);
        assert_eq!(track.join(Some(at(15))).write(newest), 3);
    }
}
