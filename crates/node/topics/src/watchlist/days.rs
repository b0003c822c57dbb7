//! The cells that come from the [row](crate::rows) of a symbol: its day and its named fields, with the quote to
//! which they belong.

use std::sync::Arc;

use tickwire_market::FieldNames;

use super::fields::{Cells, DAY_FIELDS, DECLARED_MAX, QUOTE_FIELDS};
use crate::rows::{Follow, Reading, Row};

/// The columns beside the quote.
#[derive(Debug)]
pub(super) struct DayCells {
    pub(super) day: Cells,
    pub(super) declared: Option<Box<Cells<DECLARED_MAX>>>,
}

/// The row of a symbol, divided into cells once for all lists.
#[derive(Debug)]
pub(super) struct FollowedDay {
    pub(super) readers: usize,
    follow: Follow,
    names: FieldNames,
    shown: Option<ShownDay>,
}

#[derive(Debug)]
pub(super) struct ShownDay {
    /// `None` if no owner has ever answered.
    pub(super) row: Option<Arc<Row>>,
    pub(super) quote: Option<Arc<Cells>>,
    pub(super) cells: Arc<DayCells>,
    pub(super) is_current: bool,
}

impl FollowedDay {
    pub(super) fn new(follow: Follow, names: FieldNames) -> Self {
        Self { readers: 0, follow, names, shown: None }
    }

    /// `None` while the first row is on its way.
    pub(super) fn read(&mut self) -> Option<&ShownDay> {
        let (row, is_current) = match self.follow.read() {
            Reading::Awaited => return None,
            Reading::Current(row) => (Some(row), true),
            Reading::Lost(row) => (row, false),
        };

        let shown = match self.shown.take() {
            Some(shown) if shown.row.as_ref().map(Arc::as_ptr) == row.as_ref().map(Arc::as_ptr) => shown,
            earlier => self.divide(row, earlier),
        };
        Some(self.shown.insert(ShownDay { is_current, ..shown }))
    }

    fn divide(&self, row: Option<Arc<Row>>, earlier: Option<ShownDay>) -> ShownDay {
        let (day, fields) = row.as_ref().map_or((&[][..], &[][..]), |row| (&row.day, &row.fields));
        // Lists need not compare the texts of cells that they share with the last message.
        let is_same = |shown: &ShownDay| shown.row.as_ref().is_some_and(|old| old.day == day && old.fields == fields);
        let cells = earlier.filter(is_same).map_or_else(
            || {
                let declared = (!fields.is_empty()).then(|| Box::new(Cells::of(fields, self.names.declared())));
                Arc::new(DayCells { day: Cells::of(day, DAY_FIELDS), declared })
            },
            |shown| shown.cells,
        );

        let quoted = row.as_ref().filter(|row| !row.quote.is_empty());
        let quote = quoted.map(|row| Arc::new(Cells::of(&row.quote, QUOTE_FIELDS)));
        ShownDay { row, quote, cells, is_current: false }
    }
}
