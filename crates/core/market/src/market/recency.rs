//! Notices on their way to the owner.
//!
//! A notice travels among the quotes of its batch, so it keeps its place in their order. On that way it counts like any record, and in the end it is
//! removed from the publisher's report.

use crate::IngestReport;
use tickwire_quotes::{Indexed, insert_notices};

/// No record of a publisher has this index.
const NOTICE_INDEX: u32 = u32::MAX;

pub(super) fn is_notice(record: &Indexed) -> bool {
    record.quote.notice().is_some()
}

/// Adds the notices of a batch to its quotes, and returns their number.
#[inline]
pub(super) fn add_notices(quotes: &mut Vec<Indexed>, notices: Vec<Indexed>) -> usize {
    let count = notices.len();
    if count > 0 {
        insert_notices(quotes, notices);
        quotes.iter_mut().filter(|record| is_notice(record)).for_each(|notice| notice.index = NOTICE_INDEX);
    }
    count
}

/// Removes the results of so many notices from a report.
#[inline]
pub(super) fn without_notices(mut report: IngestReport, count: usize) -> IngestReport {
    if count > 0 {
        let rejected = report.rejected.extract_if(.., |rejected| rejected.index == NOTICE_INDEX).count();
        report.accepted = report.accepted.saturating_sub(count.saturating_sub(rejected) as u64);
    }
    report
}
