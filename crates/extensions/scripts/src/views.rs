//! What operators see of scripts: health checks, metrics, and the view `tickwire observe logic`.

use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::BoxFuture;
use serde_json::json;
use tickwire_logic::Percentage;
use tickwire_node::operate::observe::{
    Observable, Row, View, ViewQuery,
    columns::{Unit, column},
    rates::WINDOW,
    rows::row,
    table::number,
};
use tickwire_runtime::lifecycle::Check;

use super::{extension::ScriptsExtension, runner::Outcome};

const LOGIC: View = View {
    name: "logic",
    sort_columns: &["script", "calls_per_second", "p99_ms", "failures", "waiting", "memory_bytes", "node"],
    columns: &[
        column("script", "Script", Unit::Text),
        column("node", "Node", Unit::Text),
        column("state", "State", Unit::Text),
        column("share_percent", "Share", Unit::Percent),
        column("calls_per_second", "Calls/s", Unit::Count),
        column("p99_ms", "p99", Unit::Millis),
        column("failures", "Failures", Unit::Count),
        column("waiting", "Waiting", Unit::Count),
        column("memory_bytes", "Memory", Unit::Bytes),
        column("last_error", "Last error", Unit::Text),
        column("dropped_effects", "Dropped effects", Unit::Count),
        column("calls", "Calls", Unit::Count),
    ],
};

impl Observable for ScriptsExtension {
    fn checks(&self) -> Vec<Check> {
        self.0.checks_at_edge()
    }

    fn metrics(&self, out: &mut String) {
        self.0.runner.write_prometheus(out);
    }

    fn view(&self) -> Option<&'static View> {
        Some(&LOGIC)
    }

    /// A row for each version that runs, and for the others if they have had an error.
    fn rows<'a>(&'a self, query: &'a ViewQuery) -> BoxFuture<'a, Vec<Row>> {
        Box::pin(async move {
            if query.view != LOGIC.name {
                return Vec::new();
            }

            let scripts = self.0.runner.all();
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
                let percentage = running.percentage_of(&stats.id);
                let state = match running.versions().any(|version| version.stats.id == stats.id) {
                    true if stats.is_paused() => "paused",
                    true => "running",
                    false if percentage.is_some() => "unavailable",
                    false if stats.last_error().is_some() => "ended",
                    false => continue,
                };
                rows.push(row(json!({
                    "script": stats.label,
                    "state": state,
                    "share_percent": number(percentage.map_or(0.0, Percentage::percent)),
                    "calls_per_second": number((stats.calls() - calls_before) as f64 / WINDOW.as_secs_f64()),
                    "p99_ms": stats.p99().map(|time| number(time.as_secs_f64() * 1000.0)),
                    "calls": stats.calls(),
                    "failures": stats.calls_with(Outcome::Failed) + stats.calls_with(Outcome::Paused),
                    "dropped_effects": stats.effects_dropped.load(Relaxed),
                    "waiting": percentage.map(|_| script.waiting_calls()),
                    "memory_bytes": stats.memory_bytes(),
                    "last_error": stats.last_error(),
                })));
            }
            rows
        })
    }
}
