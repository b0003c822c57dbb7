//! How far a node has come with its drain, and whether it leaves for good.

use std::{collections::HashSet, sync::OnceLock};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

#[derive(Debug, Default)]
pub struct Departure {
    retire: CancellationToken,
    unfinished: Mutex<Vec<&'static str>>,
    /// The result of the retirement. An error says why the node is still needed.
    retirement: OnceLock<Result<(), String>>,
}

impl Departure {
    pub fn request_retirement(&self) {
        self.retire.cancel();
    }

    pub async fn retirement_requested(&self) {
        self.retire.cancelled().await;
    }

    pub fn is_retirement(&self) -> bool {
        self.retire.is_cancelled()
    }

    pub fn end_retirement(&self, outcome: Result<(), String>) {
        let _ = self.retirement.set(outcome);
    }

    /// `None` until a retirement has ended.
    pub fn retirement(&self) -> Option<&Result<(), String>> {
        self.retirement.get()
    }

    /// Runs a step. If it is dropped, it stays unfinished.
    pub async fn step<T>(&self, name: &'static str, step: impl Future<Output = T>) -> T {
        self.unfinished.lock().push(name);
        let result = step.await;
        // Several parts can run a step with the same name.
        self.unfinished.lock().extract_if(.., |other| *other == name).next();
        result
    }

    pub fn unfinished(&self) -> Vec<&'static str> {
        let mut names = self.unfinished.lock().clone();
        let mut seen = HashSet::new();
        names.retain(|name| seen.insert(*name));
        names
    }
}
