//! Serves, saves and hands over the states and documents of a node.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use tickwire_access::settings::{ActiveSettings, Route, SettingsHandle};
use tickwire_channels::Kind;
use tickwire_node::{
    Node,
    extension::{Extension, Phase, Registry},
    operate::observe::Observable,
};
use tickwire_pubsub::{ReaderHub, Topic, requests::Handlers};
use tickwire_state::{Records, SharedDocument};
use tickwire_store::{Entry, StoreConfig};

use super::{
    doc::{DocKind, DocSockets, Documents},
    examples,
    replication::{self, Content},
    rows::{SharedRows, is_readable},
    settings::{DocConfig, StateConfig},
    state::{self, StateKind, States},
};

/// The states and documents of a node.
#[derive(Debug)]
pub struct Shared {
    pub states: Arc<States>,
    pub documents: Arc<Documents>,
    /// How long to keep an unused state that belongs to another extension, and so has no channel rule.
    pub keep_internal: fn(&str) -> Option<Duration>,
}

/// The extension on a running node.
#[derive(Debug)]
struct Running {
    shared: Shared,
    settings: SettingsHandle,
}

impl Shared {
    /// Adds the stored rows and the routes of states and documents to a node.
    pub fn register(self, node: &Arc<Node>, registry: &mut Registry) {
        let settings = node.settings.load();
        if !settings.is_edge() {
            let is_shared = settings.config.store.place.as_ref().is_some_and(StoreConfig::is_shared);
            let has_other_writers = is_shared && !node.peers.is_single_node();
            registry.rows.push(Box::new(SharedRows::new(Arc::clone(&self.states), has_other_writers)));
            registry.rows.push(Box::new(SharedRows::new(Arc::clone(&self.documents), has_other_writers)));
        }

        registry.http.routers.push(state::http::routes(Arc::clone(&self.states)));
        registry.http.routers.push(examples::routes());
        registry.http.openapi.push(include_str!("../openapi.json"));
        registry.grpc.push(state::grpc::routes(node, Arc::clone(&self.states)));
        registry.grpc_services.push(state::grpc::SERVICE);
        registry.http.after.push(Arc::new(DocSockets {
            documents: Arc::clone(&self.documents),
            settings: node.settings.clone(),
            readers: ReaderHub::new(&node.pubsub, 1),
            user_sessions: Arc::clone(&node.user_sessions),
        }));
        registry.extensions.push(Arc::new(Running { shared: self, settings: node.settings.clone() }));
    }
}

impl Extension for Running {
    fn enter<'a>(&'a self, phase: Phase<'a>, node: &'a Arc<Node>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Shared { ref states, ref documents, keep_internal } = self.shared;
            match phase {
                Phase::Loading(Some(awaits)) => {
                    states.await_data_directories(Arc::clone(awaits));
                    documents.await_data_directories(Arc::clone(awaits));
                }
                Phase::Serving => {
                    let settings = node.settings.clone();
                    let keep = move |topic: &Topic| {
                        keep_internal(topic).or_else(|| Some(StateConfig::of(&settings.load(), topic)?.keep))
                    };
                    node.supervise("states", states, move |states, _| states.run(keep.clone()));
                    let settings = node.settings.clone();
                    let keep = move |topic: &Topic| DocConfig::of(&settings.load(), topic)?.keep;
                    node.supervise("documents", documents, move |documents, _| documents.run(keep.clone()));
                }
                Phase::MovingTopics => {
                    let departure = &node.lifecycle.departure;
                    tokio::join!(
                        departure.step("states", states.handed_over()),
                        departure.step("documents", documents.handed_over())
                    );
                }
                _ => {}
            }
        })
    }

    fn serve_peers(&self, handlers: &mut Handlers) {
        replication::register(&self.shared.states, &self.shared.documents, handlers);
    }

    fn channel(&self, settings: &ActiveSettings, route: Route) -> Option<Arc<dyn Kind>> {
        let entry = settings.channel_on(route)?;
        let gate = entry.gate;
        if let Some(rule) = entry.rule.settings.get::<StateConfig>() {
            let states = Arc::clone(&self.shared.states);
            return Some(Arc::new(StateKind {
                states,
                rule: Arc::new(rule.clone()),
                gate,
                settings: self.settings.clone(),
            }));
        }

        let rule = entry.rule.settings.get::<DocConfig>()?;
        Some(Arc::new(DocKind { documents: Arc::clone(&self.shared.documents), rule: Arc::new(*rule), gate }))
    }
}

impl Observable for Running {
    fn memory(&self) -> Vec<(&'static str, usize)> {
        vec![("states", self.shared.states.memory()), ("documents", self.shared.documents.memory())]
    }
}

/// Whether a stored row belongs to a state or a document, and cannot be read.
pub fn is_damaged(row: &Entry) -> bool {
    (row.key.starts_with(Records::ROWS) && !is_readable::<Records>(row))
        || (row.key.starts_with(SharedDocument::ROWS) && !is_readable::<SharedDocument>(row))
}
