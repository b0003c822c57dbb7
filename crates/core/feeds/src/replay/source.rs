//! Ticks in a format that this crate does not read, such as a tick log.

use std::sync::{Arc, atomic::AtomicU64};

use super::{Problems, Replay, ReplayConfig, Warnings};
use crate::Tick;

/// Ticks in the order of their playback. A thread that may block reads them.
pub trait TickSource {
    /// The next tick. `None` at the end.
    fn next_tick(&mut self) -> Option<Tick>;

    /// The problems since the last call.
    fn take_problems(&mut self) -> Problems;

    /// How often the source was played to its end.
    fn passes(&self) -> u64;
}

impl Replay {
    /// Creates a replay of a source. Only the speed and `keep_times` of the settings are used. The source reports its progress by raising `done` up
    /// to `total`, in any unit.
    #[must_use]
    pub fn of_source(
        source: impl TickSource + Send + Sync + 'static,
        config: &ReplayConfig,
        done: Arc<AtomicU64>,
        total: u64,
    ) -> Self {
        Self {
            tracks: Vec::new(),
            source: Some(Box::new(source)),
            skipped: Problems::default(),
            warnings: Warnings::default(),
            files: config.paths.len(),
            speed: config.speed,
            keep_times: config.keep_times,
            bytes_read: done,
            bytes_total: total,
        }
    }
}
