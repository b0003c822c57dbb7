//! Serves, saves and hands over the states and documents of a node.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use tickwire_access::settings::{ActiveSettings, Route};
use tickwire_channels::Kind;
use tickwire_config::ChannelKind;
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
    replication::{self, Content},
    rows::{SharedRows, is_readable},
    state::{self, StateKind, States},
};

/// The extension for states and documents on a running node.
#[derive(Debug)]
pub struct Shared {
    pub states: Arc<States>,
    pub documents: Arc<Documents>,
    /// How long to keep an unused state that belongs to another extension, and so has no channel rule.
    pub keep_internal: fn(&str) -> Option<Duration>,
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
        registry.grpc.push(state::grpc::routes(node, Arc::clone(&self.states)));
        registry.grpc_services.push(state::grpc::SERVICE);
        registry.http.after.push(Arc::new(DocSockets {
            documents: Arc::clone(&self.documents),
            settings: node.settings.clone(),
            readers: ReaderHub::new(&node.pubsub, 1),
            user_sessions: Arc::clone(&node.user_sessions),
        }));
        registry.extensions.push(Arc::new(self));
    }
}

impl Extension for Shared {
    fn enter<'a>(&'a self, phase: Phase<'a>, node: &'a Arc<Node>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Self { ref states, ref documents, keep_internal } = *self;
            match phase {
                Phase::Loading(Some(awaits)) => {
                    states.await_data_directories(Arc::clone(awaits));
                    documents.await_data_directories(Arc::clone(awaits));
                }
                Phase::Serving => {
                    let settings = node.settings.clone();
                    let keep = move |topic: &Topic| {
                        keep_internal(topic).or_else(|| Some(settings.load().state_rule(topic)?.keep))
                    };
                    node.supervise("states", states, move |states, _| states.run(keep.clone()));
                    let settings = node.settings.clone();
                    let keep = move |topic: &Topic| settings.load().doc_rule(topic)?.keep;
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
        replication::register(&self.states, &self.documents, handlers);
    }

    fn channel(&self, settings: &ActiveSettings, route: Route) -> Option<Arc<dyn Kind>> {
        let entry = settings.channel_on(route)?;
        let gate = entry.gate;
        Some(match &entry.rule.kind {
            ChannelKind::State(rule) => {
                let authorizer = Arc::clone(&settings.fixed.authorizer);
                Arc::new(StateKind { states: Arc::clone(&self.states), rule: Arc::new(rule.clone()), gate, authorizer })
            }
            ChannelKind::Doc(rule) => {
                Arc::new(DocKind { documents: Arc::clone(&self.documents), rule: Arc::new(*rule), gate })
            }
            _ => return None,
        })
    }
}

impl Observable for Shared {
    fn memory(&self) -> Vec<(&'static str, usize)> {
        vec![("states", self.states.memory()), ("documents", self.documents.memory())]
    }
}

/// Whether a stored row belongs to a state or a document, and cannot be read.
pub fn is_damaged(row: &Entry) -> bool {
    (row.key.starts_with(Records::ROWS) && !is_readable::<Records>(row))
        || (row.key.starts_with(SharedDocument::ROWS) && !is_readable::<SharedDocument>(row))
}
