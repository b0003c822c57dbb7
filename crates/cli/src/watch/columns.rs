//! The columns of the live table. A narrow terminal gets fewer columns, because a price that is cut off is wrong.

use std::time::Instant;

use super::table::{Price, Row, show_age};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Column {
    Symbol,
    Bid,
    Ask,
    Spread,
    State,
    Last,
    Volume,
    Age,
    Rate,
}

impl Column {
    const ALL: [Self; 9] = [
        Self::Symbol,
        Self::Bid,
        Self::Ask,
        Self::Spread,
        Self::State,
        Self::Last,
        Self::Volume,
        Self::Age,
        Self::Rate,
    ];

    /// The order in which columns are left out.
    const OPTIONAL: [Self; 5] = [Self::Rate, Self::Spread, Self::Age, Self::Volume, Self::Last];

    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Symbol => "SYMBOL",
            Self::Bid => "BID",
            Self::Ask => "ASK",
            Self::Spread => "SPREAD",
            Self::State => "STATE",
            Self::Last => "LAST",
            Self::Volume => "VOLUME",
            Self::Age => "AGE",
            Self::Rate => "/s",
        }
    }

    pub(super) fn price(self, row: &Row) -> Option<&Price> {
        match self {
            Self::Bid => Some(&row.bid),
            Self::Ask => Some(&row.ask),
            Self::Last => Some(&row.last),
            _ => None,
        }
    }

    pub(super) fn text(self, row: &Row, now: Instant) -> String {
        match self {
            Self::Symbol => row.name.clone(),
            Self::Bid => row.bid.text.clone(),
            Self::Ask => row.ask.text.clone(),
            Self::Spread => row.spread.clone(),
            Self::State => row.state().to_owned(),
            Self::Last => row.last.text.clone(),
            Self::Volume => row.volume.clone(),
            Self::Age => row.age(now).map(show_age).unwrap_or_default(),
            Self::Rate => format!("{:.1}", row.rate(now)),
        }
    }

    /// The width that all rows need. Values that change their length all the time get a minimum, so that the table stands still.
    fn width(self, rows: &[Row], now: Instant) -> u16 {
        let least = match self {
            Self::State | Self::Volume => 9,
            Self::Age | Self::Rate => 6,
            _ => self.title().len(),
        };
        let longest = rows.iter().map(|row| self.text(row, now).len()).fold(least, usize::max);
        // Numbers have a place for an arrow.
        u16::try_from(longest + usize::from(!matches!(self, Self::Symbol | Self::State))).unwrap_or(u16::MAX)
    }
}

/// The columns that fit into this width, each with its own width. The volume is shown only if a row has one.
pub(super) fn fitting(rows: &[Row], width: u16, now: Instant) -> Vec<(Column, u16)> {
    let has_volume = rows.iter().any(|row| !row.volume.is_empty());
    let wanted = Column::ALL.into_iter().filter(|column| *column != Column::Volume || has_volume);
    let mut columns: Vec<_> = wanted.map(|column| (column, column.width(rows, now))).collect();
    for optional in Column::OPTIONAL {
        let needed: usize = columns.iter().map(|(_, width)| usize::from(*width) + 1).sum();
        if needed > usize::from(width) + 1 {
            columns.retain(|(column, _)| *column != optional);
        }
    }
    columns
}
