//! The rows of this node for the versions of scripts.

use std::sync::atomic::Ordering::Relaxed;

use serde_json::json;
use tickwire_logic::Share;

use super::runner::Outcome;
use crate::operate::observe::{Observer, Row, rates::WINDOW, rows::row, table::number};

impl Observer {
    /// A row for each version that runs, and for the others if they have had an error.
    pub(crate) async fn logic_rows(&self) -> Vec<Row> {
        let scripts = self.settings.load().fixed.scripts.all();
        let versions = scripts
            .values()
            .flat_map(|script| script.all_stats().into_iter().map(move |stats| (script, stats.calls(), stats)));
        let versions: Vec<_> = versions.collect();
        if !versions.is_empty() {
            tokio::time::sleep(WINDOW).await;
        }
        let mut rows = Vec::new();
        for (script, calls_before, stats) in versions {
            let running = script.running();
            let share = running.share_of(&stats.id);
            let state = match running.versions().any(|version| version.stats.id == stats.id) {
                true if stats.is_paused() => "paused",
                true => "running",
                false if share.is_some() => "unavailable",
                false if stats.last_error().is_some() => "ended",
                false => continue,
            };
            rows.push(row(json!({
                "script": stats.label,
                "state": state,
                "share_percent": number(share.map_or(0.0, Share::percent)),
                "calls_per_second": number((stats.calls() - calls_before) as f64 / WINDOW.as_secs_f64()),
                "p99_ms": stats.p99().map(|time| number(time.as_secs_f64() * 1000.0)),
                "calls": stats.calls(),
                "failures": stats.calls_with(Outcome::Failed) + stats.calls_with(Outcome::Paused),
                "dropped_effects": stats.effects_dropped.load(Relaxed),
                "waiting": share.map(|_| script.waiting_calls()),
                "memory_bytes": stats.memory_bytes(),
                "last_error": stats.last_error(),
            })));
        }
        rows
    }
}
