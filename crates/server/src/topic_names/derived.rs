//! The names of derived topics.

use tickwire_channels::Pattern;
use tickwire_market::{
    Symbol, SymbolError, TICKER_PREFIX,
    bars::{Interval, IntervalError},
};

const BARS_PREFIX: &str = "bars:";
const STATISTICS_PREFIX: &str = "stats:";
const MOVERS: &str = "top:movers";

/// A topic whose values are computed from quotes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DerivedTopic {
    /// `bars:SYMBOL:INTERVAL`
    Bars { symbol: Symbol, interval: Interval },
    /// `stats:SYMBOL`
    Statistics { symbol: Symbol },
    /// `top:movers`
    Movers,
}

/// The topic has the prefix of a derived topic, but the rest is wrong.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DerivedTopicError {
    #[error(transparent)]
    Symbol(#[from] SymbolError),
    #[error("{0}; the topics of bars are bars:SYMBOL:INTERVAL")]
    Interval(#[from] IntervalError),
}

impl DerivedTopicError {
    /// The stable reason of `docs/codes.md`.
    pub(crate) fn code(&self) -> &'static str {
        match self {
            Self::Symbol(_) => "unknown_symbol",
            Self::Interval(_) => "unknown_interval",
        }
    }
}

impl DerivedTopic {
    /// The patterns of all derived topics.
    pub(crate) fn patterns() -> impl Iterator<Item = Pattern> {
        let prefixes = [BARS_PREFIX, STATISTICS_PREFIX].map(|prefix| Pattern::Prefix(prefix.into()));
        prefixes.into_iter().chain([Pattern::Exact(MOVERS.into())])
    }

    /// Parses a topic. `None` if it is not a derived one.
    pub(crate) fn parse(topic: &str) -> Option<Result<Self, DerivedTopicError>> {
        if let Some(rest) = topic.strip_prefix(BARS_PREFIX) {
            // A symbol can contain colons.
            let (symbol, interval) = rest.rsplit_once(':').unwrap_or((rest, ""));
            return Some(Self::bars(symbol, interval));
        }
        if let Some(symbol) = topic.strip_prefix(STATISTICS_PREFIX) {
            return Some(Symbol::new(symbol).map(|symbol| Self::Statistics { symbol }).map_err(Into::into));
        }
        (topic == MOVERS).then_some(Ok(Self::Movers))
    }

    fn bars(symbol: &str, interval: &str) -> Result<Self, DerivedTopicError> {
        Ok(Self::Bars { interval: interval.parse()?, symbol: Symbol::new(symbol)? })
    }

    /// The label of the topic in metrics.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Bars { .. } => "bars",
            Self::Statistics { .. } => "stats",
            Self::Movers => "movers",
        }
    }

    /// The symbol. `None` for a topic about all symbols.
    pub(crate) fn symbol(&self) -> Option<&Symbol> {
        match self {
            Self::Bars { symbol, .. } | Self::Statistics { symbol } => Some(symbol),
            Self::Movers => None,
        }
    }

    /// The ticker topic whose readers may read this topic. Only clients that may read every ticker may read `ticker:*`.
    pub(crate) fn ticker_topic(&self) -> String {
        let symbol = self.symbol().map_or("*", Symbol::as_str);
        format!("{TICKER_PREFIX}{symbol}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interval_follows_the_last_colon() {
        let interval = Interval::Minute;
        for name in ["EURUSD", "X:EUR:USD", "1m"] {
            let symbol = Symbol::new(name).unwrap();
            let topic = DerivedTopic::parse(&format!("bars:{name}:1m")).unwrap().unwrap();
            assert_eq!(topic, DerivedTopic::Bars { symbol, interval });
            assert_eq!(topic.ticker_topic(), format!("ticker:{name}"));
        }
    }

    #[test]
    fn wrong_symbol_or_interval_is_an_error_and_other_topics_are_not_derived() {
        for topic in ["bars:", "bars:EURUSD", "bars:EURUSD:7m", "bars:EURUSD:", "bars::1m", "stats:", "stats:a b"] {
            assert!(DerivedTopic::parse(topic).unwrap().is_err(), "{topic}");
        }
        for topic in ["ticker:EURUSD", "top:", "top:movers:x", "bar:EURUSD:1m", "stats", ""] {
            assert_eq!(DerivedTopic::parse(topic), None, "{topic}");
        }
        assert_eq!(DerivedTopic::parse("top:movers").unwrap().unwrap().ticker_topic(), "ticker:*");
    }
}
