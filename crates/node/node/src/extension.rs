//! The interface through which an optional system plugs into a node.
//!
//! An extension adds its ports, routes and stored rows to the [`Registry`] while the node is built. From then on, the
//! node calls it as an [`Extension`]. The interface is not public, because extensions use many internal types of the
//! core.

use std::sync::Arc;

use axum::Router;
use futures_util::future::BoxFuture;
use tickwire_access::settings::{ActiveSettings, ChannelSetting, Route};
use tickwire_channels::Kind;
use tickwire_pubsub::{NodeId, requests::Handlers};
use tickwire_runtime::{lifecycle::deadline::Deadline, saved_rows::SavedRows};

use crate::{
    Node,
    operate::observe::{AdminState, Observable},
    protocols::{http::AddedRoutes, listener::Port},
};

/// Everything that extensions add to a node before it serves its ports.
#[derive(Default)]
pub struct Registry {
    pub extensions: Vec<Arc<dyn Extension>>,
    pub ports: Vec<Port>,
    pub http: AddedRoutes,
    pub grpc: Vec<Router>,
    /// The full names of the gRPC services for which the health service reports the node's readiness.
    pub grpc_services: Vec<&'static str>,
    /// Routes of the admin port, which checks the admin key before it calls them.
    pub admin: Vec<Router<Arc<AdminState>>>,
    pub rows: Vec<Box<dyn SavedRows>>,
}

/// An optional system on a running node. [`Observable`] adds its health checks, metrics and views.
pub trait Extension: Observable {
    /// Does the extension's work for a phase. The node waits for it before the next phase, within the deadline of a
    /// drain.
    fn enter<'a>(&'a self, phase: Phase<'a>, node: &'a Arc<Node>) -> BoxFuture<'a, ()>;

    /// Registers the requests that the extension answers for other nodes.
    fn serve_peers(&self, _handlers: &mut Handlers) {}

    /// The Phoenix channel for a route whose clients write to this extension. The node adds the permission check and
    /// presence.
    fn channel(&self, _settings: &ActiveSettings, _route: Route) -> Option<Arc<dyn Kind>> {
        None
    }

    /// Puts a check in front of the channel of a channel rule.
    fn guard(&self, _entry: &ChannelSetting, channel: Arc<dyn Kind>) -> Arc<dyn Kind> {
        channel
    }
}

/// The phases of a node's life, in order. During the start, extensions enter each phase one after another. During the
/// drain, they enter it concurrently.
#[derive(Clone, Copy)]
pub enum Phase<'a> {
    /// The store is about to be loaded. If other nodes have data directories too, saved topics must wait for those.
    Loading(Option<&'a AwaitsDirectories>),
    /// The store is loaded, unless that takes too long. No client or quote has arrived yet.
    Loaded,
    /// The public ports accept connections.
    Serving,
    /// The node has joined its cluster, or has been asked to stop before it could.
    Joined,
    /// The node knows its peers, so it may take singletons. It reports itself ready afterwards.
    Running,
    /// New settings are in force, but the former feeds still run. This phase and the next repeat with each reload.
    Reloading,
    /// The core's own feeds now run with the new settings.
    Reloaded,
    /// The node is no longer ready, but still has its symbols and clients.
    Draining,
    /// The sockets are closed. Custom code and scripts end first, because they can publish to the sessions of devices.
    EndingPrograms(&'a Deadline),
    /// The sessions of devices move to other nodes before topics do, because an MQTT will can be published to a room.
    MovingSessions,
    /// Topics and feeds move to other nodes.
    MovingTopics,
    /// The node leaves for good, so nothing may remain on its disks alone. Other drains skip this phase.
    Retiring,
    /// The node has left its cluster, and saves its rows for the last time.
    Left(&'a Deadline),
    /// Threads must end. This phase also follows an aborted drain or a failed start.
    Ended,
}

/// Whether the new leader of a topic must wait for the data directories of absent nodes. The arguments are the nodes
/// that the leader knows, and whether one of them has the topic.
pub type AwaitsDirectories = Arc<dyn Fn(&[NodeId], bool) -> bool + Send + Sync>;
