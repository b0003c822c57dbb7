//! Settings that were added after version 0.3.0.
//!
//! [`Config`] and its sections have only public fields, so a new field would break programs that construct them. A new setting is read and checked
//! in `read` like all others, which records it in [`Config::entries`]. A method here returns its value from there.

use std::{collections::BTreeMap, time::Duration};

use serde::de::DeserializeOwned;
use tickwire_cluster::balance::BalanceRule;
use tickwire_market::TradesConfig;
use tickwire_market::bars::BarPrices;
use tickwire_sinks::log::{TickLogConfig, WhenFull};

use super::{ChannelRule, Config, Entry, parse_duration, parse_size, read::access_named};

/// `[balance]`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct BalanceConfig {
    pub(crate) rule: BalanceRule,
    /// The time between two rounds.
    pub(crate) interval: Duration,
    /// Whether `limits.max_connection_age` spares the sockets that the balance can move.
    pub(crate) replaces_max_age: bool,
}

impl Config {
    /// `[balance]`, unless it is turned off.
    pub(crate) fn balance(&self) -> Option<BalanceConfig> {
        let duration = |key| parse_duration(&self.added::<String>(key)?);
        let mut rule = BalanceRule::default();
        rule.delay = duration("balance.delay")?;
        rule.step = self.added("balance.step")?;
        rule.tolerance = self.added("balance.tolerance")?;
        let interval = duration("balance.interval")?;
        let replaces_max_age = self.added("balance.replaces_max_age")?;
        self.added::<bool>("balance.enabled")?.then_some(BalanceConfig { rule, interval, replaces_max_age })
    }

    /// `bars.price`: the series of bars that each symbol gets.
    pub(crate) fn bar_prices(&self) -> BarPrices {
        let rules: BTreeMap<String, String> = self.added("bars.price").unwrap_or_default();
        // `both` is the only valid word that is not a price.
        BarPrices::new(rules.iter().map(|(symbols, price)| (symbols.as_str(), price.parse().ok())))
    }

    /// `mqtt.when_slow`: whether a slow subscriber loses messages at once.
    pub(crate) fn overruns_slow_clients(&self) -> bool {
        self.added::<String>("mqtt.when_slow").is_some_and(|word| word == "drop")
    }

    /// `limits.memory`, unless it is `auto`.
    pub(crate) fn memory_limit(&self) -> Option<u64> {
        parse_size(&self.added::<String>("limits.memory")?)
    }

    /// `limits.rooms`: the number of rooms whose history a node keeps.
    pub(crate) fn rooms_max(&self) -> Option<usize> {
        self.added("limits.rooms")
    }

    /// `limits.room_history_bytes`: the size of the history of one room.
    pub(crate) fn room_history_bytes(&self) -> Option<usize> {
        self.added_size("limits.room_history_bytes")
    }

    /// `limits.rooms_bytes`: the size of the histories of all rooms.
    pub(crate) fn rooms_bytes(&self) -> Option<usize> {
        self.added_size("limits.rooms_bytes")
    }

    /// `market.attract_max`: up to how many symbols a node takes those whose quotes arrive at it.
    pub(crate) fn attract_max(&self) -> Option<usize> {
        self.added("market.attract_max")
    }

    /// The limits of `[trades]`.
    pub(crate) fn trades(&self) -> Option<TradesConfig> {
        let mut trades = TradesConfig::default();
        trades.remembered_min = self.added("trades.remembered_min")?;
        trades.remembered_max = self.added("trades.remembered_max")?;
        trades.age = parse_duration(&self.added::<String>("trades.remembered_age")?)?;
        trades.bytes_max = self.added_size("trades.memory")?;
        Some(trades)
    }

    /// `[tick_log]`, if it has a path.
    pub(crate) fn tick_log(&self) -> Option<TickLogConfig> {
        let waits = self.added::<String>("tick_log.when_full")? == "wait";
        Some(TickLogConfig {
            path: self.added("tick_log.path")?,
            keep: parse_duration(&self.added::<String>("tick_log.keep")?)?,
            bytes: parse_size(&self.added::<String>("tick_log.bytes")?)?,
            when_full: if waits { WhenFull::Wait } else { WhenFull::Drop },
        })
    }

    /// `trades.topics`: whether `trades:SYMBOL` has trades even if a `[[channel]]` entry matches it.
    pub(crate) fn reserves_trade_topics(&self) -> bool {
        // The key of a site adds the built-in catch-all, also by a reload. That must not take these names from the clients of the core.
        let has_mqtt = self.listen.mqtt.or(self.listen.mqtts).is_some() || self.mqtt.websocket;
        let is_for_sites = !has_mqtt
            && !self.has_channel_entries()
            && !self.is_set("trades.topics")
            && self.site_keys().values().any(|key| !key.publish.is_empty());
        self.added("trades.topics").unwrap_or(false) || is_for_sites
    }

    /// `runtime.app_threads`: the number of threads for own code.
    pub(crate) fn app_threads(&self) -> Option<usize> {
        self.added("runtime.app_threads")
    }

    /// The `[[channel]]` entries of the kind `app`.
    pub(crate) fn own_channels(&self) -> Vec<ChannelRule> {
        let kinds = self.entries.iter().filter(|entry| entry.value.as_deref() == Some("\"app\""));
        let entries = kinds.filter_map(|entry| entry.key.strip_suffix(".kind").filter(|it| it.starts_with("channel[")));
        let rule = |entry: &str| {
            let text = |key: &str| self.added::<String>(&format!("{entry}.{key}"));
            Some(ChannelRule {
                join: access_named(&text("join")?)?,
                write: access_named(&text("write")?)?,
                presence: self.added(&format!("{entry}.presence"))?,
                ..ChannelRule::of_own_channel(text("pattern")?.parse().ok()?)
            })
        };
        entries.filter_map(rule).collect()
    }

    /// The value of a setting, or its default. `None` if it has neither, or if it is a secret. This searches all entries, so it is not for hot paths.
    pub(super) fn added<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        value_of(self.entries.iter().find(|entry| entry.key == key)?)
    }

    /// The same for a size, which is recorded with its unit.
    pub(super) fn added_size(&self, key: &str) -> Option<usize> {
        parse_size(&self.added::<String>(key)?)?.try_into().ok()
    }
}

/// The value of an entry. `None` if it has none, or if it is a secret.
pub(super) fn value_of<T: DeserializeOwned>(entry: &Entry) -> Option<T> {
    let value = entry.value.as_deref().filter(|value| *value != super::render::MASK)?;
    T::deserialize(toml::de::ValueDeserializer::parse(value).ok()?).ok()
}
