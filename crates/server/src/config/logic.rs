//! The limits of scripts, and the scripts that are guards.

use std::{collections::HashMap, sync::Arc, time::Duration};

use tickwire_logic::Limits;

use super::{Config, added::value_of, parse_duration};

/// `[logic]`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogicConfig {
    pub(crate) limits: Limits,
    /// The part of a core that all scripts may use.
    pub(crate) cpu: f64,
    /// How long a client waits for its guard, and an effect for its receiver.
    pub(crate) wait: Duration,
    /// For each script.
    pub(crate) effects_per_second: u32,
    /// The largest payload that a script may put in the place of a smaller one. Several must fit into the outbox of a socket.
    pub(crate) payload_bytes: usize,
}

impl Config {
    pub(crate) fn logic(&self) -> LogicConfig {
        let duration = |key| self.added::<String>(key).and_then(|text| parse_duration(&text));
        let default = Limits::default();
        LogicConfig {
            limits: Limits {
                call_time: duration("logic.call_time").unwrap_or(default.call_time),
                memory_bytes: self.added_size("logic.memory").unwrap_or(default.memory_bytes),
            },
            cpu: self.added("logic.cpu").unwrap_or(0.25),
            wait: duration("logic.wait").unwrap_or(Duration::from_secs(1)),
            effects_per_second: self.added("logic.effects_per_second").unwrap_or(10_000),
            payload_bytes: self.limits.outbox_bytes / 2,
        }
    }

    /// `auth.logic`: the script that limits the topics of clients.
    pub(crate) fn rights_script(&self) -> Option<Arc<str>> {
        self.added("auth.logic")
    }

    /// The scripts that guard `[[channel]]` entries, by the pattern of the entry.
    pub(crate) fn channel_guards(&self) -> HashMap<String, Arc<str>> {
        let values_of = |name: &'static str| {
            self.entries.iter().filter_map(move |entry| {
                let channel = entry.key.strip_suffix(name).filter(|it| it.starts_with("channel["))?;
                Some((channel, value_of::<String>(entry)?))
            })
        };
        let mut patterns: HashMap<_, _> = values_of("].pattern").collect();
        values_of("].logic").filter_map(|(channel, script)| Some((patterns.remove(channel)?, script.into()))).collect()
    }
}
