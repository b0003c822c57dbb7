mod running;
mod sampled;
mod ticks;

use std::{ops::Range, sync::Arc};

use serde_json::Value;
use tempfile::TempDir;
use tickwire_market::{Clock, Tick, TickRecorder as _};

use super::{
    SinkConfig,
    batch::Batch,
    fixtures::quote,
    status::{Progress, SourceLog},
};
use crate::log::{TickLog, TickLogConfig};

/// A tick log in a directory of its own.
struct TestLog {
    log: TickLog,
    _directory: TempDir,
}

impl TestLog {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        Self {
            log: TickLog::open(TickLogConfig::new(directory.path()), Arc::default()).unwrap(),
            _directory: directory,
        }
    }

    async fn append(&self, ticks: Vec<Tick>) {
        self.log.record(ticks);
        self.log.flush().await;
    }
}

fn quotes(seqs: Range<u64>) -> Vec<Tick> {
    seqs.map(|seq| quote("A", seq)).collect()
}

fn progress(config: &SinkConfig, log: Option<&TickLog>) -> Arc<Progress> {
    Arc::new(Progress::new(config, log.cloned().map(SourceLog::Ticks), Clock::system()))
}

fn rows(batch: &Batch) -> Vec<Value> {
    (0..batch.rows()).map(|row| serde_json::from_slice(&batch.body(row..row + 1)).unwrap()).collect()
}

fn column(rows: &[Value], name: &str) -> Vec<u64> {
    rows.iter().map(|row| row[name].as_u64().unwrap()).collect()
}
