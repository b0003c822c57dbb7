//! Scripts in Luau and WebAssembly guard topics, react to quotes and devices, and compute symbols. Operators replace them while the cluster runs.
//!
//! The crate `logic` has the engines, their limits and the rules, and does no I/O. [`runner`] runs the calls on two threads, and is the core's
//! `Authorizer`. [`Logic`] decides which versions run, and applies their effects:
//!
//! - The versions are records of a shared state ([`catalog`]), which each node follows ([`loading`]).
//! - [`commit`] writes the changes that a call makes to states, and [`apply`] sends its other effects.
//! - Timers and computed symbols ([`derived`]) are singletons, so one node of the cluster runs each of them.

#![allow(missing_docs, missing_debug_implementations, reason = "only the crates of a node use these items")]

mod admin;
mod apply;
mod catalog;
mod changes;
mod channel;
mod checks;
mod command_turns;
mod commit;
mod derived;
mod edge;
pub mod extension;
mod host;
mod loading;
mod members;
pub mod runner;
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
use tickwire_access::singletons::Singletons;
use tickwire_devices::messages::Devices;
use tickwire_runtime::lifecycle::Tasks;
use tickwire_shared::state::States;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use self::{catalog::Catalog, command_turns::CommandTurns, derived::HeldScripts, states::StateCopies};
pub(crate) use self::{changes::Changed, channel::GuardedKind, checks::LogicError};
pub use self::{states::keep_of_receipts, tap::ScriptTap};
use crate::runner::{Scripts, Version, Withdrawal};

/// The withdrawals that can wait. A script has one at a time.
const WITHDRAWALS_MAX: usize = 256;

/// The scripts of the cluster, as one node follows and changes them.
pub struct Logic {
    pub scripts: Arc<Scripts>,
    tap: Arc<ScriptTap>,
    devices: Arc<Devices>,
    singletons: Arc<Singletons>,
    tasks: Tasks,
    states: StateCopies,
    /// The keys of the tickets that tasks of this node work on.
    tickets_in_use: Mutex<HashSet<String>>,
    /// Empty until the node has read the versions.
    catalog: OnceLock<Catalog>,
    /// The versions that were checked last, because they are about to run.
    checked: Mutex<VecDeque<Arc<Version>>>,
    /// Counts the rounds in which the node has loaded what the catalog says.
    rounds: watch::Sender<u64>,
    command_turns: CommandTurns,
    withdrawals: mpsc::Sender<Withdrawal>,
    waiting_withdrawals: tokio::sync::Mutex<mpsc::Receiver<Withdrawal>>,
    derived: HeldScripts,
    draining: CancellationToken,
}

impl Logic {
    pub fn new(scripts: Arc<Scripts>, tap: Arc<ScriptTap>, devices: Arc<Devices>, states: Arc<States>) -> Self {
        let (withdrawals, waiting_withdrawals) = mpsc::channel(WITHDRAWALS_MAX);
        Self {
            scripts,
            tap,
            singletons: Arc::clone(&devices.core.singletons),
            tasks: devices.core.lifecycle.backend.clone(),
            devices,
            states: StateCopies::new(states),
            tickets_in_use: Mutex::default(),
            catalog: OnceLock::new(),
            checked: Mutex::default(),
            rounds: watch::Sender::new(0),
            command_turns: CommandTurns::default(),
            withdrawals,
            waiting_withdrawals: waiting_withdrawals.into(),
            derived: HeldScripts::default(),
            draining: CancellationToken::new(),
        }
    }

    /// Follows the versions until the node ends. The node has joined its cluster. A build without engines follows them too, to report them.
    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let work = async {
            tokio::join!(
                self.follow_catalog(),
                self.withdraw_failing(),
                Box::pin(self.recover_turns()),
                Box::pin(self.compute_symbols()),
                self.tap.run(&self.scripts)
            )
        };
        cancel.run_until_cancelled(work).await;
    }

    /// Waits until the node has loaded the scripts that the cluster had at its start.
    pub async fn loaded(&self) {
        // The sender lives as long as `self`.
        let _ = self.rounds.subscribe().wait_for(|rounds| *rounds > 0).await;
    }

    /// Waits for the calls that the last clients have caused.
    pub(crate) async fn finish_calls(&self, timeout: Duration) {
        const POLL: Duration = Duration::from_millis(10);
        let began = Instant::now();
        loop {
            // Without the catalog, such as at a site that is cut off, no script may ever load.
            let early = self.catalog.get().map_or(0, |_| self.scripts.early_messages());
            match early + self.scripts.all().values().map(|script| script.waiting_calls()).sum::<usize>() {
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
        let ended = self.tasks.cancelled().clone();
        let task = Box::pin(task);
        self.tasks.spawn(name, async move {
            ended.run_until_cancelled(task).await;
        });
    }
}

impl fmt::Debug for Logic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Logic").field(&self.scripts).finish()
    }
}
