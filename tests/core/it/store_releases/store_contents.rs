//! Every kind of data in one store. The folder of a site belongs to it, because the store has the position of its queue.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use serde_json::{Value, json};
use tickwire_tests::{
    PUBLISH_KEY, binary,
    cluster::{Cluster, Plan, free_port},
};

use super::{
    auctions, coap, halts, imports, market, mqtt, nodes,
    release::Release,
    scripts, seen, signs,
    site::{self, Site},
    store::{Store, StoreKind},
    summaries, topics, trades,
};

const SITE_FOLDER: &str = "site";

const SETTINGS: [&str; 5] = [
    r#"socket=[{path="/socket",y_websocket="/yjs"}]"#,
    "drain.delay=0s",
    // On a busy machine, the node must not become ready without the data.
    "store.load_timeout=60s",
    "store.keep=3660d",
    "mqtt.session_expiry_max=3660d",
];

/// What the program of a node understands.
#[derive(Clone, Copy)]
struct Features {
    has_scripts: bool,
}

/// A single node with a store.
struct Core {
    cluster: Cluster,
    mqtt: SocketAddr,
    coap: SocketAddr,
}

impl Core {
    async fn start(release: &Release, program: &Path, store: &Store, features: Features) -> Self {
        let mqtt = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let coap = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let mut plan = Plan { program: program.to_owned(), ..Plan::new(1) }.with(&SETTINGS);
        plan.sets.extend(store.settings());
        plan.sets.extend([format!("listen.mqtt={mqtt}"), format!("channel={}", channels(features))]);
        let operator = json!({"name": "tests", "secret": PUBLISH_KEY, "scopes": ["publish", "admin"]});
        plan.sets.push(format!("auth.key={}", json!([operator, site::key(), coap::key()])));
        plan.sets.push(format!("listen.coap={coap}"));
        plan.sets.push(format!("mqtt.packet_bytes={}", site::CORE_PACKET_BYTES));
        // Otherwise the edge node would wait for the former node that the data directory names.
        plan.sets.push("cluster.expect=1".to_owned());
        plan.sets.extend(features.has_scripts.then(|| scripts::LONG_CALL_TIME.to_owned()));
        Self { cluster: release.start(plan).await, mqtt, coap }
    }
}

fn channels(features: Features) -> Value {
    let unguarded = [
        json!({"pattern": "ticker:*", "kind": "ticker"}),
        json!({"pattern": "room:*", "kind": "room", "join": "anyone", "history": 3, "history_keep": "366d"}),
        json!({"pattern": "state:*", "kind": "state", "join": "anyone", "keep": "3660d"}),
        json!({"pattern": "doc:*", "kind": "doc", "join": "anyone", "write": "anyone"}),
        json!({"pattern": "device:*", "kind": "topic"}),
        json!({"pattern": "user:*", "kind": "topic", "offline_messages": 10}),
        json!({"pattern": "hall:*", "kind": "topic", "join": "anyone", "write": "anyone"}),
    ];
    features.has_scripts.then(scripts::channel).into_iter().chain(unguarded).collect()
}

/// Lets a release fill a store, and puts the backup and its answers into a folder.
pub(super) async fn write(release: &Release, program: &Path, kind: StoreKind, folder: &Path) {
    let store = Store::empty(kind).await;
    let mut core = Core::start(release, program, &store, Features { has_scripts: true }).await;
    let node = &core.cluster.nodes[0];
    let mut seen = json!({});

    // Imports come first, because a cluster refuses them while a node is absent.
    seen["signs"] = signs::write(node).await;
    seen["imports"] = imports::write(node).await;
    market::write_removal(node).await;
    auctions::write(node).await;
    if kind == StoreKind::Embedded {
        seen["inherited"] = nodes::write_departures(&core.cluster).await;
        nodes::write(&core.cluster).await;
    }

    seen["market"] = market::write(node).await;
    seen["room"] = topics::write_room(node).await;
    topics::write_state(node).await;
    topics::write_document(node).await;
    mqtt::write(core.mqtt).await;
    seen["trades"] = trades::write(node).await;
    seen["scripts"] = scripts::write(node).await;
    site::write(node, &folder.join(SITE_FOLDER)).await;
    seen["coap_token"] = coap::write(core.coap).await.into();
    halts::write(node).await;
    seen["summaries"] = summaries::write(node).await;

    core.cluster.nodes[0].drain().await;
    core.cluster.assert_no_errors();
    store.back_up(folder).await;
    seen::save(folder, &seen);
}

/// A node of this version on a copy of the data that `write` has left.
pub(super) struct Opened {
    core: Core,
    store: Store,
    site_folder: PathBuf,
    seen: Value,
}

impl Opened {
    pub(super) async fn start(release: &Release, kind: StoreKind, folder: &Path) -> Self {
        let store = Store::restore(kind, folder).await;
        store.expect_readable().await;
        if release.is_at_least("0.7.0") {
            assert_eq!(store.format().await, signs::format(kind));
        }

        let features = Features { has_scripts: scripts::can_run().await };
        let core = Core::start(release, &binary(), &store, features).await;
        Self { core, store, site_folder: folder.join(SITE_FOLDER), seen: seen::load(folder) }
    }

    pub(super) async fn expect_all(&self, release: &Release) {
        self.expect_values(release).await;
        if release.is_at_least("0.4.0") {
            self.expect_site(release).await;
            self.expect_scripts().await;
        }
    }

    /// Everything except the site and the scripts.
    pub(super) async fn expect_values(&self, release: &Release) {
        let node = &self.core.cluster.nodes[0];
        market::expect(node, &self.seen["market"]).await;
        topics::expect_room(node, &self.seen["room"]).await;
        topics::expect_state(node).await;
        topics::expect_document(node).await;
        mqtt::expect(self.core.mqtt).await;
        if matches!(self.store, Store::Embedded(_)) {
            nodes::expect(node).await;
        }
        if release.is_at_least("0.4.0") {
            trades::expect(node, &self.seen["trades"]).await;
            coap::expect(self.core.coap, self.seen["coap_token"].as_str().unwrap()).await;
        }
        if release.is_at_least("0.5.0") {
            imports::expect(node, &self.seen["imports"]).await;
            market::expect_removal(node).await;
            auctions::expect(node).await;
            if matches!(self.store, Store::Embedded(_)) {
                nodes::expect_departures(node, &self.seen["inherited"]).await;
            }
        }
        if release.is_at_least("0.6.0") {
            halts::expect(node).await;
        }
        if release.is_at_least("0.7.0") {
            signs::expect(node, &self.seen["signs"]).await;
            summaries::expect(node, &self.seen["summaries"]).await;
        }
        self.expect_no_errors().await;
    }

    pub(super) async fn expect_site(&self, release: &Release) {
        site::expect(&self.core.cluster.nodes[0], self.core.mqtt, &self.site_folder).await;
        if release.is_at_least("0.5.0") {
            site::expect_limits(&binary(), &self.site_folder).await;
        }
        self.expect_no_errors().await;
    }

    pub(super) async fn expect_scripts(&self) {
        let site = Site::start(&binary(), &self.site_folder, None).await;
        scripts::expect_current_version(&site.node).await;
        scripts::expect(&self.core.cluster.nodes[0], &self.seen["scripts"]).await;
        self.expect_no_errors().await;
    }

    async fn expect_no_errors(&self) {
        assert_eq!(self.core.cluster.sum("tickwire_store_unreadable_total", "").await, 0);
        self.core.cluster.assert_no_errors();
    }
}
