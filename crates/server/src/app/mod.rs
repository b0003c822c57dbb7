//! The composition root: builds a node from its configuration, runs it and drains it.
//!
//! Only this module sees both the core and the extensions. [`extensions`] builds them, and [`App::run`] takes them through the start.

mod balance;
mod build;
mod channels;
mod development_key;
mod drain;
mod edge;
mod extensions;
mod housekeeping;
mod inbound;
mod join;
pub(crate) mod reload;
mod retirement;
mod server;
#[cfg(feature = "testing")]
pub mod testing;
#[cfg(test)]
mod tests;
mod topic_types;

use std::{net::SocketAddr, sync::Arc};

use tickwire_config::Sources;
use tickwire_custom as custom;
use tickwire_node::{
    extension::Phase,
    protocols::{listener, listener::Port},
};
use tickwire_runtime::lifecycle::{Failed, Stop, Tasks};

pub(crate) use self::server::Server;
pub use self::{
    build::BuildError,
    extensions::{EXTENSIONS, is_damaged_row},
};
use self::{development_key::DevelopmentKey, reload::Reloader};

/// The addresses on which a node listens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Addresses {
    /// Sockets, the HTTP API and the web page.
    pub http: SocketAddr,
    /// The gRPC API.
    pub grpc: SocketAddr,
    /// Health, metrics and administration.
    pub admin: SocketAddr,
    /// Links of other nodes. A single node has none.
    pub mesh: Option<SocketAddr>,
    /// MQTT, if `listen.mqtt` is set.
    pub mqtt: Option<SocketAddr>,
    /// MQTT with TLS, if `listen.mqtts` is set.
    pub mqtts: Option<SocketAddr>,
}

/// A node that is built and has bound its ports, but does not serve them yet.
#[derive(Debug)]
pub struct App {
    node: Arc<Server>,
    addresses: Addresses,
    custom_addresses: Vec<(String, SocketAddr)>,
    ports: Vec<Port>,
    coap_addresses: [Option<SocketAddr>; 2],
    development_key: DevelopmentKey,
    root: Tasks,
    sources: Option<Sources>,
}

impl App {
    /// Sets where the node reads its configuration when it is asked to [reload](Stop::request_reload) it. Without this it ignores such requests.
    #[must_use]
    pub fn reloads_from(self, sources: Sources) -> Self {
        Self { sources: Some(sources), ..self }
    }

    /// The addresses of all ports. If the configuration says port 0, this is the port that the system has chosen.
    #[must_use]
    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// The addresses of the custom listeners, with the keys of their settings.
    #[must_use]
    pub fn custom_addresses(&self) -> &[(String, SocketAddr)] {
        &self.custom_addresses
    }

    /// The value of a program that has [started](Self::start_program).
    #[must_use]
    pub fn program_value(&self) -> Option<custom::AppValue> {
        self.node.custom_code.as_ref()?.value().ok()
    }

    #[cfg(test)]
    pub(crate) fn node(&self) -> &Arc<Server> {
        &self.node
    }

    #[cfg(test)]
    pub(crate) fn http_router(&self) -> axum::Router {
        self.ports[0].router.clone()
    }

    #[cfg(test)]
    pub(crate) fn grpc_router(&self) -> axum::Router {
        self.ports[1].router.clone()
    }

    /// A handle that stops the node. It can be cloned.
    #[must_use]
    pub fn stop_handle(&self) -> Stop {
        self.node.lifecycle.stop.clone()
    }

    /// Creates the value of a program with custom code. Call it before [`run`](Self::run).
    ///
    /// # Errors
    /// If the program fails, or the node is asked to stop before it has finished.
    pub async fn start_program(self) -> Result<Self, custom::Error> {
        let Some(custom_code) = &self.node.custom_code else { return Ok(self) };
        let created = tokio::select! {
            created = custom_code.create_value() => created,
            () = self.node.lifecycle.stop.drain_requested() => Err("the node was asked to stop".into()),
        };
        if created.is_err() {
            self.root.cancelled().cancel();
            self.node.join_threads().await;
            self.development_key.clean_up();
        }
        created.map(|()| self)
    }

    /// Serves until the node is asked to stop, then drains it within `drain.deadline`.
    ///
    /// # Errors
    /// If the node cannot open its store, if one of its essential tasks failed again and again, or if its last save failed.
    pub async fn run(self) -> Result<(), Failed> {
        let Self { node, addresses, custom_addresses: _, ports, coap_addresses, development_key, root, sources } = self;
        let reloader = match sources {
            Some(sources) => Some(Reloader::new(sources, Arc::clone(&node)).await),
            None => None,
        };

        let stop = node.lifecycle.stop.clone();
        let admin_tasks = root.branch();
        let (public, internal) = ports.into_iter().partition(|port: &Port| port.kind().is_public);
        serve(&node, internal, &admin_tasks);
        // Clients and publishers wait in the queues of their ports, so that the first ones already find the saved values.
        if let Err(error) = node.load_saved().await {
            tracing::error!(%error, "the store cannot be opened");
            root.cancelled().cancel();
            node.join_threads().await;
            development_key.clean_up();
            return Err(Failed::STORE_UNUSABLE);
        }

        let has_rules = node.follow_core_rules();
        node.enter(Phase::Loaded).await;
        has_rules.await;
        serve(&node, public, &admin_tasks);
        node.start_housekeeping();
        node.enter(Phase::Serving).await;
        let has_joined = tokio::select! {
            // The drain needs the tasks that the first poll starts.
            biased;
            () = node.join_cluster() => true,
            () = stop.drain_requested() => false,
        };
        node.enter(Phase::Joined).await;
        // A node that has not met the others would take the singletons.
        if !has_joined {
            node.feeds.venues.end().await;
        }
        node.feeds.replace(&node.settings.load()).await;
        if has_joined {
            node.enter(Phase::Running).await;
        }
        if let Some(reloader) = reloader {
            node.supervise("reload", &reloader, Reloader::run);
        }
        node.lifecycle.health.set_started();
        node.formation.note_start();
        let [coap_address, coaps_address] = coap_addresses;
        let took = node.lifecycle.started_at.elapsed();
        tracing::info!(node = %node.peers.local(), http = %addresses.http, grpc = %addresses.grpc, admin = %addresses.admin, mesh = addresses.mesh.map(tracing::field::display), mqtt = addresses.mqtt.map(tracing::field::display), mqtts = addresses.mqtts.map(tracing::field::display), coap = coap_address.map(tracing::field::display), coaps = coaps_address.map(tracing::field::display), ?took, "ready");
        tokio::select! {
            () = stop.drain_requested() => {}
            () = node.lifecycle.departure.retirement_requested() => {}
        }
        node.drain(&admin_tasks, &root).await;
        development_key.clean_up();
        stop.outcome()?;
        if node.persistence.has_left_unsaved() { Err(Failed::UNSAVED) } else { Ok(()) }
    }
}

/// Accepts connections. The admin port has its own tasks, because it is served until the drain has ended.
fn serve(node: &Server, ports: Vec<Port>, admin_tasks: &Tasks) {
    for port in ports {
        let tasks = if port.kind().is_public { node.lifecycle.frontend.clone() } else { admin_tasks.clone() };
        let (port, connections) = (Arc::new(port), tasks.clone());
        let serve = move || listener::serve(Arc::clone(&port), connections.clone());
        tasks.supervise("accept loop", &node.lifecycle.stop, serve);
    }
}
