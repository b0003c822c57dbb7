//! Ranges of insertions.

use std::cmp::Reverse;

use crate::block::Id;

/// Consecutive insertions of one client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockRange {
    /// The client.
    pub client: u64,
    /// The clock of the first insertion.
    pub start: u32,
    /// The clock after the last insertion.
    pub end: u32,
}

/// Appends a range, or extends the last one.
pub(crate) fn push_range(ranges: &mut Vec<ClockRange>, next: ClockRange) {
    match ranges.last_mut() {
        Some(last) if last.client == next.client && last.start <= next.start && next.start <= last.end => {
            last.end = last.end.max(next.end);
        }
        _ => ranges.push(next),
    }
}

/// Sorts ranges by client, the highest first, and by clock, and joins neighbours.
pub(crate) fn normalize(ranges: &mut Vec<ClockRange>) {
    ranges.sort_unstable_by_key(|range| (Reverse(range.client), range.start));
    ranges.dedup_by(|next, last| {
        let is_joined = last.client == next.client && next.start <= last.end;
        if is_joined {
            last.end = last.end.max(next.end);
        }
        is_joined
    });
}

/// Whether normalized ranges contain an insertion.
pub(crate) fn contains(ranges: &[ClockRange], id: Id) -> bool {
    let after = ranges.partition_point(|range| (Reverse(range.client), range.start) <= (Reverse(id.client), id.clock));
    ranges[..after].last().is_some_and(|range| range.client == id.client && id.clock < range.end)
}

/// The part of normalized ranges that other normalized ranges do not contain.
pub(crate) fn difference(ranges: &[ClockRange], others: &[ClockRange]) -> Vec<ClockRange> {
    let mut left = Vec::with_capacity(ranges.len());
    let mut others = others;
    for range in ranges {
        let is_before = |other: &ClockRange| (Reverse(other.client), other.end) <= (Reverse(range.client), range.start);
        others = &others[others.partition_point(is_before)..];
        let mut start = range.start;
        for other in others.iter().take_while(|other| other.client == range.client && other.start < range.end) {
            if start < other.start {
                left.push(ClockRange { start, end: other.start, ..*range });
            }
            start = other.end;
        }
        if start < range.end {
            left.push(ClockRange { start, ..*range });
        }
    }
    left
}
