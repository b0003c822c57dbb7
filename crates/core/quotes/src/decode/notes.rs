//! What a publisher should know about its body, besides the rejections.

use std::fmt;

use smallvec::SmallVec;
use smol_str::SmolStr;

use super::{misnamed::Meant, unread::IgnoredFields};
use crate::{Batch, named::FieldNames, table::meant_by};

/// The most unknown keys of a body whose meanings are remembered.
const MEANINGS_MAX: usize = 32;

/// What to do with the keys of JSON that are not built in, and which of them were not read.
#[derive(Debug, Clone, Default)]
pub(crate) struct OtherKeys {
    pub(super) names: FieldNames,
    pub(super) ignored: IgnoredFields,
    /// Whether there were keys that other programs have for the size and the id of a trade.
    pub(super) size: bool,
    pub(super) trade_id: bool,
    meanings: Meanings,
}

/// The records of a body repeat their keys, and the meaning of a key takes longer to find than a record to read.
#[derive(Clone, Default)]
struct Meanings(Vec<(SmolStr, Option<Meant>)>);

impl fmt::Debug for Meanings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Meanings").finish_non_exhaustive()
    }
}

impl OtherKeys {
    pub(crate) fn of(names: &FieldNames) -> Self {
        Self { names: names.clone(), ..Self::default() }
    }

    /// Notes a key that is not read, and returns the field that it may hold.
    pub(super) fn note_unread(&mut self, key: &str) -> Option<Meant> {
        let Meanings(known) = &mut self.meanings;
        if let Some((_, meant)) = known.iter().find(|(known, _)| known == key) {
            return *meant;
        }

        self.ignored.note(key);
        let meant = meant_by(key.as_bytes());
        if known.len() < MEANINGS_MAX {
            known.push((key.into(), meant));
        }
        meant
    }
}

/// The warnings about a body, and the lines of its records.
#[derive(Debug, Default)]
pub struct BodyNotes {
    /// What was not read, or may have another meaning.
    pub warnings: Vec<String>,
    /// The index and line of each record that is not on the line after the record before it.
    pub(super) starts: SmallVec<(usize, usize), 2>,
}

impl BodyNotes {
    /// The notes about a batch from JSON or NDJSON, if there are any.
    #[inline]
    #[must_use]
    pub fn of_json(batch: &Batch) -> Option<Box<Self>> {
        let unread = &batch.other_keys;
        (unread.size || unread.trade_id || !unread.ignored.is_empty()).then(|| Box::new(Self::of_keys(unread)))
    }

    #[cold]
    fn of_keys(unread: &OtherKeys) -> Self {
        let size =
            unread.size.then_some("the keys size, qty and quantity are not read; the size of a trade is last_size");
        let id = unread.trade_id.then_some(
            "the keys trade_id and tradeId are not read, so these records add no volume; a trade has its id in the key trade",
        );
        let of_trades = size.into_iter().chain(id).map(str::to_owned);
        Self { warnings: of_trades.chain(unread.ignored.warnings(&unread.names)).collect(), ..Self::default() }
    }

    /// The line of the record with this index, if the body is a table.
    #[must_use]
    pub fn line(&self, index: u32) -> Option<usize> {
        let index = index as usize;
        let (first, line) = self.starts[..self.starts.partition_point(|(first, _)| *first <= index)].last()?;
        Some(line + index - first)
    }
}
