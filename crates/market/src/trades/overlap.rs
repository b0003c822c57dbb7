//! Finds the trades that both sides of a split have counted.

use hashbrown::HashMap;

use super::{TradeRecord, TradeRun};
use crate::{TradeAction, TradeChange};

/// The result of comparing the trades of a former owner with the trades of the current one.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Overlap {
    /// With these changes, the bars of the former owner can be added to the bars of the current one.
    pub(crate) changes: Vec<TradeChange>,
    /// `false` if one of them has forgotten trades of the split, which may count twice then.
    pub(crate) is_exact: bool,
}

/// The records of one trade at the former owner.
struct Versions<'a> {
    newest: &'a TradeRecord,
    /// The newest record that both owners have from the time before the split, with its number.
    common: Option<(u64, &'a TradeRecord)>,
    newest_seq: u64,
}

impl Overlap {
    /// Compares all remembered trades of both. The version of the current owner counts.
    pub(crate) fn of(former: &TradeRun, current: &TradeRun) -> Self {
        // They have parted at their first difference, or at the latest with a new epoch. After that, both can get the same correction under the same number.
        let epoch_start = former.epoch_start.max(current.epoch_start);
        let differs = |(seq, record): &(u64, &TradeRecord)| record_at(current, *seq).is_some_and(|it| it != *record);
        let parted = numbered(former).find(differs).map_or(epoch_start, |(seq, _)| epoch_start.min(seq - 1));
        let mut is_exact = former.before() == 0 && current.before() == 0;
        let mut trades = HashMap::<&str, Versions<'_>>::new();
        for (seq, record) in numbered(former) {
            let is_common = seq <= parted && record_at(current, seq) == Some(record);
            // Ledgers forget their oldest records first, so both have all later ones.
            is_exact |= is_common;
            let earlier = trades.get(record.id.as_str()).and_then(|versions| versions.common);
            let common = if is_common { Some((seq, record)) } else { earlier };
            trades.insert(&record.id, Versions { newest: record, common, newest_seq: seq });
        }
        let mut changes = Vec::new();
        for (seq, record) in numbered(current).rev().filter(|(_, record)| !record.id.is_empty()) {
            let Some(Versions { newest, common, newest_seq }) = trades.remove(record.id.as_str()) else { continue };
            match common {
                Some((common_seq, _)) if common_seq == seq || common_seq == newest_seq => {}
                Some((_, common)) => changes.push(TradeChange { removed: newest.for_taps(), added: common.for_taps() }),
                None if newest.accepted_us != record.accepted_us => {
                    changes.push(TradeChange { removed: newest.for_taps(), added: None });
                }
                // The trade is from before the split, and its values at that time are forgotten.
                None => is_exact &= newest.action == TradeAction::New || record.action == TradeAction::New,
            }
        }
        Self { changes, is_exact }
    }
}

fn numbered(run: &TradeRun) -> impl DoubleEndedIterator<Item = (u64, &TradeRecord)> {
    let first = run.before() + 1;
    run.records.iter().enumerate().map(move |(place, record)| (first + place as u64, record))
}

fn record_at(run: &TradeRun, seq: u64) -> Option<&TradeRecord> {
    run.records.get(usize::try_from(seq.checked_sub(run.before() + 1)?).ok()?)
}
