//! The columns `status` and `reason`, which halt and resume trading.

use super::{TableRecord, cells::Cells, row::write_text, text};
use crate::{Auction, decode::trade::is_absent, halt::TradingStatus};

/// The indexes of the two columns.
#[derive(Debug, Clone, Copy)]
pub(super) struct StatusColumns {
    status: usize,
    pub(super) reason: Option<usize>,
}

impl StatusColumns {
    pub(super) const NAMES: [&'static str; 2] = ["status", "reason"];

    pub(super) fn find(names: &[&[u8]]) -> Option<Self> {
        let find = |wanted: &str| names.iter().position(|name| name.eq_ignore_ascii_case(wanted.as_bytes()));
        Some(Self { status: find("status")?, reason: find("reason") })
    }

    #[cold]
    pub(super) fn read(self, mut cells: Cells<'_>) -> Option<TradingStatus> {
        let reason = self.reason.and_then(|at| cells.clone().nth(at)).filter(|cell| !is_absent(cell));
        let reason = reason.and_then(|cell| text(String::from_utf8_lossy(cell).as_bytes()));
        TradingStatus::parse(cells.nth(self.status)?, &reason.unwrap_or_default())
    }
}

impl TableRecord {
    /// The trading status, if the row halts or resumes its symbol.
    #[must_use]
    pub fn trading_status(&self) -> Option<&TradingStatus> {
        self.status.as_ref()
    }

    /// Continues [`TableRecord::write_csv`] up to the columns `auction`, `status` and `reason`, which follow those of a
    /// trade.
    pub fn write_status_row(&self, out: &mut Vec<u8>) {
        if self.trade.is_none() {
            out.extend_from_slice(b",,,,");
        }
        let auction = self.trade.as_ref().and_then(|trade| trade.terms.auction).map_or("", Auction::as_str);
        for text in [auction].into_iter().chain(self.status.iter().flat_map(TradingStatus::texts)) {
            out.push(b',');
            write_text(text, out);
        }
    }
}
