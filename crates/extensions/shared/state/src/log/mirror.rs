//! The read-only copy of a topic at an edge node. It applies what the core cluster sends, and makes no requests.

use tickwire_pubsub::{NodeId, Stamp};

use super::{Clock, Log, Placement, Role, Update};
use crate::{Numbering, fold::Fold};

impl<F: Fold> Log<F> {
    /// An empty copy. Clients wait for its first [update](Self::copy).
    #[must_use]
    pub fn mirror(local: NodeId, clock: Clock<'_>) -> Self {
        let mut log = Self::new(local, Placement::default(), clock);
        log.is_mirror = true;
        log.pause_mirror();
        log
    }

    /// The update for a copy at this position.
    #[must_use]
    pub fn update_for_mirror(&self, has: Stamp) -> Update<F> {
        let is_known = has != Stamp::default() && self.numbering.includes(has);
        let missed = is_known.then(|| self.content.since(has.seq)).flatten();
        let is_in_epoch = missed.is_some() && has.epoch == self.numbering.last.epoch;
        Update {
            after: missed.is_some().then_some(has),
            last: self.numbering.last,
            past: (!is_in_epoch).then(|| self.numbering.past.iter().copied().collect()),
            part: missed.unwrap_or_else(|| self.content.everything()),
            recent: Vec::new(),
            last_at_us: self.last_at_us,
        }
    }

    /// Takes an update of the core cluster. Returns `false` if earlier ones are missing.
    pub fn copy(&mut self, update: Update<F>, clock: Clock<'_>) -> bool {
        let current = self.numbering.last;
        let continues = update.last.epoch == current.epoch || update.numbering().includes(current);
        if update.after.is_none() && !continues {
            // The core cluster has lost changes that this copy has.
            (self.content, self.numbering) = (F::default(), Numbering::default());
            self.replacements += 1;
        }
        if !self.receive(update, clock) {
            return false;
        }
        if let Role::Follower(following) = &mut self.role {
            self.outputs.extend(following.set_up());
        }
        true
    }

    /// The core cluster sends no more updates, so later clients wait for the next one.
    pub fn pause_mirror(&mut self) {
        if let Role::Follower(following) = &mut self.role {
            following.restart();
        }
    }

    /// How often the copy was replaced as a whole. Positions from before a replacement are meaningless.
    #[must_use]
    pub fn replacements(&self) -> u64 {
        self.replacements
    }
}
