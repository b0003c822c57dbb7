//! A node together with its extensions. The other files of `app` start, reload and drain it.

use std::{mem::take, ops::Deref, sync::Arc};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tickwire_bars::BarsWorkers;
use tickwire_config::DevKey;
use tickwire_custom::{CustomCode, Program};
use tickwire_edge::EdgeNode;
use tickwire_node::{
    Node,
    extension::{Extension, Phase, Registry},
    operate::observe::{AdminState, Departures, MemoryHistory},
    protocols::{feeds::RunningFeeds, http::longpoll::RemotePolls},
};
use tickwire_runtime::opaque::Opaque;

use super::build::{
    lower::{Hooks, Plan},
    upper::saved_rows,
};

#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) node: Arc<Node>,
    pub(super) extensions: Vec<Arc<dyn Extension>>,
    pub(super) feeds: Arc<Opaque<RunningFeeds>>,
    pub(crate) remote_polls: Arc<RemotePolls>,
    pub(super) observer: Arc<AdminState>,
    pub(super) development_key: Option<DevKey>,
    pub(super) program: Arc<Program>,
    /// `None` if the program adds nothing.
    pub(super) custom_code: Option<Arc<CustomCode>>,
    /// `None` in the core cluster.
    pub(super) edge_node: Option<Arc<EdgeNode>>,
    /// The threads of the bars. The drain takes and joins them.
    pub(super) bars_workers: Mutex<Option<[BarsWorkers; 2]>>,
}

impl Server {
    /// Takes the extensions and their rows from the registry.
    pub(super) fn new(
        plan: &Plan<'_>,
        hooks: &Hooks,
        node: Arc<Node>,
        registry: &mut Registry,
        bars_workers: [BarsWorkers; 2],
        custom_code: Option<Arc<CustomCode>>,
    ) -> Self {
        node.persistence.set_rows(saved_rows(&node).into_iter().chain(take(&mut registry.rows)).collect());
        let extensions = take(&mut registry.extensions);
        let feeds = Arc::new(RunningFeeds::new(&node).into());
        let observer = Arc::new(AdminState {
            node: Arc::clone(&node),
            feeds: Arc::clone(&feeds),
            extensions: extensions.iter().map(|extension| Arc::clone(extension) as _).collect(),
            admin: plan.admin,
            program_version: custom_code.as_ref().and(plan.program.version),
            memory: MemoryHistory::default(),
            departures: Departures::default(),
        });
        let server = Self {
            node,
            extensions,
            feeds,
            observer,
            remote_polls: Arc::default(),
            development_key: plan.development_key.cloned(),
            program: Arc::clone(&plan.program),
            custom_code,
            edge_node: hooks.edge_node.clone(),
            bars_workers: Mutex::new(Some(bars_workers)),
        };
        server.workers.route(server.router(&server.settings.load()));
        server
    }

    /// Takes the extensions through a phase of the start, one after the other.
    pub(super) async fn enter(&self, phase: Phase<'_>) {
        for extension in &self.extensions {
            extension.enter(phase, &self.node).await;
        }
    }

    /// Takes them through a phase of the drain, in which none may use up the time of another.
    pub(super) async fn enter_together(&self, phase: Phase<'_>) {
        join_all(self.extensions.iter().map(|extension| extension.enter(phase, &self.node))).await;
    }
}

impl Deref for Server {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}
