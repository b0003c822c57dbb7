//! Remembers which nodes have left with delayed ticks in their logs. Pure.

use std::collections::BTreeMap;

use tickwire_faults::mutated;

use super::DelayMutation;

/// After a day, the symbols of an absent node have had their first ticks elsewhere.
const REMEMBERED_US: i64 = 24 * 3_600_000_000;

/// What a node says about its tick log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogState {
    /// The node owns symbols as usual.
    Running,
    /// It is giving its symbols away.
    Draining,
    /// It has retired, and has published all its ticks.
    Finished,
}

/// The other nodes, by name.
#[derive(Debug, Default)]
pub struct AbsentLogs(BTreeMap<String, Peer>);

#[derive(Debug)]
struct Peer {
    /// When it was last known to have its symbols.
    running_us: i64,
    is_absent: bool,
}

impl AbsentLogs {
    /// Takes the answers to a question that was sent to all nodes at a time.
    pub fn note(&mut self, answers: impl IntoIterator<Item = (String, LogState)>, asked_us: i64) {
        self.0.retain(|_, peer| asked_us - peer.running_us < REMEMBERED_US);
        self.0.values_mut().for_each(|peer| peer.is_absent = true);
        for (name, state) in answers {
            let known_us = self.0.remove(&name).filter(|_| state == LogState::Draining).map(|peer| peer.running_us);
            if state != LogState::Finished {
                self.0.insert(name, Peer { running_us: known_us.unwrap_or(asked_us), is_absent: false });
            }
        }
    }

    /// Whether a symbol that has arrived in this log at a time may have come from a node that is still absent.
    #[must_use]
    pub fn may_lack_ticks_before(&self, accepted_us: i64) -> bool {
        self.0.values().any(|peer| peer.is_absent && peer.running_us <= accepted_us)
            && !mutated(DelayMutation::AbsenceUnmarked)
    }
}
