//! Doubts about recordings that are played all the same.

use std::{collections::HashSet, sync::Arc};

use parking_lot::Mutex;

use super::Replay;

/// The most warnings of a replay. The files of a folder usually have the same few.
const WARNINGS_MAX: usize = 100;

/// The warnings of a replay. Each names the first file to which it applies. They go to the log, unless they are collected.
#[derive(Debug, Clone, Default)]
pub struct Warnings(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    seen: HashSet<String>,
    collected: Option<Vec<String>>,
}

impl Warnings {
    /// Collects the warnings of a replay.
    #[must_use]
    pub fn collect(replay: &Replay) -> Self {
        replay.warnings.0.lock().collected.get_or_insert_default();
        replay.warnings.clone()
    }

    /// The warnings since the last call.
    #[must_use]
    pub fn take(&self) -> Vec<String> {
        self.0.lock().collected.as_mut().map(std::mem::take).unwrap_or_default()
    }

    pub(super) fn add(&self, file: &str, warning: String) {
        let mut state = self.0.lock();
        if state.seen.len() >= WARNINGS_MAX || state.seen.contains(&warning) {
            return;
        }
        match &mut state.collected {
            Some(collected) => collected.push(format!("{file}: {warning}")),
            None => tracing::warn!(file, warning, "a recording may be misread"),
        }
        state.seen.insert(warning);
    }
}
