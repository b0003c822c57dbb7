//! Runs the singletons of the program on the node that gets them.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::FutureExt as _;
use tickwire_access::singletons::{Election, Singletons};

use super::{CustomCode, Program, TaskEntry};

/// The election of each singleton of a program, by name.
pub(super) fn elections(program: &Program, singletons: &Arc<Singletons>) -> BTreeMap<&'static str, Arc<Election>> {
    program.tasks.iter().filter(|task| task.is_singleton).map(|task| (task.name, singletons.enter(task.name))).collect()
}

impl CustomCode {
    pub(super) fn start_singletons(self: &Arc<Self>) {
        for task in self.program.tasks.iter().filter(|task| task.is_singleton) {
            self.node_runtime.spawn("app singleton", self.running.track_future(Arc::clone(self).elect(task.clone())));
        }
    }

    /// Runs the task whenever this node has it, until the node drains.
    async fn elect(self: Arc<Self>, task: TaskEntry) {
        let function = self.functions.get(task.kind(), task.name);
        function.set_state("standby");
        let start = |stop| {
            let function = Arc::clone(&function);
            Arc::clone(&self).supervise(task.clone(), stop).map(move |()| function.set_state("standby")).boxed()
        };
        self.elections[task.name].run(&self.draining, start).await;
        function.set_state("stopped");
    }
}
