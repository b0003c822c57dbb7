//! The columns that can say that the prices in a row are not new and live.

use super::{TableRecord, cells::Cells, columns::Column, header::normalized};
use crate::{
    Field, Rejection,
    decode::misnamed::{Meant, Misnamed},
};

#[derive(Debug, Clone, Copy)]
struct ChangeColumn {
    at: usize,
    meant: Meant,
    /// Whether it gives the trades of the table their `action` or `effect`.
    is_read: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct ChangeColumns(Vec<ChangeColumn>);

impl ChangeColumns {
    pub(super) fn find(names: &[&[u8]], columns: &[Column]) -> Self {
        let column = |(at, name): (usize, &&[u8])| {
            let meant = Meant::of_change(&normalized(name))?;
            let is_read = matches!(columns[at], Column::Trade(_)) && !name.eq_ignore_ascii_case(b"type");
            Some(ChangeColumn { at, meant, is_read })
        };
        Self(names.iter().enumerate().filter_map(column).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// What the cells say that have not become the terms of a trade.
    pub(super) fn unread(&self, cells: &Cells<'_>, is_trade: bool) -> Misnamed<'static> {
        let mut misnamed = Misnamed::default();
        for column in self.0.iter().filter(|column| !(is_trade && column.is_read)) {
            misnamed.note_value(column.meant, cells.clone().nth(column.at).unwrap_or_default());
        }
        misnamed
    }

    /// Refuses a row whose prices would count against the meaning of these cells.
    pub(super) fn check(&self, cells: &Cells<'_>, record: &TableRecord) -> Result<(), Rejection> {
        let misnamed = self.unread(cells, record.trade.is_some());
        if record.row.number(Field::Last).is_some() {
            misnamed.check_last(record.trade.as_ref().map(|trade| trade.terms))?;
        }
        misnamed.check_halt(record.status.is_some())
    }
}
