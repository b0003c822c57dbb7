//! Finds the trades that both sides of a split have counted.

use hashbrown::HashMap;

use super::{TradeRecord, TradeRun};
use crate::{TradeAction, TradeChange, tap::ChangedAuction};

/// The result of comparing the trades of a former owner with the trades of the current one.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Overlap {
    /// With these changes, the bars of the former owner can be added to the bars of the current one.
    pub(crate) changes: Vec<TradeChange>,
    /// The marks of these changes, by their indexes.
    pub(crate) auctions: Vec<(usize, ChangedAuction)>,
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
        let differs = |(seq, record): &(u64, &TradeRecord)| current.get(*seq).is_some_and(|it| it != *record);
        let parted = numbered(former).find(differs).map_or(epoch_start, |(seq, _)| epoch_start.min(seq - 1));
        let mut is_exact = former.before() == 0 && current.before() == 0;
        let mut trades = HashMap::<&str, Vec<Versions<'_>>>::new();
        for (seq, record) in numbered(former) {
            let is_common = seq <= parted && current.get(seq) == Some(record);
            // Ledgers forget their oldest records first, so both have all later ones.
            is_exact |= is_common;
            if record.id.is_empty() {
                continue;
            }
            let with_id = trades.entry(&record.id).or_default();
            let earlier = with_id
                .extract_if(.., |it| it.newest.original == record.original)
                .next()
                .and_then(|versions| versions.common);
            let common = if is_common { Some((seq, record)) } else { earlier };
            with_id.push(Versions { newest: record, common, newest_seq: seq });
        }
        let mut changes = Vec::new();
        let mut auctions = Vec::new();
        let mut replace = |removed: &TradeRecord, added: Option<&TradeRecord>| {
            auctions.push((
                changes.len(),
                ChangedAuction { removed: removed.auction, added: added.and_then(|it| it.auction) },
            ));
            changes.push(TradeChange { removed: removed.for_taps(), added: added.and_then(TradeRecord::for_taps) });
        };
        for (seq, record) in numbered(current).rev() {
            let is_same = |it: &mut Versions<'_>| it.newest.is_repeated_by(record.sent_ts(), record.price);
            let same = trades.get_mut(record.id.as_str()).and_then(|with_id| with_id.extract_if(.., is_same).next());
            let Some(Versions { newest, common, newest_seq }) = same else { continue };
            match common {
                Some((common_seq, _)) if common_seq == seq || common_seq == newest_seq => {}
                Some((_, common)) => replace(newest, Some(common)),
                None if newest.accepted_us != record.accepted_us => replace(newest, None),
                // The trade is from before the split, and its values at that time are forgotten.
                None => is_exact &= newest.action == TradeAction::New || record.action == TradeAction::New,
            }
        }
        Self { changes, auctions, is_exact }
    }
}

fn numbered(run: &TradeRun) -> impl DoubleEndedIterator<Item = (u64, &TradeRecord)> {
    let first = run.before() + 1;
    run.records.iter().enumerate().map(move |(place, record)| (first + place as u64, record))
}
