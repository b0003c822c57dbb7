//! What a publisher should know about its body, besides the rejections.

use smallvec::SmallVec;

use super::unread::IgnoredFields;
use crate::{Batch, named::FieldNames};

/// What to do with the keys of JSON that are not built in, and which of them were not read.
#[derive(Debug, Clone, Default)]
pub(crate) struct OtherKeys {
    pub(super) names: FieldNames,
    pub(super) ignored: IgnoredFields,
    /// Whether there were keys that other programs have for the size and the id of a trade.
    pub(super) size: bool,
    pub(super) trade_id: bool,
}

impl OtherKeys {
    pub(crate) fn of(names: &FieldNames) -> Self {
        Self { names: names.clone(), ..Self::default() }
    }
}

/// The warnings about a body, and the lines of its records.
#[derive(Debug, Default)]
pub struct BodyNotes {
    /// What was not read, or may have another meaning.
    pub warnings: Vec<String>,
    /// The index and line of each record that is not on the line after the record before it.
    pub(super) starts: SmallVec<[(usize, usize); 2]>,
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
