//! In the files of the NSE, bonds, warrants and block deals can borrow the symbol of their issuer. Only the column of the series tells them apart.

use std::collections::{HashMap, HashSet};

use super::{
    layout::{Group, Row, is_any},
    names::Role,
};

/// The series in which a symbol always means its own security.
const OWN_SERIES: &str = "EQ BE BZ SM ST SZ RR IV GS GB SG TB MF DR";

/// What the first rows of a table show about its series.
#[derive(Debug, Default)]
pub(super) struct NseSeries {
    /// A table without stocks is taken as it is.
    has_stocks: bool,
    /// The symbols that occur in several series.
    shared: HashSet<Vec<u8>>,
}

impl NseSeries {
    pub(super) fn of<'a>(group: &Group, rows: impl Iterator<Item = Row<'a>>) -> Self {
        let mut found = Self::default();
        let mut first_series = HashMap::new();
        for row in rows {
            let Some(series) = group.cell(Role::Series, &row) else { break };
            let symbol = group.symbol(&row).unwrap_or_default();
            found.has_stocks |= series == b"EQ";
            if *first_series.entry(symbol.to_vec()).or_insert(series) != series {
                found.shared.insert(symbol.to_vec());
            }
        }
        found
    }

    /// Whether a row belongs to another security than the one that its symbol names.
    pub(super) fn is_foreign(&self, group: &Group, row: &Row<'_>) -> bool {
        let Some(series) = group.cell(Role::Series, row).filter(|_| self.has_stocks) else { return false };
        let symbol = group.symbol(row).unwrap_or_default();
        // Partly paid shares, such as `E1`, often have a symbol of their own. So do newer bonds, with their coupon or year in it.
        let may_be_own = matches!(series, [] | [b'E' | b'X', _]) || symbol.iter().any(u8::is_ascii_digit);
        !is_any(series, OWN_SERIES) && (!may_be_own || self.shared.contains(symbol))
    }
}
