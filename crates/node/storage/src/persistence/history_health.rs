//! The check `history`: every reason for which bars are missing, or are about to be lost.

use std::collections::BTreeMap;

use ::metrics::gauge;
use tickwire_bars::is_overflow_full;
use tickwire_runtime::{lifecycle::Check, metrics};

use super::{Persistence, State};

/// The thresholds of the alerts `TickwireStoreLagHigh` and `TickwireStoreFull`.
const LAG_SECONDS_MAX: f64 = 10.0;
const USED_PERCENT_MAX: u64 = 80;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HistoryFault {
    StoreFull,
    StoreBehind,
    DirectoryAbsent,
    DirectoryLost,
    BarsFull,
}

const LABELS: [(HistoryFault, &str); 5] = [
    (HistoryFault::StoreFull, "store_full"),
    (HistoryFault::StoreBehind, "store_behind"),
    (HistoryFault::DirectoryAbsent, "directory_absent"),
    (HistoryFault::DirectoryLost, "directory_lost"),
    (HistoryFault::BarsFull, "bars_full"),
];

/// The current faults with their descriptions.
#[derive(Debug, Default)]
pub struct HistoryHealth {
    faults: BTreeMap<HistoryFault, String>,
    /// Space is running out, but everything is still saved.
    warning: Option<String>,
}

impl HistoryHealth {
    pub fn add(&mut self, fault: HistoryFault, description: Option<String>) {
        self.faults.extend(description.map(|description| (fault, description)));
    }

    /// The node stays ready: it still serves live prices, and most faults affect all nodes at once.
    pub fn check(self) -> Check {
        let problems = Vec::from_iter(self.faults.into_values());
        Check::optional("history", (!problems.is_empty()).then(|| problems.join("; "))).with_note(self.warning)
    }

    pub fn sample(&self) {
        for (fault, reason) in LABELS {
            gauge!(metrics::HISTORY_FAULT, "reason" => reason).set(u8::from(self.faults.contains_key(&fault)));
        }
    }
}

impl Persistence {
    /// The faults of this store, and of the data directories of the cluster.
    pub fn history_health(&self) -> HistoryHealth {
        let mut health = HistoryHealth::default();
        if !self.is_configured() {
            return health;
        }
        let lag = self.lag();
        let absent = Vec::from_iter(self.absent_nodes(&self.peers.view()).into_keys());
        let mut lost = self.nodes_with_losses(None);
        let own = self.peers.local().name.to_string();
        let state = self.state.lock();
        if state.has_damaged_file && !lost.contains(&own) {
            lost.push(own);
        }
        let shortage = self.shortage(&state);
        if state.is_full {
            let full = shortage
                .map(|shortage| format!("the store is full ({shortage}), so bars and room messages are not saved"));
            health.add(HistoryFault::StoreFull, full);
        } else {
            health.warning = shortage.map(|shortage| format!("the store is running out of space ({shortage})"));
        }
        health.add(HistoryFault::StoreBehind, delay(&state, lag));
        health.add(HistoryFault::DirectoryAbsent, directories(&absent, "offline"));
        let lost = match self.is_shared() {
            true => (!lost.is_empty()).then(|| "the database has damaged rows; run `tickwire store check`".to_owned()),
            false => directories(&lost, "lost or outdated"),
        };
        health.add(HistoryFault::DirectoryLost, lost);
        health
    }

    /// The limits that the store has reached, or is close to.
    fn shortage(&self, state: &State) -> Option<String> {
        let bytes_max = self.bytes_max(state.bytes, state.disk);
        let percent = state.bytes.saturating_mul(100).checked_div(bytes_max).unwrap_or(100);
        let size = (percent >= USED_PERCENT_MAX).then(|| format!("{percent} % of its {} MiB used", bytes_max >> 20));
        let disk = state.disk.filter(|disk| disk.is_low());
        let disk = disk.map(|disk| format!("{} MiB free on its disk", disk.free_bytes >> 20));
        size.into_iter().chain(disk).reduce(|size, disk| format!("{size}, {disk}"))
    }
}

fn delay(state: &State, lag_seconds: f64) -> Option<String> {
    if is_overflow_full() {
        Some("bars are being dropped, because too many wait for the store".to_owned())
    } else if state.problem.is_some() {
        Some("bars are not saved while the store does not work".to_owned())
    } else {
        (lag_seconds > LAG_SECONDS_MAX).then(|| format!("the store is {lag_seconds:.0} s behind"))
    }
}

fn directories(nodes: &[String], condition: &str) -> Option<String> {
    match nodes {
        [] => None,
        [node] => Some(format!("the data directory of {node} is {condition}")),
        _ => Some(format!("the data directories of {} are {condition}", nodes.join(", "))),
    }
}
