//! `market.delay` and `market.exchange_delay`: which symbols have delayed copies.

use std::time::Duration;

use tickwire_market::{Delays, Instruments, Symbol, TICKER_PREFIX, names_copies};
use tickwire_pubsub::Pattern;

use super::{DAY, Section, default_access, secs};
use crate::{Access, Config, units::parse_duration};

const KEY: &str = "market.delay";
const EXCHANGE_KEY: &str = "market.exchange_delay";

pub(super) fn delays(s: &Section<'_>) -> Delays {
    let mut rules = s.string_map_like("delay", r#"{ "*" = "15m" }"#);
    rules.sort();
    let rules = rules.iter().map(|(symbols, delay)| rule(symbols, delay).map_err(|it| s.problem("delay", it)));
    let delays = Delays::new(rules.flatten());

    let mut exchanges = s.string_map_like("exchange_delay", r#"{ NYSE = "15m" }"#);
    exchanges.sort();
    let exchange = |(name, delay): &(String, String)| {
        let length = length(name, delay).map_err(|it| s.problem("exchange_delay", it)).ok()?;
        Some((name.trim().to_owned(), length))
    };
    delays.with_exchanges(exchanges.iter().filter_map(exchange))
}

fn rule(symbols: &str, delay: &str) -> Result<(Pattern, Duration), String> {
    let is_name = symbols == "*" || Symbol::new(symbols.strip_suffix('*').unwrap_or(symbols)).is_ok();
    let pattern = Pattern::parse_strict(symbols)
        .ok()
        .filter(|it| is_name && !names_copies(it) && !symbols.starts_with(TICKER_PREFIX));
    let pattern = pattern
        .ok_or_else(|| format!("{symbols:?} names no live symbols; write for example \"AAPL\", \"ES*\" or \"*\""))?;
    Ok((pattern, length(symbols, delay)?))
}

fn length(name: &str, delay: &str) -> Result<Duration, String> {
    match parse_duration(delay) {
        Some(length) if (secs(1)..=DAY).contains(&length) && length.subsec_nanos() == 0 => Ok(length),
        _ if delay.eq_ignore_ascii_case("off") => Ok(Duration::ZERO),
        _ => Err(format!(
            "{name:?} has the delay {delay:?}, expected whole seconds from \"1s\" to \"24h\", such as \"15m\", or \"off\""
        )),
    }
}

/// Refuses a delay that cannot work, or that protects nothing.
pub(super) fn check(root: &Section<'_>, config: &Config) {
    let Config { delays, instruments, .. } = config;
    check_exchanges(root, config, instruments);
    if delays.lengths().is_empty() {
        return;
    }

    let key = config.delay_key();
    if config.is_edge {
        return root.problem(key, "is not possible with [edge]: the core cluster sets the delays");
    }
    if let Some(symbols) = public_original(config, &delays.for_instruments(instruments), instruments) {
        let cure = "give these tickers a [[channel]] rule with join = \"token\", or set their delay to \"off\"";
        root.problem(
            key,
            format!("delays {symbols}, but clients without a token can read {TICKER_PREFIX}{symbols} live; {cure}"),
        );
    }
}

impl Config {
    /// The setting to name in a message about the delays.
    pub fn delay_key(&self) -> &'static str {
        if self.delays.rules().is_empty() { EXCHANGE_KEY } else { KEY }
    }
}

/// Reports the rules that would silently apply to no symbol.
fn check_exchanges(root: &Section<'_>, config: &Config, instruments: &Instruments) {
    let is_exchange = |name: &str| instruments.iter().any(|(_, it)| it.exchange.eq_ignore_ascii_case(name));
    for (pattern, _) in config.delays.rules() {
        if let Pattern::Exact(name) = pattern
            && instruments.named(name).is_none()
            && is_exchange(name)
        {
            root.warn(KEY, format!("names symbols, but {name} is an exchange; move it to {EXCHANGE_KEY}"));
        }
    }

    let exchanges = config.delays.exchanges();
    if !exchanges.is_empty() && config.instruments_file.is_none() {
        return root
            .problem(EXCHANGE_KEY, "needs market.instruments, whose column `exchange` says where a symbol is listed");
    }
    for (index, (name, _)) in exchanges.iter().enumerate() {
        if exchanges[..index].iter().any(|(earlier, _)| earlier.eq_ignore_ascii_case(name)) {
            root.problem(EXCHANGE_KEY, format!("names {name} twice, and letter case does not matter; remove one"));
        } else if !is_exchange(name) {
            root.warn(
                EXCHANGE_KEY,
                format!("names {name:?}, but no instrument in market.instruments has that exchange"),
            );
        }
    }
}

/// Symbols with a copy whose live prices need no token. The text of a pattern stands for the symbols that no longer pattern matches.
fn public_original(config: &Config, delays: &Delays, instruments: &Instruments) -> Option<String> {
    let of_rules =
        config.channels.iter().filter_map(|it| Some(it.pattern.to_string().strip_prefix(TICKER_PREFIX)?.to_owned()));
    let listed = instruments.iter().map(|(symbol, _)| symbol.to_string());
    delays.rules().iter().map(|(pattern, _)| pattern.to_string()).chain(of_rules).chain(listed).find(|symbols| {
        let rule = config.channels.iter().find(|rule| rule.pattern.matches(&format!("{TICKER_PREFIX}{symbols}")));
        let join = rule.map_or(default_access(config.auth.anonymous).0, |rule| rule.join);
        join == Access::Anyone && delays.of_original(symbols).is_some()
    })
}
