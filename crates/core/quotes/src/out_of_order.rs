//! What happens to a quote that is older than the current one.

/// The rule for quotes whose `ts` is older than the current value's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OutOfOrder {
    /// Reject the quote.
    #[default]
    Reject,
    /// Accept the quote as the new value.
    Accept,
}
