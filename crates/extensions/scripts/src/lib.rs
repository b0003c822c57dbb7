//! The extension for scripts: business rules in Luau or WebAssembly that operators replace while the cluster runs. A
//! script consists of *hooks*, which guard topics, react to quotes and devices, or compute symbols. `docs/logic.md` and
//! `docs/hooks.md` describe them for users.
//!
//! The crate `tickwire-logic`, in the folder `logic`, has the engines and all rules that need no I/O. This crate
//! connects them to a node, in three steps:
//!
//! 1. [`Runner`] runs the calls on two threads. It is created first, because the core asks it whether a client may
//!    pass a guard, and the market feeds it quotes.
//! 2. [`Scripts`] decides which versions run, and applies their effects. It needs the finished core.
//! 3. [`register`] adds the admin routes, the metrics and the view, and starts `Scripts` with the node.
//!
//! # From a push to a running script
//!
//! `admin` receives the file, and `changes` lets every node compile it and run the `checks`. The file is then added to
//! the `catalog`, which is an internal shared state. Each node follows the catalog, and starts what it names
//! (`loading`). Edge nodes get a part of it (`edge`).
//!
//! # The way of a call
//!
//! 1. Something causes a call: a client on a guarded topic (`channel`), a quote (`tap`), a device, the `timer`, a lost
//!    client (`members`), or an input of a `computed` symbol. The timer and the computed symbols of a script run on
//!    only one node (`singleton`).
//! 2. The `runner` queues the call and runs it. The script reads local copies of the shared `states`, and returns an
//!    answer and effects.
//! 3. If the call changes states, `commit` writes these changes atomically. After a conflict, the call runs again.
//! 4. The caller gets its answer, and `apply` sends the other effects.

mod admin;
mod apply;
mod catalog;
mod changes;
mod channel;
mod checks;
mod command_turns;
mod commit;
mod commit_host;
mod computed;
mod edge;
mod extension;
mod loading;
mod members;
mod runner;
pub mod settings;
mod singleton;
mod states;
mod tap;
mod timer;
mod views;
pub mod wire;

use std::{
    collections::VecDeque,
    fmt,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use hashbrown::HashSet;
use parking_lot::Mutex;
use tickwire_devices::messages::Devices;
use tickwire_node::Core;
use tickwire_shared::state::States;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use self::{
    catalog::Catalog,
    changes::Changed,
    channel::GuardedKind,
    checks::ScriptError,
    command_turns::CommandTurns,
    computed::ElectedScripts,
    runner::{Rollback, Version},
    singleton::SINGLETON_PREFIX,
    states::StateCopies,
};
pub use self::{extension::register, runner::Runner, states::keep_of_receipts};

/// The most requests for an automatic rollback that can be queued. A script has one at a time.
const ROLLBACKS_MAX: usize = 256;

/// The scripts of the cluster, as one node follows and changes them.
pub struct Scripts {
    runner: Arc<Runner>,
    core: Arc<Core>,
    /// For the effects that reach users and devices.
    devices: Arc<Devices>,
    states: StateCopies,
    /// The keys of the tickets that tasks of this node work on.
    tickets_in_use: Mutex<HashSet<String>>,
    /// Empty until the node has a copy of it.
    catalog: OnceLock<Catalog>,
    /// The versions that were checked last. They stay compiled, because they are probably about to run.
    checked: Mutex<VecDeque<Arc<Version>>>,
    /// Counts how often the node has brought its scripts in line with the catalog.
    loads: watch::Sender<u64>,
    command_turns: CommandTurns,
    rollbacks: mpsc::Sender<Rollback>,
    waiting_rollbacks: tokio::sync::Mutex<mpsc::Receiver<Rollback>>,
    elected: ElectedScripts,
    draining: CancellationToken,
}

impl Scripts {
    /// Connects a runner to its node. No script is loaded before the node runs.
    #[must_use]
    pub fn new(runner: Arc<Runner>, core: &Arc<Core>, devices: &Arc<Devices>, states: &Arc<States>) -> Self {
        core.singletons.reserve_prefix(SINGLETON_PREFIX);

        let (rollbacks, waiting_rollbacks) = mpsc::channel(ROLLBACKS_MAX);
        Self {
            runner,
            core: Arc::clone(core),
            devices: Arc::clone(devices),
            states: StateCopies::new(Arc::clone(states)),
            tickets_in_use: Mutex::default(),
            catalog: OnceLock::new(),
            checked: Mutex::default(),
            loads: watch::Sender::new(0),
            command_turns: CommandTurns::default(),
            rollbacks,
            waiting_rollbacks: waiting_rollbacks.into(),
            elected: ElectedScripts::default(),
            draining: CancellationToken::new(),
        }
    }

    /// Runs all background work, from when the node has joined its cluster until it stops. A build without engines
    /// follows the catalog too, to report the scripts that it cannot run.
    async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let work = async {
            tokio::join!(
                self.follow_catalog(),
                self.roll_back_failing(),
                Box::pin(self.recover_turns()),
                Box::pin(self.compute_symbols()),
                self.runner.tap.run(&self.runner)
            )
        };
        cancel.run_until_cancelled(work).await;
    }

    /// Waits until the node has loaded the scripts that the cluster had at its start.
    async fn loaded(&self) {
        // The sender lives as long as `self`.
        let _ = self.loads.subscribe().wait_for(|loads| *loads > 0).await;
    }

    /// Waits for the queued calls, when the node drains.
    async fn finish_calls(&self, timeout: Duration) {
        const POLL: Duration = Duration::from_millis(10);
        let began = Instant::now();
        loop {
            // Without the catalog, as on an edge node that is cut off, no script may ever load.
            let early = self.catalog.get().map_or(0, |_| self.runner.early_messages());
            match early + self.runner.all().values().map(|script| script.waiting_calls()).sum::<usize>() {
                0 => return,
                calls if began.elapsed() >= timeout => {
                    return tracing::warn!(calls, "the drain has no more time for the waiting calls of scripts");
                }
                _ => tokio::time::sleep(POLL).await,
            }
        }
    }

    /// Runs a task until it ends or the node does.
    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let tasks = &self.core.lifecycle.backend;
        let ended = tasks.cancelled().clone();
        let task = Box::pin(task);
        tasks.spawn(name, async move {
            ended.run_until_cancelled(task).await;
        });
    }
}

impl fmt::Debug for Scripts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Scripts").field(&self.runner).finish()
    }
}
