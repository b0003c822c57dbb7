//! A program value with which tests provoke failures, and see their effects.

use std::sync::Arc;

use parking_lot::{Condvar, Mutex};
use serde_json::Value;
use tickwire::{App, Node};
use tickwire_testing::{Cluster, eventually};

pub(crate) struct Probe {
    pub(crate) node: Node,
    pub(crate) shared: Arc<Shared>,
}

/// The data that all nodes of a test share.
#[derive(Default)]
pub(crate) struct Shared {
    log: Mutex<Vec<String>>,
    is_released: Mutex<bool>,
    released: Condvar,
}

/// Logs `NODE end WHAT` when it is dropped.
pub(crate) struct Ending(Arc<Shared>, String);

pub(crate) fn app(shared: &Arc<Shared>) -> App<Probe> {
    let shared = Arc::clone(shared);
    App::new(async |node| Ok(Probe { node, shared }))
}

impl Probe {
    /// Logs `NODE begin WHAT`.
    pub(crate) fn begin(&self, what: &str) -> Ending {
        self.shared.log.lock().push(format!("{} begin {what}", self.node.name()));
        Ending(Arc::clone(&self.shared), format!("{} end {what}", self.node.name()))
    }
}

impl Drop for Ending {
    fn drop(&mut self) {
        self.0.log.lock().push(std::mem::take(&mut self.1));
    }
}

impl Shared {
    pub(crate) fn log(&self) -> Vec<String> {
        self.log.lock().clone()
    }

    pub(crate) async fn logged(&self, line: &str) {
        eventually(line, async || self.log.lock().iter().any(|logged| logged == line)).await;
    }

    /// Keeps the thread like an endless loop, until the test releases it.
    pub(crate) fn block(&self) {
        self.released.wait_while(&mut self.is_released.lock(), |is_released| !*is_released);
    }

    pub(crate) fn release(&self) {
        *self.is_released.lock() = true;
        self.released.notify_all();
    }
}

/// Waits until the row of a function in `observe tasks` has a text in a column, and returns the row.
pub(crate) async fn row_with(cluster: &Cluster<Probe>, node: usize, task: &str, column: &str, text: &str) -> Value {
    let mut found = None;
    let is_meant = |row: &Value| {
        row["node"] == format!("n{node}") && row["task"] == task && row[column].to_string().contains(text)
    };
    eventually(&format!("{task} has {text} in {column}"), async || {
        found = cluster.observe(node, "tasks").await.into_iter().find(is_meant);
        found.is_some()
    })
    .await;
    found.unwrap()
}

pub(crate) async fn failures(cluster: &Cluster<Probe>, node: usize, kind: &str, name: &str, cause: &str) -> f64 {
    let series = format!("tickwire_app_failures_total{{kind=\"{kind}\",name=\"{name}\",cause=\"{cause}\"}}");
    cluster.metric(node, &series).await.unwrap()
}
