//! Notices that the process was paused, before it handles the input that arrived meanwhile. Another node may have
//! become the leader of its topics by then. This does no I/O, and takes the time as an argument.

use std::time::Instant;

use tickwire_timing::PauseDetector;

/// Counts the pauses of this node, while somebody calls [`tick`](Self::tick).
#[derive(Debug, Default)]
pub(super) struct Pauses {
    count: u64,
    detector: PauseDetector,
    /// Whether ticks are suspended until [`wake`](Self::wake).
    is_asleep: bool,
}

impl Pauses {
    /// The number of pauses until now.
    pub(super) fn check(&mut self, now: Instant) -> u64 {
        if self.detector.paused_for(now).is_some() {
            self.tick(now);
        }
        self.count
    }

    /// Notes that the node is running.
    pub(super) fn tick(&mut self, now: Instant) {
        self.count += u64::from(self.detector.check(now).is_some());
    }

    pub(super) fn stop(&mut self) {
        self.detector = PauseDetector::default();
        self.is_asleep = false;
    }

    /// Notes that no ticks come until [`wake`](Self::wake). This time is not a pause.
    pub(super) fn sleep(&mut self) {
        self.stop();
        self.is_asleep = true;
    }

    /// Ends a sleep. A pause is noticed even if it begins before the next tick.
    pub(super) fn wake(&mut self, now: Instant) {
        if std::mem::take(&mut self.is_asleep) {
            self.tick(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn each_pause_is_counted_once_and_only_while_ticks_come() {
        let (mut pauses, start) = (Pauses::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        assert_eq!([pauses.check(at(0)), pauses.check(at(9_000))], [0; 2]);
        pauses.tick(at(10_000));
        assert_eq!([pauses.check(at(12_000)), pauses.check(at(12_001)), pauses.check(at(12_002))], [0, 1, 1]);
        pauses.tick(at(12_250));
        pauses.tick(at(14_251));
        pauses.stop();
        assert_eq!(pauses.check(at(20_000)), 2);
    }

    #[test]
    fn sleep_is_not_a_pause_and_pauses_count_from_its_end() {
        let mut pauses = Pauses::default();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        // Nobody has begun to tick.
        pauses.wake(at(0));
        assert_eq!(pauses.check(at(9_000)), 0);
        pauses.tick(at(10_000));
        pauses.sleep();
        pauses.wake(at(60_000));
        assert_eq!([pauses.check(at(60_001)), pauses.check(at(62_001))], [0, 1]);
    }
}
