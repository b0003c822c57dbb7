//! Reads `log.level`. A filter can still name a module of this crate by the path that it had in an earlier release.

use tracing_subscriber::{EnvFilter, filter::ParseError};

const CRATE: &str = "tickwire_server::";

/// The folders of 0.5.0. Up to 0.4.0, none of them stood before the name of a module.
const LAYERS: [&str; 10] =
    ["access", "config", "doors", "doors::phoenix", "operate", "programs", "reading", "runtime", "storage", "topics"];

/// The modules that have moved since 0.5.0, with their paths then and now.
const MOVED: [(&str, &str); 22] = [
    ("access::live", "access::settings"),
    ("access::scripts", "extensions::scripts::runner"),
    ("doors", "protocols"),
    ("doors::coap", "extensions::devices::coap"),
    ("doors::edge", "extensions::edge"),
    ("doors::mqtt", "extensions::devices::mqtt"),
    ("operate::admin::calls", "extensions::user_code::admin"),
    ("operate::rewind", "extensions::pipelines::rewind"),
    ("programs::effects", "extensions::effects"),
    ("programs::logic", "extensions::scripts"),
    ("programs::own", "extensions::user_code"),
    ("programs::singletons", "access::singletons"),
    ("runtime::part_settings", "protocols::feeds::sink"),
    ("storage::persistence::shared", "extensions::shared::rows"),
    ("topics::derived", "topics::aggregates"),
    ("topics::doc", "extensions::shared::doc"),
    ("topics::messages", "extensions::devices::messages"),
    ("topics::shared", "extensions::shared::replication"),
    ("topics::state", "extensions::shared::state"),
    ("app", "extensions::scripts::extension"),
    ("app::build", "extensions::user_code::extension"),
    ("app::drain", "extensions::devices::extension"),
];

pub(super) fn parse(level: &str) -> Result<EnvFilter, ParseError> {
    // The error must be about the text that the user has written.
    EnvFilter::try_new(level)?;
    let directives: Vec<_> = level.split(',').flat_map(with_layers).collect();
    // The last directive for a module wins, so those that name it more exactly must come later.
    let mut by_length = directives.clone();
    by_length.sort_by_key(|directive| split_target(directive).0.len());
    let moved: Vec<_> = by_length.iter().flat_map(|directive| at_new_paths(directive)).collect();
    EnvFilter::try_new([moved, directives].concat().join(","))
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

/// The same directive for each moved module that it used to cover, in whole or in part.
fn at_new_paths(directive: &str) -> Vec<String> {
    let (target, rest) = split_target(directive);
    let Some(module) = target.strip_prefix(CRATE) else { return Vec::new() };
    let at_new_path = |(old, new): (&str, &str)| {
        let inner = module.strip_prefix(old).or_else(|| old.starts_with(module).then_some(""))?;
        Some(format!("{CRATE}{new}{inner}{rest}"))
    };
    MOVED.into_iter().filter_map(at_new_path).collect()
}

fn split_target(directive: &str) -> (&str, &str) {
    let directive = directive.trim_start();
    directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len()))
}

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled};
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[test]
    fn filter_finds_a_module_by_its_former_path() {
        let level =
            "warn,tickwire_server::doors::edge=off,tickwire_server::doors=debug,tickwire_server::own::calls=trace";
        tracing::subscriber::with_default(tracing_subscriber::registry().with(parse(level).unwrap()), || {
            assert!(enabled!(target: "tickwire_server::protocols::http", Level::DEBUG));
            assert!(enabled!(target: "tickwire_server::extensions::devices::coap::task", Level::DEBUG));
            assert!(!enabled!(target: "tickwire_server::extensions::devices::messages", Level::DEBUG));
            assert!(!enabled!(target: "tickwire_server::extensions::edge::site", Level::ERROR));
            assert!(enabled!(target: "tickwire_server::extensions::user_code::calls", Level::TRACE));
            assert!(!enabled!(target: "tickwire_server::extensions::user_code::life", Level::DEBUG));
        });
    }

    #[test]
    fn filter_finds_a_module_without_its_layer() {
        let filter = parse("warn,tickwire_server::persistence=debug,tickwire_server::gateways=off").unwrap();
        tracing::subscriber::with_default(tracing_subscriber::registry().with(filter), || {
            assert!(enabled!(target: "tickwire_server::storage::persistence::bars", Level::DEBUG));
            assert!(!enabled!(target: "tickwire_server::storage::bar_history", Level::DEBUG));
            assert!(!enabled!(target: "tickwire_server::extensions::devices::mqtt::accept", Level::WARN));
            assert!(enabled!(target: "tickwire_server::protocols::http", Level::WARN));
        });
    }
}
