//! The composition root: builds a node from its configuration, runs it and drains it.
//!
//! Only this module sees all parts of a node. Endpoints and tasks get the parts that they use, in the state struct of their own module, such as
//! `http::HttpState` or `observe::Observer`. [`build`] fills these structs, and [`inbound`] registers the requests between nodes.

mod balance;
mod build;
mod channels;
mod deadline;
mod development_key;
mod drain;
mod edge;
pub(crate) mod families;
mod housekeeping;
mod inbound;
mod join;
mod node;
pub(crate) mod reload;
mod retirement;
#[cfg(feature = "testing")]
pub mod testing;
#[cfg(test)]
mod tests;

use std::{net::SocketAddr, sync::Arc, time::Duration};

pub use self::build::BuildError;
pub(crate) use self::node::Node;
use self::{development_key::DevelopmentKey, reload::Reloader};
use crate::{
    config::Sources,
    extensions::{devices::coap::CoapTask, user_code},
    protocols::{listener, listener::Port},
    runtime::lifecycle::{Failed, Stop, Tasks},
};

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
    node: Arc<Node>,
    addresses: Addresses,
    own_addresses: Vec<(String, SocketAddr)>,
    ports: Vec<Port>,
    coap: Option<Box<CoapTask>>,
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

    /// The addresses of the ports of own code, with the keys of their settings.
    #[doc(hidden)]
    #[must_use]
    pub fn own_addresses(&self) -> &[(String, SocketAddr)] {
        &self.own_addresses
    }

    /// The value of a program that has [started](Self::start_program).
    #[doc(hidden)]
    #[must_use]
    pub fn program_value(&self) -> Option<user_code::Value> {
        self.node.user_code.as_ref()?.value().ok()
    }

    #[cfg(test)]
    pub(crate) fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// A handle that stops the node. It can be cloned.
    #[must_use]
    pub fn stop_handle(&self) -> Stop {
        self.node.lifecycle.stop.clone()
    }

    /// Creates the value of a program with own code. Call it before [`run`](Self::run).
    ///
    /// # Errors
    /// If the program fails, or the node is asked to stop before it has finished.
    #[doc(hidden)]
    pub async fn start_program(self) -> Result<Self, user_code::Error> {
        let Some(user_code) = &self.node.user_code else { return Ok(self) };
        let created = tokio::select! {
            created = user_code.create_value() => created,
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
    /// If the node stopped because one of its essential tasks failed again and again.
    pub async fn run(self) -> Result<(), Failed> {
        let Self { node, addresses, own_addresses: _, ports, coap, development_key, root, sources } = self;
        let stop = node.lifecycle.stop.clone();
        let admin_tasks = root.branch();
        let (public, internal) = ports.into_iter().partition(|port: &Port| port.kind().is_public());
        serve(&node, internal, &admin_tasks);
        // Clients and publishers wait in the queues of their ports, so that the first ones already find the saved values.
        node.load_saved().await;
        node.start_site(development_key.key().cloned()).await;
        // Before the first quote, which a new sink must not skip.
        let sinks = node.settings.load().extra.sinks.clone();
        tickwire_sinks::unstable::replace(&node.sinks, &sinks).await;
        serve(&node, public, &admin_tasks);
        node.start_housekeeping();
        let has_joined = tokio::select! {
            // The drain needs the tasks that the first poll starts.
            biased;
            () = node.join_cluster() => true,
            () = stop.drain_requested() => false,
        };
        // Also before a drain: connecting devices wait for it, and it takes at most one round of answers.
        node.mqtt.devices.broker.join().await;
        let [coap_address, coaps_address] = coap.as_ref().map_or([None; 2], |coap| coap.addresses());
        if let Some(coap) = coap {
            // Only now the node knows the logins of the other nodes.
            let tasks = &node.lifecycle.frontend;
            tasks.spawn("coap", coap.run(tasks.cancelled().clone()));
        }
        let broker_feeds = Arc::clone(&node.feeds.sources);
        node.supervise("feeds from brokers", move |_| Arc::clone(&broker_feeds).run());
        // A node that has not met the others would take the singletons.
        if !has_joined {
            node.feeds.venues.end().await;
        }
        node.feeds.replace(&node.settings.load()).await;
        if let Some(user_code) = node.user_code.as_ref().filter(|_| has_joined) {
            user_code.start();
        }
        if has_joined {
            start_logic(&node).await;
        }
        if let Some(sources) = sources {
            start_reloads(&node, &development_key, sources);
        }
        node.lifecycle.health.set_started();
        node.formation.note_start();
        let took = node.lifecycle.started_at.elapsed();
        tracing::info!(node = %node.peers.local(), http = %addresses.http, grpc = %addresses.grpc, admin = %addresses.admin, mesh = addresses.mesh.map(tracing::field::display), mqtt = addresses.mqtt.map(tracing::field::display), mqtts = addresses.mqtts.map(tracing::field::display), coap = coap_address.map(tracing::field::display), coaps = coaps_address.map(tracing::field::display), ?took, "ready");
        tokio::select! {
            () = stop.drain_requested() => {}
            () = node.lifecycle.departure.retirement_requested() => {}
        }
        node.drain(&admin_tasks, &root).await;
        development_key.clean_up();
        stop.outcome()
    }
}

/// Accepts connections. The admin port has its own tasks, because it is served until the drain has ended.
fn serve(node: &Node, ports: Vec<Port>, admin_tasks: &Tasks) {
    for port in ports {
        let tasks = if port.kind().is_public() { node.lifecycle.frontend.clone() } else { admin_tasks.clone() };
        let (port, connections) = (Arc::new(port), tasks.clone());
        let serve = move || listener::serve(Arc::clone(&port), connections.clone());
        tasks.supervise("accept loop", &node.lifecycle.stop, serve);
    }
}

/// A node with guards waits a moment for its scripts before it is ready, because it refuses their clients until then.
async fn start_logic(node: &Node) {
    const TIMEOUT: Duration = Duration::from_secs(1);
    let logic = Arc::clone(&node.logic);
    node.supervise("logic", move |cancel| Arc::clone(&logic).run(cancel));
    let settings = node.settings.load();
    let has_guards =
        settings.rights_script.is_some() || settings.channels.iter().any(|setting| setting.guard.is_some());
    if has_guards && tokio::time::timeout(TIMEOUT, node.logic.loaded()).await.is_err() {
        tracing::warn!("node starts without its scripts; their guards refuse clients until it has them");
    }
}

fn start_reloads(node: &Node, development_key: &DevelopmentKey, sources: Sources) {
    let reloader = Arc::new(Reloader {
        sources,
        program: Arc::clone(&node.program),
        settings: node.settings.clone(),
        channels: node.channels.clone(),
        workers: node.workers.clone(),
        disconnects: Arc::clone(&node.disconnects),
        limiter: Arc::clone(&node.limiter),
        feeds: Arc::clone(&node.feeds),
        sinks: Arc::clone(&node.sinks),
        tls: node.tls.clone(),
        development_key: development_key.key().cloned(),
    });
    let stop = node.lifecycle.stop.clone();
    node.supervise("reload", move |cancel| Arc::clone(&reloader).run(stop.clone(), cancel));
}
