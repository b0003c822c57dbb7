//! The metrics of scripts. They are rendered here and bypass the global recorder, because the series of old versions
//! must disappear.

use std::{fmt::Write as _, sync::atomic::Ordering::Relaxed};

use tickwire_logic::{Hook, Percentage};

use super::{Outcome, Runner, Script, Stats, stats::BOUNDS_US};

/// The label of dropped calls in `tickwire_dropped_total`.
pub(super) const QUEUE: &str = "logic";

/// The suffix of the metric's name, additional labels, and the value.
type Sample = (&'static str, String, f64);

/// The name, the type, the description, and the samples of one version.
type Family = (&'static str, &'static str, &'static str, fn(&Script, &Stats) -> Vec<Sample>);

const FAMILIES: [Family; 11] = [
    ("tickwire_logic_share", "gauge", "The share of a version, from 0 to 1", |script, stats| {
        single(script.running().percentage_of(&stats.id).map_or(0.0, Percentage::percent) / 100.0)
    }),
    ("tickwire_logic_unavailable", "gauge", "1 if this node cannot run a version of the cluster", |script, stats| {
        single(u8::from(script.running().lacks(&stats.id)).into())
    }),
    ("tickwire_logic_calls_total", "counter", "Calls of scripts, by hook and outcome", calls),
    ("tickwire_logic_call_seconds", "histogram", "The processor time of calls", durations),
    ("tickwire_logic_effects_total", "counter", "Effects of scripts, by outcome", |_, stats| {
        let counts = [("applied", &stats.effects_applied), ("dropped", &stats.effects_dropped)];
        counts.map(|(outcome, count)| ("", format!(",outcome=\"{outcome}\""), count.load(Relaxed) as f64)).into()
    }),
    ("tickwire_logic_conflicts_total", "counter", "Calls that have read a record which then changed", |_, stats| {
        single(stats.conflicts.load(Relaxed) as f64)
    }),
    ("tickwire_logic_late_inputs_total", "counter", "Changes that were combined with newer prices", |_, stats| {
        single(stats.late_inputs.load(Relaxed) as f64)
    }),
    ("tickwire_logic_withdrawals_total", "counter", "Versions that this node has withdrawn", |_, stats| {
        single(stats.rollbacks.load(Relaxed) as f64)
    }),
    (
        "tickwire_logic_waiting_calls",
        "gauge",
        "The waiting calls of a script, at its newest running version",
        |script, stats| {
            let is_newest = script.running().percentages.last().is_some_and(|(id, _)| *id == stats.id);
            if is_newest { single(script.waiting_calls() as f64) } else { Vec::new() }
        },
    ),
    ("tickwire_logic_memory_bytes", "gauge", "The memory of the copies of a version", |_, stats| {
        single(stats.memory_bytes() as f64)
    }),
    ("tickwire_logic_paused", "gauge", "1 while a version pauses", |_, stats| {
        single(u8::from(stats.is_paused()).into())
    }),
];

fn single(value: f64) -> Vec<Sample> {
    vec![("", String::new(), value)]
}

/// The hooks of a running version are listed before their first call, so that a rate includes it.
fn calls(script: &Script, stats: &Stats) -> Vec<Sample> {
    let running = script.running();
    let version = running.versions().find(|version| version.stats.id == stats.id);
    let mut samples = Vec::new();
    for (hook, counts) in Hook::ALL.into_iter().zip(&stats.calls) {
        if version.is_some_and(|it| it.manifest().has(hook)) || counts.iter().any(|count| count.load(Relaxed) > 0) {
            samples.extend(Outcome::ALL.into_iter().zip(counts).map(|(outcome, count)| {
                ("", format!(",hook=\"{}\",outcome=\"{}\"", hook.name(), outcome.name()), count.load(Relaxed) as f64)
            }));
        }
    }
    samples
}

fn durations(_: &Script, stats: &Stats) -> Vec<Sample> {
    let bounds = BOUNDS_US.iter().map(|bound| (*bound as f64 / 1e6).to_string()).chain(["+Inf".to_owned()]);
    let mut count = 0.0;
    let mut samples = Vec::new();
    for (bound, bucket) in bounds.zip(&stats.buckets) {
        count += bucket.load(Relaxed) as f64;
        samples.push(("_bucket", format!(",le=\"{bound}\""), count));
    }
    samples
        .extend([("_sum", String::new(), stats.took_ns.load(Relaxed) as f64 / 1e9), ("_count", String::new(), count)]);
    samples
}

impl Runner {
    /// Appends the metrics in the format of Prometheus. The names of scripts and versions need no escapes.
    pub(crate) fn write_prometheus(&self, out: &mut String) {
        let scripts = self.all();
        for (name, kind, help, samples) in FAMILIES.iter().filter(|_| !scripts.is_empty()) {
            let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}");
            for script in scripts.values() {
                for stats in script.all_stats() {
                    for (suffix, labels, value) in samples(script, &stats) {
                        let _ = writeln!(
                            out,
                            "{name}{suffix}{{script=\"{}\",version=\"{}\"{labels}}} {value}",
                            script.name, stats.id
                        );
                    }
                }
            }
        }
    }
}
