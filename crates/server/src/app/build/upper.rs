//! Builds the [`Node`] on its core: the store and the socket workers.

use std::{collections::BTreeSet, sync::Arc};

use tickwire_access::{
    disconnect::{Disconnects, Sessions},
    identity::ConnectHook,
};
use tickwire_channels::{Router, Workers};
use tickwire_config::Config;
use tickwire_node::{Core, Node, NodeParts};
use tickwire_runtime::{part_settings, saved_rows::SavedRows};
use tickwire_storage::{
    bar_history::{
        BarArchive,
        imports::{Imports, saved::ImportRows},
    },
    persistence::{BarRows, Persistence, RemovedSymbols, RoomRows},
};
use tickwire_topics::{
    aggregates::{AbsentNodes, DerivedSource},
    rows::Rows,
    watchlist::Watchlists,
};
use tickwire_workers::{Protocol, WorkerHandle};
use tokio::runtime::Handle;

use super::BuildError;

/// The workers have no routes yet, and the store has no rows, because extensions add to both.
pub(crate) fn build_node(
    core: Arc<Core>,
    sessions: Arc<dyn Sessions>,
    connect_hook: Option<Arc<dyn ConnectHook>>,
    protocols: impl FnMut(&WorkerHandle) -> Vec<Box<dyn Protocol>>,
) -> Result<Arc<Node>, BuildError> {
    let config = &core.settings.load().config;
    let store = part_settings::store(config);
    let persistence = Persistence::new(store, core.market.clone(), core.peers.clone());
    let persistence = Arc::new(persistence.map_err(BuildError::of("the store"))?);
    let bars = bar_history(&core, config, &persistence);
    let absent_nodes = absent_nodes(&core, Arc::clone(&persistence));
    let derived_source = Arc::new(DerivedSource::new(Arc::clone(&core.quotes), core.settings.clone(), absent_nodes));
    let rows = Rows::new(Arc::clone(&core.quotes));
    let watchlists = Watchlists::new(
        &core.pubsub,
        core.layout.io_threads(),
        Arc::clone(&core.catalog),
        Arc::clone(&rows),
        core.settings.clone(),
        core.lifecycle.backend.clone(),
    );

    let mut config = part_settings::workers(config, &core.layout);
    let limiter = Arc::clone(&core.limiter);
    config.join_limit = Some(Arc::new(move |socket, now| limiter.admission.join(socket, now)));
    let tasks = core.lifecycle.backend.tracker();
    let workers = Workers::start_with(config, Router::new(), &core.pubsub, &Handle::current(), tasks, protocols)
        .map_err(BuildError::of("the socket workers"))?;
    core.user_sessions.watch(&workers);
    let disconnects = Arc::new(Disconnects::new(core.peers.clone(), workers.clone(), core.settings.clone(), sessions));
    let parts =
        NodeParts { core, workers, connect_hook, disconnects, persistence, bars, derived_source, rows, watchlists };
    Ok(Arc::new(parts.into()))
}

fn bar_history(core: &Core, config: &Config, persistence: &Arc<Persistence>) -> Arc<BarArchive> {
    let history = Arc::new(BarArchive {
        peers: core.peers.clone(),
        quotes: Arc::clone(&core.quotes),
        persistence: Arc::clone(persistence),
        ages: config.bars.ages,
        imports: Arc::new(Imports::new(Arc::clone(&core.quotes), core.lifecycle.backend.clone())),
    });
    core.supervise("bars", &history, BarArchive::load_bars);
    core.supervise("old bars", &history, BarArchive::expire_bars);
    core.supervise("imported bars", &history, BarArchive::follow_imports);
    history
}

/// The rows that the core saves beside its quotes. An edge node has none of them.
pub(crate) fn saved_rows(node: &Node) -> Vec<Box<dyn SavedRows>> {
    if node.settings.load().is_edge() {
        return Vec::new();
    }
    let mut rows: Vec<Box<dyn SavedRows>> = vec![
        Box::new(BarRows::new(node.quotes.bars.clone(), Arc::clone(&node.quotes.acquisition))),
        Box::new(BarRows::new(node.quotes.trade_bars.clone(), Arc::clone(&node.quotes.acquisition))),
        Box::new(ImportRows(Arc::clone(&node.bars.imports))),
        Box::new(RoomRows::new(Arc::clone(&node.rooms), node.settings.clone())),
    ];
    if !node.peers.is_single_node() {
        rows.push(Box::new(RemovedSymbols::new(node.market.clone())));
    }
    rows
}

fn absent_nodes(core: &Core, persistence: Arc<Persistence>) -> AbsentNodes {
    let acquisition = Arc::clone(&core.quotes.acquisition);
    let core = core.market.upstream().cloned();
    AbsentNodes(Box::new(move || match &core {
        Some(core) => Vec::from_iter((!core.is_linked()).then(|| core.node().name.to_string())),
        None => {
            let nodes = persistence.lately_missing_nodes().into_iter().chain(acquisition.unread_nodes());
            Vec::from_iter(BTreeSet::from_iter(nodes))
        }
    }))
}
