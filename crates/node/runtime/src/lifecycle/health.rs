//! Whether a node has started and whether it drains, and the checks of `/readyz`.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

/// How far a node is between its start and its end. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Health(Arc<Flags>);

#[derive(Debug, Default)]
struct Flags {
    started: AtomicBool,
    draining: AtomicBool,
}

impl Health {
    /// Every part is built and every port is served.
    pub fn set_started(&self) {
        self.0.started.store(true, Ordering::Release);
    }

    pub fn is_started(&self) -> bool {
        self.0.started.load(Ordering::Acquire)
    }

    pub fn set_draining(&self) {
        self.0.draining.store(true, Ordering::Release);
    }

    pub fn is_draining(&self) -> bool {
        self.0.draining.load(Ordering::Acquire)
    }

    /// The checks of the node's own state, in a stable order.
    pub fn checks(&self) -> Vec<Check> {
        vec![
            Check::new("startup", (!self.is_started()).then(|| "still starting".to_owned())),
            Check::new("drain", self.is_draining().then(|| "the node is being drained".to_owned())),
        ]
    }
}

/// One line of `/readyz?verbose`.
#[derive(Debug, PartialEq, Eq)]
pub struct Check {
    pub name: String,
    /// Why the check fails. `None` if it passes.
    pub problem: Option<String>,
    /// A warning for operators although the check passes.
    pub note: Option<String>,
    /// The measured state, whether the check passes or not.
    pub finding: Option<String>,
    /// The node stays ready if the check fails.
    pub is_optional: bool,
}

impl Check {
    /// A check that fails if there is a `problem`.
    pub fn new(name: impl Into<String>, problem: Option<String>) -> Self {
        Self { name: name.into(), problem, note: None, finding: None, is_optional: false }
    }

    /// The same for a part without which the node still serves its clients.
    pub fn optional(name: impl Into<String>, problem: Option<String>) -> Self {
        Self { is_optional: true, ..Self::new(name, problem) }
    }

    pub fn with_note(mut self, note: Option<String>) -> Self {
        self.note = note;
        self
    }

    pub(crate) fn with_finding(mut self, finding: String) -> Self {
        self.finding = Some(finding);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_ready_between_start_and_drain() {
        let health = Health::default();
        let problems = |health: &Health| health.checks().iter().filter(|check| check.problem.is_some()).count();
        assert_eq!(problems(&health), 1);
        health.set_started();
        assert_eq!(problems(&health), 0);
        health.set_draining();
        assert_eq!(problems(&health), 1);
    }
}
