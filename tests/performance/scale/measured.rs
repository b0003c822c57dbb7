//! The file format for the measured values.

use serde::{Deserialize, Serialize};

use crate::{
    datagrams::DatagramSizes,
    real::{Change, Churn, Loaded, Rates},
};

/// All measured values.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Measured {
    /// The CPU cores that all processes shared.
    pub(crate) cores: usize,
    /// The mean number of cores that other programs used during the measurement.
    pub(crate) cores_of_others: f64,
    /// The sizes of gossip datagrams, by the number of nodes.
    #[serde(default)]
    pub(crate) datagrams: Vec<DatagramSizes>,
    /// Sorted by size, the smallest first.
    #[serde(rename = "cluster")]
    pub(crate) clusters: Vec<Cluster>,
}

/// A cluster with this number of processes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Cluster {
    pub(crate) processes: usize,
    /// Whether the cluster is only used to check the model. The others are used to fit its parameters.
    pub(crate) is_check: bool,
    /// The time from the end of a network split until all nodes are linked again. The mean of several runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) healed_ms: Option<f64>,
    pub(crate) idle: Rates,
    pub(crate) change: Change,
    pub(crate) churn: Churn,
    /// The load with one symbol and one client per node.
    pub(crate) load: Loaded,
    /// The load with many symbols and so many updates that packets contain several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) batches: Option<Loaded>,
}

/// The repeated measurements of one cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct Runs {
    pub(crate) loads: Vec<Loaded>,
    pub(crate) batches: Vec<Loaded>,
    pub(crate) churns: Vec<Churn>,
    pub(crate) changes: Vec<Change>,
}

impl Runs {
    /// The median of each value.
    pub(crate) fn typical(&self, processes: usize, is_check: bool, idle: Rates) -> Cluster {
        let several = |loads: &[Loaded]| (!loads.is_empty()).then(|| typical_load(loads));
        Cluster {
            processes,
            is_check,
            healed_ms: None,
            idle,
            change: Change {
                joined_ms: median(&self.changes, |run| run.joined_ms),
                removed_ms: median(&self.changes, |run| run.removed_ms),
            },
            churn: Churn {
                changes: median(&self.churns, |run| run.changes),
                other_us: median(&self.churns, |run| run.other_us),
                bytes: median(&self.churns, |run| run.bytes),
            },
            load: typical_load(&self.loads),
            batches: several(&self.batches),
        }
    }
}

fn typical_load(runs: &[Loaded]) -> Loaded {
    Loaded {
        owner_us: median(runs, |run| run.owner_us),
        other_us: median(runs, |run| run.other_us),
        load_us: median(runs, |run| run.load_us),
        mesh_bytes: median(runs, |run| run.mesh_bytes),
        owner_p50_us: median(runs, |run| run.owner_p50_us),
        other_p50_us: median(runs, |run| run.other_p50_us),
        other_p99_us: median(runs, |run| run.other_p99_us),
        ..runs[0]
    }
}

fn median<T>(runs: &[T], value: impl Fn(&T) -> f64) -> f64 {
    let mut values: Vec<_> = runs.iter().map(value).collect();
    values.sort_by(f64::total_cmp);
    (values[values.len() / 2] * 10.0).round() / 10.0
}
