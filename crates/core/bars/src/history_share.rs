//! How much history a node keeps while its memory is short.

/// A share of the bars, updates and trades that the settings allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HistoryShare {
    /// Up to 100.
    cut_percent: u8,
}

impl HistoryShare {
    /// All that the settings allow.
    pub const ALL: Self = Self { cut_percent: 0 };

    /// With 0, only what the node needs for right values stays.
    #[must_use]
    pub fn of_percent(percent: u64) -> Self {
        Self { cut_percent: 100_u8.saturating_sub(percent.try_into().unwrap_or(u8::MAX)) }
    }

    /// From 0 to 1.
    #[must_use]
    pub fn ratio(self) -> f64 {
        f64::from(100 - self.cut_percent) / 100.0
    }

    pub(crate) fn between(self, least: usize, most: usize) -> usize {
        most - most.saturating_sub(least).saturating_mul(self.cut_percent.into()) / 100
    }

    /// The share of a limit in bytes. A small limit stays as it is.
    pub fn of_bytes(self, most: usize) -> usize {
        self.between((most / 32).max(256 << 10), most)
    }
}
