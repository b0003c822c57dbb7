//! `[logic]`, and the settings that name a script as a guard.

use tickwire_logic::{Limits, NO_ENGINES, is_name};

use super::{Section, millis, secs};
use crate::config::{
    layers::TreeNode,
    values::{Setting as _, Size},
};

/// Checks and records the settings. `config::logic` returns them.
pub(super) fn logic(s: &Section<'_>) {
    let Limits { call_time, memory_bytes } = Limits::default();
    s.between("cpu", 0.25, 0.01, 2.0);
    s.between("call_time", call_time, millis(1), secs(1));
    s.between("memory", Size(memory_bytes), Size(1 << 20), Size(1 << 30));
    s.between("wait", secs(1), millis(10), secs(60));
    s.between("effects_per_second", 10_000_u32, 1, 10_000_000);
}

/// Checks and records the key `logic` of `[auth]` or of a `[[channel]]`.
pub(super) fn guard(s: &Section<'_>) {
    let read = |node: &TreeNode| match String::read(node)? {
        name if name.ends_with(".luau") || name.ends_with(".wasm") || !is_name(&name) => {
            Err("is not the name of a script; `tickwire logic push words.luau` names it \"words\"".to_owned())
        }
        name => Ok(name),
    };
    if let Some(reason) = s.option_by("logic", read, String::to_toml).and(NO_ENGINES) {
        s.problem("logic", format!("needs a script, but {reason}"));
    }
}
