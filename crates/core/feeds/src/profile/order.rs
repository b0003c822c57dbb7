//! The order of the trades within one message.

use serde::Deserialize;

use super::record::Record;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum TradeOrder {
    OldestFirst,
    NewestFirst,
}

impl TradeOrder {
    /// Judges by the times, and by the ids if all times are equal.
    pub(super) fn of(trades: &[Record<'_>]) -> Self {
        // A correction has the id and the time of an earlier trade.
        if trades.iter().any(|trade| trade.get("action").is_some_and(|action| !action.eq_ignore_ascii_case("new"))) {
            return Self::OldestFirst;
        }
        let id = |trade: &Record<'_>| trade.get("trade")?.parse::<u128>().ok();
        Self::by(trades, Record::ts).or_else(|| Self::by(trades, id)).unwrap_or(Self::OldestFirst)
    }

    fn by<'a, K: Ord>(trades: &[Record<'a>], key: impl Fn(&Record<'a>) -> Option<K>) -> Option<Self> {
        let pairs = trades.windows(2).filter(|pair| pair[0].get("symbol") == pair[1].get("symbol"));
        let steps = pairs.filter_map(|pair| Some(key(&pair[1])?.cmp(&key(&pair[0])?)));
        let highest = steps.filter(|step| step.is_ne()).max()?;
        Some(if highest.is_lt() { Self::NewestFirst } else { Self::OldestFirst })
    }
}
