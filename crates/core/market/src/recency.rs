//! What keeps a value from being live although it has just arrived: a late or failed source, or a refused price.
//!
//! It stays with the value as two marks of publishers, so replicas, handovers and stores keep it. The first is the [`InputAge`] of a computed value,
//! which a node of 0.5.0 obeys and removes with the next quote. The second has the causes, which count only together with the first.

pub(crate) mod wire;

use std::time::Duration;

use smol_str::SmolStr;

use crate::{PublisherMark, computed::InputAge};

const CAUSES: &str = "tickwire-inputs/causes";

/// The number of the mark has the causes in its lowest bits, and above them how often the recency was set.
const CAUSE_BITS: u32 = 8;

tickwire_faults::mutations! {
    /// A deliberate bug in how the recency of a value travels between nodes. The simulator must find each of them.
    #[non_exhaustive]
    RecencyMutation:

    /// A forwarded record loses its delay.
    DelayNotForwarded,
    /// A node that cannot read notices gets them.
    NoticeSentToOlderNode,
    /// A replica changes only with a new update.
    NoticeNotReplicated,
    /// The value that clients have seen replaces a replica together with its recency.
    RecencyOfReplicaLost,
    /// A node that catches up takes a newer update for a live one.
    NewerUpdateTakenForLive,
    /// The last status of a former owner stays in force although the new owner's has overtaken it.
    StatusNotRepeated,
    /// A late book is live after a move.
    DelayOfBookNotHandedOver,
}

/// The recency of a ticker's value. The default describes a punctual one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ValueRecency {
    /// The age that the value had when it was accepted.
    pub(crate) delay: Duration,
    /// Whether the delay applies to bid and ask, so that a trade does not end it.
    pub(crate) has_late_sides: bool,
    pub(crate) has_failed_source: bool,
    pub(crate) has_refused_sides: bool,
    pub(crate) has_refused_last: bool,
}

impl ValueRecency {
    pub(crate) fn of_marks(inputs: InputAge, causes: &PublisherMark) -> Self {
        let has = |bit: u32| (causes.pseq >> bit) & 1 == 1;
        Self {
            delay: inputs.age,
            has_late_sides: has(0),
            has_failed_source: has(1),
            has_refused_sides: has(2),
            has_refused_last: has(3),
        }
    }

    pub(crate) fn input_age(self) -> InputAge {
        InputAge {
            age: self.delay,
            is_stale: self.has_failed_source || self.has_refused_sides || self.has_refused_last,
        }
    }

    pub(crate) fn causes(self, revision: u64) -> PublisherMark {
        let causes = [self.has_late_sides, self.has_failed_source, self.has_refused_sides, self.has_refused_last];
        let bits = causes.into_iter().rfold(0, |bits, has| (bits << 1) | u64::from(has));
        PublisherMark { publisher: SmolStr::new_static(CAUSES), pseq: (revision << CAUSE_BITS) | bits }
    }
}

/// How often the recency was set, if this is the mark with the causes.
pub(crate) fn revision_of(mark: &PublisherMark) -> Option<u64> {
    (mark.publisher == CAUSES).then_some(mark.pseq >> CAUSE_BITS)
}
