//! `[logic]`, and the settings that name a script as a guard.

use std::sync::Arc;

use tickwire_logic::{Limits, NO_ENGINES, is_name};

use super::{Section, millis, secs};
use crate::{
    Settings,
    layers::TreeNode,
    logic::LogicConfig,
    values::{Setting as _, Size},
};

pub(super) fn logic(s: &Section<'_>, outbox_bytes: usize) -> LogicConfig {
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

/// Reads the key `logic` of `[auth]` or of a `[[channel]]`.
pub(super) fn guard(s: &Section<'_>) -> Option<Arc<str>> {
    let read = |node: &TreeNode| match String::read(node)? {
        name if name.ends_with(".luau") || name.ends_with(".wasm") || !is_name(&name) => {
            Err("is not the name of a script; `tickwire logic push words.luau` names it \"words\"".to_owned())
        }
        name => Ok(name),
    };
    let script = s.option_by("logic", read, String::to_toml)?;
    if let Some(reason) = NO_ENGINES {
        s.problem("logic", format!("needs a script, but {reason}"));
    }
    Some(script.into())
}

pub(super) fn has_guards(settings: &Settings) -> bool {
    settings.rights_script.is_some() || !settings.channel_guards.is_empty()
}
