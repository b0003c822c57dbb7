//! Remembers which nodes have left while their tick logs still had ticks to publish. Pure.

use std::collections::BTreeMap;

use tickwire_faults::mutated;

use super::DelayMutation;

/// After this time, the symbols of an absent node have new owners, and these have logged checkpoints.
const TAKEOVER_US: i64 = 60_000_000;

/// Twice the longest delay.
const REMEMBERED_US: i64 = 48 * 3_600_000_000;

/// What a node says about its tick log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogState {
    /// The node owns symbols as usual.
    Running,
    /// It is giving its symbols away.
    Draining,
    /// It is leaving, and has published all its ticks or handed them over.
    Finished,
}

/// The other nodes, by name.
#[derive(Debug, Default)]
pub struct AbsentLogs(BTreeMap<String, Peer>);

#[derive(Debug)]
struct Peer {
    /// When it was last known to own its symbols.
    running_us: i64,
    /// When it has last answered.
    present_us: i64,
    is_absent: bool,
    is_finished: bool,
}

impl AbsentLogs {
    /// Takes the responses to a request that was sent to all nodes at the same time.
    pub fn note(&mut self, answers: impl IntoIterator<Item = (String, LogState)>, asked_us: i64) {
        self.0.retain(|_, peer| asked_us - peer.running_us < REMEMBERED_US);
        self.0.values_mut().for_each(|peer| peer.is_absent = true);

        for (name, state) in answers {
            let running = Peer { running_us: asked_us, present_us: asked_us, is_absent: false, is_finished: false };
            let peer = match self.0.remove(&name) {
                Some(known) if state == LogState::Draining => Peer { present_us: asked_us, is_absent: false, ..known },
                _ => Peer { is_finished: state == LogState::Finished, ..running },
            };
            self.0.insert(name, peer);
        }
    }

    /// Notes that a node has nothing left in its log. An earlier answer that arrives later does not undo this.
    pub fn note_finished(&mut self, name: &str) {
        self.0.get_mut(name).into_iter().for_each(|peer| peer.is_finished = true);
    }

    /// Whether a symbol that moved to this node at this time may have come from a node that is still absent, and whose
    /// last ticks are therefore missing.
    #[must_use]
    pub fn may_lack_ticks_before(&self, accepted_us: i64) -> bool {
        let has_left_ticks = |peer: &&Peer| peer.is_absent && !peer.is_finished;
        let was_leaving = |peer: &Peer| (peer.running_us..peer.present_us + TAKEOVER_US).contains(&accepted_us);
        self.0.values().filter(has_left_ticks).any(was_leaving) && !mutated(DelayMutation::AbsenceUnmarked)
    }
}
