//! The names of derived topics.

use tickwire_access::{settings::Precedence, topic_names::OF_COPIES};
use tickwire_bars::{BarPrice, Interval, IntervalError};
use tickwire_channels::Pattern;
use tickwire_market::{Symbol, SymbolError};

const BARS_PREFIX: &str = "bars:";
const STATISTICS_PREFIX: &str = "stats:";
const MOVERS: &str = "top:movers";
const ACTIVE: &str = "top:active";
const DAY_MOVERS: &str = "top:movers:day";
const DAY_ACTIVE: &str = "top:active:day";

/// A topic whose values are computed from quotes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DerivedTopic {
    /// `bars:SYMBOL:INTERVAL`, optionally with `:mid` or `:trade`
    Bars { symbol: Symbol, interval: Interval, price: Option<BarPrice> },
    /// `stats:SYMBOL`
    Statistics { symbol: Symbol },
    /// `top:movers`
    Movers { of_copies: bool },
    /// `top:active`
    Active { of_copies: bool },
    /// `top:movers:day`
    DayMovers { of_copies: bool },
    /// `top:active:day`
    DayActive { of_copies: bool },
}

/// The topic has the prefix of a derived topic, but the rest is wrong.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DerivedTopicError {
    #[error(transparent)]
    Symbol(#[from] SymbolError),
    #[error("{0}; the topics of bars are bars:SYMBOL:INTERVAL, optionally with :mid or :trade")]
    Interval(#[from] IntervalError),
}

impl DerivedTopicError {
    /// The stable reason of `docs/codes.md`.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Symbol(_) => "unknown_symbol",
            Self::Interval(_) => "unknown_interval",
        }
    }
}

impl DerivedTopic {
    /// The patterns that neither a catch-all nor custom code can take.
    pub fn reserved_patterns() -> impl Iterator<Item = Pattern> {
        let prefixes = [BARS_PREFIX, STATISTICS_PREFIX].map(|prefix| Pattern::Prefix(prefix.into()));
        prefixes.into_iter().chain([Pattern::Exact(MOVERS.into())])
    }

    /// The patterns of all derived topics.
    pub(super) fn patterns() -> Vec<(Pattern, Precedence)> {
        let reserved = Self::reserved_patterns().map(|pattern| (pattern, Precedence::BeforeCatchAll));
        let others = [ACTIVE, DAY_MOVERS, DAY_ACTIVE].map(|name| (Pattern::Exact(name.into()), Precedence::Reserved));
        let delayed =
            [MOVERS, ACTIVE, DAY_MOVERS, DAY_ACTIVE].map(|name| Pattern::Exact([name, OF_COPIES].concat().into()));
        reserved.chain(others).chain(delayed.map(|pattern| (pattern, Precedence::Reserved))).collect()
    }

    /// Parses a topic. `None` if it is not a derived one.
    pub fn parse(topic: &str) -> Option<Result<Self, DerivedTopicError>> {
        if let Some(rest) = topic.strip_prefix(BARS_PREFIX) {
            return Some(Self::bars(rest));
        }
        if let Some(symbol) = topic.strip_prefix(STATISTICS_PREFIX) {
            return Some(Symbol::new(symbol).map(|symbol| Self::Statistics { symbol }).map_err(Into::into));
        }
        let of_copies = topic.ends_with(OF_COPIES);
        match topic.strip_suffix(OF_COPIES).unwrap_or(topic) {
            MOVERS => Some(Ok(Self::Movers { of_copies })),
            ACTIVE => Some(Ok(Self::Active { of_copies })),
            DAY_MOVERS => Some(Ok(Self::DayMovers { of_copies })),
            DAY_ACTIVE => Some(Ok(Self::DayActive { of_copies })),
            _ => None,
        }
    }

    /// A symbol can contain colons, so the name is read from its end.
    fn bars(name: &str) -> Result<Self, DerivedTopicError> {
        let with_price = name.rsplit_once(':').and_then(|(rest, price)| Some((rest, Some(price.parse().ok()?))));
        let (rest, price) = with_price.unwrap_or((name, None));
        let (symbol, interval) = rest.rsplit_once(':').unwrap_or((rest, ""));
        Ok(Self::Bars { interval: interval.parse()?, symbol: Symbol::new(symbol)?, price })
    }

    /// The label of the topic in metrics. For a list, it is also the name of its event.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Bars { .. } => "bars",
            Self::Statistics { .. } => "stats",
            Self::Movers { .. } | Self::DayMovers { .. } => "movers",
            Self::Active { .. } | Self::DayActive { .. } => "active",
        }
    }

    /// The symbol. `None` for a topic about all symbols.
    pub fn symbol(&self) -> Option<&Symbol> {
        match self {
            Self::Bars { symbol, .. } | Self::Statistics { symbol } => Some(symbol),
            Self::Movers { .. } | Self::Active { .. } | Self::DayMovers { .. } | Self::DayActive { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interval_follows_the_last_colon() {
        let interval = Interval::Minute;
        for name in ["EURUSD", "X:EUR:USD", "1m", "X:trade"] {
            let symbol = Symbol::new(name).unwrap();
            let topic = DerivedTopic::parse(&format!("bars:{name}:1m")).unwrap().unwrap();
            assert_eq!(topic, DerivedTopic::Bars { symbol: symbol.clone(), interval, price: None });
            let trades = DerivedTopic::parse(&format!("bars:{name}:1m:trade")).unwrap().unwrap();
            assert_eq!(trades, DerivedTopic::Bars { symbol, interval, price: Some(BarPrice::Trade) });
            assert_eq!(topic.symbol().map(Symbol::as_str), Some(name));
        }
    }

    #[test]
    fn wrong_symbol_or_interval_is_an_error_and_other_topics_are_not_derived() {
        for topic in [
            "bars:",
            "bars:EURUSD",
            "bars:EURUSD:7m",
            "bars:EURUSD:",
            "bars::1m",
            "bars:A:trade",
            "bars:A:1m:bid",
            "stats:",
            "stats:a b",
        ] {
            assert!(DerivedTopic::parse(topic).unwrap().is_err(), "{topic}");
        }
        for topic in ["ticker:EURUSD", "top:", "top:movers:x", "bar:EURUSD:1m", "stats", ""] {
            assert_eq!(DerivedTopic::parse(topic), None, "{topic}");
        }
        assert_eq!(DerivedTopic::parse("top:movers").unwrap().unwrap().symbol(), None);
    }
}
