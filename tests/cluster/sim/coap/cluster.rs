//! Three nodes with gateways, their clients, and the checks at the end of each run.

use std::{panic::resume_unwind, pin::pin, sync::Arc, time::Duration};

use futures_util::future::{Either, select};
use tickwire_pubsub::MemberState;
use tokio::sync::mpsc;

use super::{
    client::{Client, UNAUTHORIZED},
    gateway::Gateway,
    paths::Paths,
};
use crate::broker::{
    ledger::Run,
    scenarios::setup,
    world::{NODES, World},
};

/// Longer than a gateway knows a silent client, and than a broker keeps anything for a node that is away.
const LONG_AFTER: Duration = Duration::from_secs(12 * 60);

pub(super) struct Cluster<'a> {
    pub(super) world: &'a mut World,
    pub(super) run: Arc<Run>,
    pub(super) paths: Arc<Paths>,
    clients: Vec<Arc<Client>>,
}

impl Cluster<'_> {
    /// Runs a scenario. The seed decides the store. Returns a number that differs between runs that differ.
    pub(super) fn run(seed: u64, scenario: impl AsyncFnOnce(&mut Cluster<'_>)) -> u64 {
        World::run(seed, setup(seed), async |world| {
            let (panics, mut panicked) = mpsc::channel(1);
            let run = Arc::clone(&world.run);
            let paths = Paths::new(&run, panics);
            let mut cluster = Cluster { world, run, paths: Arc::clone(&paths), clients: Vec::new() };
            (0..NODES).for_each(|node| cluster.start_gateway(node));
            let work = pin!(async {
                scenario(&mut cluster).await;
                cluster.conclude().await;
            });
            if let Either::Left((Some(panic), _)) = select(pin!(panicked.recv()), work).await {
                resume_unwind(panic);
            }
        })
    }

    fn start_gateway(&self, node: usize) {
        let gateway = Gateway::start(&self.paths, node, self.world.node(node));
        self.paths.state().gateways.insert(node, gateway);
    }

    /// A new client that has logged in at a node.
    pub(super) async fn client(&mut self, name: &'static str, node: usize) -> Arc<Client> {
        let client = Client::new(&self.paths, name, node);
        client.log_in().await;
        self.clients.push(Arc::clone(&client));
        client
    }

    pub(super) async fn wait(&self, millis: u64) {
        self.run.pause(millis..millis + 1).await;
    }

    /// The running nodes that list a client.
    pub(super) fn holders(&self, client: &Client) -> Vec<usize> {
        let lists = |gateway: &Gateway| gateway.call(|server| server.clients().any(|it| it.user == Some(client.name)));
        let gateways = (0..NODES).map(|node| self.paths.gateway(node));
        gateways.filter(|gateway| gateway.is_running() && lists(gateway)).map(|gateway| gateway.index).collect()
    }

    /// Drains a node as the server does, and stops it.
    pub(super) async fn stop(&mut self, node: usize) {
        let gateway = self.paths.gateway(node);
        self.world.network.set_state(&gateway.node.id, MemberState::Draining);
        self.world.until("the gateway has drained", || gateway.call(|server| server.drain(1))).await;
        self.world.stop(node).await;
    }

    pub(super) async fn start(&mut self, node: usize) {
        self.world.start(node).await;
        self.start_gateway(node);
    }

    pub(super) async fn assert_token_has_ended(&self, client: &Client) {
        for node in 0..NODES {
            assert_eq!(client.at(node).probe().await, Some(UNAUTHORIZED), "the token has ended at n{node}");
        }
    }

    async fn conclude(&self) {
        // Until then, a node that has just started answers an unknown token with 5.03.
        let knows_logins = |node| !self.paths.gateway(node).node.broker.is_reading_retained();
        self.world.until("all nodes know the logins", || (0..NODES).all(knows_logins)).await;
        for client in &self.clients {
            if client.state().is_logged_in {
                client.at(self.run.index(NODES)).log_out().await;
            }
            self.assert_token_has_ended(client).await;
        }
        // An idle gateway has a turn each second. A timer without a client would make it panic.
        self.run.skip(LONG_AFTER);
        self.wait(1_000).await;
        let gateways: Vec<_> = (0..NODES).map(|node| self.paths.gateway(node)).collect();
        let is_idle = |gateway: &Arc<Gateway>| gateway.call(|server| server.client_count() == 0 && server.drain(0));
        self.world.until("no client and no request is left", || gateways.iter().all(is_idle)).await;
        let has_no_session = |gateway: &Arc<Gateway>| gateway.node.broker.usage().sessions == 0;
        self.world.until("no session is left", || gateways.iter().all(has_no_session)).await;
    }
}
