//! `[logic]`, and the settings that name a script as a guard.

use std::time::Duration;

use tickwire_config::{Config, ExtensionSettings, Section, Setting as _, Size, millis, secs};
use tickwire_logic::{Limits, NO_ENGINES, is_name};

/// `[logic]`. Each change needs a restart.
#[derive(Debug, Clone, Copy)]
pub struct LogicConfig {
    /// The limits of each instance of a script.
    pub limits: Limits,
    /// The fraction of one CPU that all scripts may use.
    pub cpu: f64,
    /// How long a client waits for its guard, and an effect for its receiver.
    pub wait: Duration,
    /// How long the input of a computed symbol waits for earlier changes of the other inputs.
    pub input_wait: Duration,
    /// The rate at which each script may produce effects.
    pub effects_per_second: u32,
    /// The largest payload that a script may substitute for a smaller one. Several must fit into the send queue of a
    /// socket.
    pub payload_bytes: usize,
}

impl ExtensionSettings for LogicConfig {
    const SECTIONS: &'static [&'static str] = &["logic"];
    const DEFAULT_TEXT: &'static str = include_str!("../default.toml");

    fn read(root: &Section<'_>, core: &Config, running: Option<&Config>) -> Self {
        root.section("auth", check_guard);
        root.sections("channel", check_guard);
        if core.demo.enabled && core.has_guards() {
            root.problem(
                "demo.enabled",
                "lets everybody broadcast on every topic, past the guards; remove it, or the settings `logic`",
            );
        }

        let settings = root.fixed_section("logic", |s| logic(s, core.limits.outbox_bytes));
        running.map_or(settings, |running| *running.extension())
    }
}

fn logic(s: &Section<'_>, outbox_bytes: usize) -> LogicConfig {
    let Limits { call_time, memory_bytes } = Limits::default();
    LogicConfig {
        cpu: s.between("cpu", 0.25, 0.01, 2.0),
        limits: Limits {
            call_time: s.between("call_time", call_time, millis(1), secs(1)),
            memory_bytes: s.between("memory", Size(memory_bytes), Size(1 << 20), Size(1 << 30)).0,
        },
        wait: s.between("wait", secs(1), millis(10), secs(60)),
        input_wait: s.between("input_wait", millis(20), millis(0), secs(10)),
        effects_per_second: s.between("effects_per_second", 10_000, 1, 10_000_000),
        payload_bytes: outbox_bytes / 2,
    }
}

/// Checks the key `logic` of `[auth]` or of a `[[channel]]`.
fn check_guard(s: &Section<'_>) {
    let Some(Ok(name)) = s.peek("logic").map(String::read) else { return };

    if name.ends_with(".luau") || name.ends_with(".wasm") || !is_name(&name) {
        let example = "`tickwire logic push words.luau` names it \"words\"";
        s.problem("logic", format!("{name:?} is not the name of a script; {example}"));
    } else if let Some(reason) = NO_ENGINES {
        s.problem("logic", format!("needs a script, but {reason}"));
    }
}
