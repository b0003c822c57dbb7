//! A core of three nodes and one site, with all protocols and the topic type of counters.

use std::{fs, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use serde_json::Value;
use tempfile::TempDir;
use tickwire_auth::{Grant, Signer, SigningKey, mint_with, unix_now};
use tickwire_config::Sources;
use tickwire_custom as own;
use tickwire_custom::Program;
use tickwire_pubsub::{NodeId, testing::Network};
use tickwire_runtime::cluster::{ClusterMode, SimulatedNode};
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;

use super::counter::Counters;
use crate::{
    Addresses, App, Failed,
    app::Server,
    tests::cluster::{ADMIN, eventually},
};

/// An API key without scopes.
pub(super) const READER_KEY: &str = "reader-key-0123456789abc";
const EDGE_KEY: &str = "site-key-0123456789abcdef";

pub(super) const ALL_NODES: &str = r#"
listen = {http = "127.0.0.1:0", grpc = "127.0.0.1:0", admin = "127.0.0.1:0", mqtt = "127.0.0.1:0", coap = "127.0.0.1:0"}
drain = {delay = "0s", spread = "0s"}
topics.built_in = []
channel = [
  {pattern = "ticker:*", kind = "ticker"},
  {pattern = "state:*", kind = "state"},
  {pattern = "room:*", kind = "room", broadcast = ["shout"], history = 1},
  {pattern = "hall:*", kind = "room", presence = true},
  {pattern = "occupancy:*", kind = "occupancy"},
  {pattern = "plant:*", kind = "topic"},
  {pattern = "device*", kind = "topic"},
]
"#;

pub(super) struct Nodes {
    pub(super) core: Vec<RunningNode>,
    pub(super) site: RunningNode,
    signing_key: SigningKey,
    _folder: TempDir,
}

pub(super) struct RunningNode {
    pub(super) node: Arc<Server>,
    pub(super) own: own::Node,
    pub(super) addresses: Addresses,
    pub(super) coap: SocketAddr,
    pub(super) client: reqwest::Client,
    pub(super) http2_client: reqwest::Client,
    file: PathBuf,
    pub(super) ended: JoinHandle<Result<(), Failed>>,
}

impl Nodes {
    pub(super) async fn start() -> Self {
        tickwire_trust::install_crypto_provider();
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            fs::write(folder.path().join(name), text).unwrap();
            folder.path().join(name)
        };
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let common = format!(
            "{ALL_NODES}auth.jwt = {{issuer = 'id', audience = 'prices', pem_file = {:?}}}",
            write("tokens.pem", &pair.public_key_pem()).to_str().unwrap()
        );
        let reader = format!("{{name = 'reader', secret = '{READER_KEY}', allow = ['*']}}");
        let admin = format!("{{name = 'admin', secret = '{ADMIN}', scopes = ['publish', 'admin']}}");
        let site = format!(
            "{{name = 'paris', secret = '{EDGE_KEY}', scopes = ['edge'], allow = ['*', 'room:a', 'occupancy:*']}}"
        );
        let network = Network::new();
        let mut core = Vec::new();
        for number in 1..=3 {
            let id = NodeId::new(&format!("core-{number}"), number);
            let file = write(&id.name, &format!("{common}\nauth.key = [{reader}, {admin}, {site}]"));
            core.push(RunningNode::start(file, Some(SimulatedNode::new(&network, &id))).await);
        }
        eventually("the core has formed", async || core.iter().all(|it| it.node.formation.is_complete())).await;
        let edge = format!(
            "edge = {{core = ['http://{}'], key_file = {:?}, heartbeat = '15s'}}",
            core[1].addresses.grpc,
            write("key", EDGE_KEY).to_str().unwrap()
        );
        let site = RunningNode::start(write("site", &format!("{common}\n{edge}\nauth.key = [{reader}]")), None).await;
        eventually("the site has the rules", async || !site.node.settings.load().channels.is_empty()).await;
        Self {
            core,
            site,
            signing_key: SigningKey::from_pem(pair.serialize_pem().as_bytes()).unwrap(),
            _folder: folder,
        }
    }

    pub(super) fn token(&self, user: &str, allow: &str, ttl: Duration) -> String {
        let grant = Grant { user: user.to_owned(), allow: vec![allow.parse().unwrap()], publish: None, ttl };
        let signer = Signer::Key { key: &self.signing_key, kid: None };
        mint_with(signer, &self.site.node.settings.load().config.auth.jwt, &grant, unix_now()).unwrap()
    }

    /// Sends a request to a node of the core that has no readers and no site.
    pub(super) async fn send(&self, method: &str, path: &str, body: Value) {
        let request = self.core[0].client.request(method.parse().unwrap(), self.core[0].url(path));
        let answer = request.bearer_auth(ADMIN).json(&body).send().await.unwrap();
        assert!(answer.status().is_success(), "{path}: {}", answer.text().await.unwrap());
    }

    pub(super) async fn end(self) {
        for RunningNode { node, ended, .. } in [self.site].into_iter().chain(self.core) {
            node.lifecycle.stop.request();
            node.lifecycle.stop.request();
            ended.await.unwrap().unwrap();
        }
    }
}

impl RunningNode {
    pub(super) fn broker(&self) -> &Arc<tickwire_broker::Broker> {
        &self.node.custom_code.as_ref().unwrap().devices().broker
    }

    pub(super) async fn start(file: PathBuf, simulated: Option<SimulatedNode>) -> Self {
        let program = Program::new(|node| Box::pin(async move { Ok(Arc::new(node) as own::AppValue) }));
        let sources = Sources { file: Some(file.clone()), ..Sources::default() };
        let config = program.load(sources.clone(), crate::EXTENSIONS).unwrap_or_else(|errors| panic!("{errors}"));
        let mode = match simulated {
            Some(simulated) => ClusterMode::Simulated(simulated),
            None => ClusterMode::bind(&config, &NodeId::new("site", 1)).await.unwrap(),
        };

        let app = App::build_in(mode, config, Arc::new(program), &[Counters::add]).unwrap();
        let app = app.reloads_from(sources).start_program().await.unwrap();
        Self {
            node: Arc::clone(app.node()),
            own: app.program_value().unwrap().downcast_ref::<own::Node>().unwrap().clone(),
            addresses: app.addresses(),
            coap: app.coap_addresses[0].unwrap(),
            client: reqwest::Client::new(),
            http2_client: reqwest::Client::builder().http2_prior_knowledge().build().unwrap(),
            file,
            ended: TaskTracker::new().spawn(app.run()),
        }
    }

    pub(super) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.addresses.http)
    }

    /// Replaces a text in the configuration, and waits for the reload.
    pub(super) async fn reload(&self, text: &str, replacement: &str) {
        fs::write(&self.file, fs::read_to_string(&self.file).unwrap().replace(text, replacement)).unwrap();
        let mut reloads = self.node.settings.reloads();
        self.node.lifecycle.stop.request_reload();
        reloads.changed().await.unwrap();
    }
}
