//! How often and how much the quotes of a symbol change.

/// Spread and volatility are rounded to four digits after the point. So they only change if clients can see it.
const UNIT: f64 = 10_000.0;

/// The rate, the spread and the volatility of a symbol. Only quotes with bid and ask count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Activity {
    /// In the last minute.
    pub quotes: u64,
    /// In ten-thousandths of a basis point.
    pub spread: Option<i64>,
    /// In ten-thousandths of a percent.
    pub volatility: Option<i64>,
}

#[expect(clippy::cast_precision_loss, clippy::cast_possible_truncation, reason = "the figures have few digits")]
impl Activity {
    /// `volatility` is a fraction of the price.
    pub fn new(quotes: u64, spread_bp: Option<f64>, volatility: Option<f64>) -> Self {
        let rounded = |figure: f64| figure.is_finite().then(|| (figure * UNIT).round() as i64);
        let volatility = volatility.and_then(|ratio| rounded(ratio * 100.0));
        Self { quotes, spread: spread_bp.and_then(rounded), volatility }
    }

    /// Whether the last minute has had quotes.
    #[must_use]
    pub fn has_quotes(&self) -> bool {
        self.quotes > 0
    }

    /// The quotes per second in the last minute, such as `2.35`.
    #[must_use]
    pub fn rate(&self) -> String {
        format!("{:.2}", self.quotes as f64 / 60.0)
    }

    /// The mean spread of the last minute in basis points, weighted by time, such as `0.8731`. `None` if no quote is known, or
    /// one had a price that is not positive.
    #[must_use]
    pub fn spread_bp(&self) -> Option<String> {
        self.spread.map(|spread| format!("{:.4}", spread as f64 / UNIT))
    }

    /// The square root of the sum of the squared log returns of the minutes in 24 hours, in percent. `None` until a second minute has quotes,
    /// and if a minute has closed at or below zero.
    #[must_use]
    pub fn volatility(&self) -> Option<String> {
        self.volatility.map(|volatility| format!("{:.4}", volatility as f64 / UNIT))
    }
}
