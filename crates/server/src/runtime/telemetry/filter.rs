//! Reads `log.level`. A filter can name a module of this crate without its layer, as up to version 0.4.0.

use tracing_subscriber::{EnvFilter, filter::ParseError};

const CRATE: &str = "tickwire_server::";

/// The folders that can stand before the name of a module.
const LAYERS: [&str; 10] =
    ["access", "config", "doors", "doors::phoenix", "operate", "programs", "reading", "runtime", "storage", "topics"];

pub(super) fn parse(level: &str) -> Result<EnvFilter, ParseError> {
    // The error must be about the text that the user has written.
    EnvFilter::try_new(level)?;
    EnvFilter::try_new(level.split(',').flat_map(with_layers).collect::<Vec<_>>().join(","))
}

/// A directive for each place where its module can be.
fn with_layers(directive: &str) -> Vec<String> {
    let mut all = vec![directive.to_owned()];
    let Some(rest) = directive.trim_start().strip_prefix(CRATE) else { return all };
    match rest.strip_prefix("gateways") {
        Some(rest) if rest.starts_with("::") => all.push(format!("{CRATE}doors{rest}")),
        Some(rest) => all.extend(["mqtt", "coap"].map(|door| format!("{CRATE}doors::{door}{rest}"))),
        None => all.extend(LAYERS.map(|layer| format!("{CRATE}{layer}::{rest}"))),
    }
    all
}

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled};
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[test]
    fn filter_finds_a_module_without_its_layer() {
        let filter = parse("warn,tickwire_server::persistence=debug,tickwire_server::gateways=off").unwrap();
        tracing::subscriber::with_default(tracing_subscriber::registry().with(filter), || {
            assert!(enabled!(target: "tickwire_server::storage::persistence::bars", Level::DEBUG));
            assert!(!enabled!(target: "tickwire_server::storage::bar_history", Level::DEBUG));
            assert!(!enabled!(target: "tickwire_server::doors::mqtt::accept", Level::WARN));
            assert!(enabled!(target: "tickwire_server::doors::http", Level::WARN));
        });
    }
}
