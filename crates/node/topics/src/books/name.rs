//! The names of views.

use std::fmt;

use tickwire_config::topic_words::BOOK_PREFIX;
use tickwire_market::{PriceStep, Symbol, ViewShape};
use tickwire_runtime::telemetry::truncated;

use crate::reading::ReadError;

/// The depths of topics. They are few, so that readers share them.
pub const DEPTHS: [usize; 5] = [5, 10, 20, 50, 100];
pub const DEFAULT_DEPTH: usize = 20;

#[derive(Debug, Clone)]
pub struct ViewName {
    pub symbol: Symbol,
    pub shape: ViewShape,
}

impl ViewName {
    pub(super) fn parse(name: &str) -> Result<Self, ReadError> {
        let (_, rest) = name.split_once(':').unwrap_or_default();
        let mut parts = rest.splitn(3, '@');
        let symbol = Symbol::new(parts.next().unwrap_or_default());
        let symbol = symbol.map_err(|cause| ReadError::unknown_symbol(name, cause))?;
        let invalid = |cause: String| ReadError::invalid_name(name, "invalid_params", cause);
        let depth = parts.next().map_or(Ok(DEFAULT_DEPTH), parse_depth).map_err(invalid)?;
        let step = parts.next().map(parse_step).transpose().map_err(invalid)?;
        Ok(Self { symbol, shape: ViewShape { depth, step } })
    }
}

impl fmt::Display for ViewName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{BOOK_PREFIX}{}@{}", self.symbol, self.shape.depth)?;
        self.shape.step.map_or(Ok(()), |step| write!(f, "@{}", step.get()))
    }
}

fn parse_depth(text: &str) -> Result<usize, String> {
    let depth = DEPTHS.into_iter().find(|depth| depth.to_string() == text);
    depth.ok_or_else(|| format!("depth is {:?}, expected one of {DEPTHS:?}", truncated(text)))
}

/// The error is a message for the client.
pub fn parse_step(text: &str) -> Result<PriceStep, String> {
    let step = text.parse().ok().and_then(PriceStep::new);
    step.ok_or_else(|| format!("step is {:?}, expected 1, 2 or 5 times a power of ten, such as 0.05", truncated(text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_has_a_symbol_and_can_have_depth_and_step() {
        for (name, expected) in [
            ("book:HK:5", "book:HK:5@20"),
            ("book:A/B@100", "book:A/B@100"),
            ("book:A@5@0.50", "book:A@5@0.5"),
            ("book:A@5@200", "book:A@5@200"),
        ] {
            assert_eq!(ViewName::parse(name).unwrap().to_string(), expected);
        }
        assert_eq!(ViewName::parse("book:@5").unwrap_err().code(), "unknown_symbol");
        for rest in ["", "7", "05", "+5", "5@", "5@0", "5@3", "5@-1", "5@1@1"] {
            assert_eq!(ViewName::parse(&format!("book:A@{rest}")).unwrap_err().code(), "invalid_params", "{rest}");
        }
    }
}
