//! The list of marks in an encoded replica, which also carries the [`Lateness`] of its value.
//!
//! Up to two marks with reserved names stand for it. The first has the age of the inputs. The second has the causes,
//! which count only together with the first.

use std::time::Duration;

use smol_str::format_smolstr;
use tickwire_quotes::{INPUTS_PREFIX, InputAge, RecordOrigin};

use super::wire::micros;
use crate::{
    PublisherMark,
    caveats::{Caveats, Lateness, ValueRecency},
    dedupe::PublisherMarks,
};

const LIVE: &str = "ok";
const STALE: &str = "stale";
const CAUSES: &str = "causes";

/// The number of the second mark has the causes in its lowest bits, and the revision above them.
const CAUSE_BITS: u32 = 8;

/// The marks that follow those of the publishers.
#[inline]
pub(super) fn lateness_marks(caveats: &Caveats) -> Vec<PublisherMark> {
    if caveats.lateness.is_none() { Vec::new() } else { encode_lateness(caveats) }
}

#[cold]
fn encode_lateness(caveats: &Caveats) -> Vec<PublisherMark> {
    let mark = |name: &str, pseq| PublisherMark { publisher: format_smolstr!("{INPUTS_PREFIX}{name}"), pseq };
    let mut marks = Vec::new();

    if let Some(InputAge { age, is_stale }) = caveats.input_age() {
        marks.push(mark(if is_stale { STALE } else { LIVE }, micros(age)));
    }
    if let Some(Lateness::Published { recency, revision }) = caveats.lateness {
        let causes =
            [recency.has_late_sides, recency.has_failed_source, recency.has_refused_sides, recency.has_refused_last];
        let bits = causes.into_iter().rfold(0, |bits, has| (bits << 1) | u64::from(has));
        marks.push(mark(CAUSES, (revision << CAUSE_BITS) | bits));
    }
    marks
}

/// Separates the marks of publishers from those of the lateness, which can be anywhere among them.
#[derive(Debug, Default)]
pub(crate) struct DecodedMarks {
    pub(crate) publishers: PublisherMarks,
    inputs: Option<InputAge>,
    causes: Option<u64>,
}

impl DecodedMarks {
    pub(super) fn push(&mut self, publisher: &str, pseq: u64) {
        match publisher.strip_prefix(INPUTS_PREFIX) {
            Some(name @ (LIVE | STALE)) => {
                self.inputs = Some(InputAge { age: Duration::from_micros(pseq), is_stale: name == STALE });
            }
            Some(CAUSES) => self.causes = Some(pseq),
            _ => {
                let mark = PublisherMark { publisher: publisher.into(), pseq };
                self.publishers.note(&mark, RecordOrigin::decode(Some(&mark)));
            }
        }
    }

    #[inline]
    pub(super) fn lateness(&self) -> Option<Lateness> {
        let Some(causes) = self.causes else {
            // A computed value also has the mark of the node that computed it.
            return if self.publishers.is_empty() { None } else { self.inputs.map(Lateness::Computed) };
        };

        let has = |bit: u32| (causes >> bit) & 1 == 1;
        let recency = self.inputs.map(|inputs| ValueRecency {
            delay: inputs.age,
            has_late_sides: has(0),
            has_failed_source: has(1),
            has_refused_sides: has(2),
            has_refused_last: has(3),
        });
        Some(Lateness::Published { recency: recency.unwrap_or_default(), revision: causes >> CAUSE_BITS })
    }
}
