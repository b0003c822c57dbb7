//! The sums of complete bars of trades in less than half of the memory.

use super::{AcceptedPeriod, Amount, TradeTotals};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum CompactTotals {
    Short {
        /// The mantissa of the volume.
        volume: u64,
        /// The mantissa of the turnover. As a number it would need more padding.
        turnover: [u8; 16],
        /// The number of digits after the point of both.
        scales: [u8; 2],
        trades: u32,
        accepted: AcceptedPeriod,
    },
    /// Sums with a number that does not fit.
    Long(Box<TradeTotals>),
}

impl From<TradeTotals> for CompactTotals {
    fn from(totals: TradeTotals) -> Self {
        let short = || {
            Some(Self::Short {
                volume: totals.volume.mantissa()?.try_into().ok()?,
                turnover: totals.turnover.mantissa()?.to_le_bytes(),
                scales: [totals.volume.scale(), totals.turnover.scale()],
                trades: totals.trades.try_into().ok()?,
                accepted: totals.accepted,
            })
        };
        short().unwrap_or_else(|| Self::Long(Box::new(totals)))
    }
}

impl CompactTotals {
    pub(super) fn totals(&self) -> TradeTotals {
        match self {
            Self::Short { volume, turnover, scales, trades, accepted } => {
                // Every scale comes from an amount.
                let amount = |mantissa, scale| Amount::from_parts(mantissa, scale).unwrap_or(Amount::ZERO);
                let mut totals = TradeTotals::ZERO;
                totals.volume = amount((*volume).into(), scales[0]);
                totals.turnover = amount(u128::from_le_bytes(*turnover), scales[1]);
                totals.trades = (*trades).into();
                totals.accepted = *accepted;
                totals
            }
            Self::Long(totals) => **totals,
        }
    }
}
