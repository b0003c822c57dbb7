//! The folder of an edge node, and the position of its queue in the store of the core.

use std::{
    fs,
    net::{SocketAddr, TcpListener},
    path::Path,
};

use rumqttc::v5::mqttbytes::QoS;
use serde_json::{Value, json};
use tempfile::TempDir;
use tickwire_tests::{
    cluster::{Node, Place, free_port},
    eventually,
    folders::copy_folder,
};

use super::{mqtt::Device, scripts, topics};

const SECRET: &str = "the-secret-of-the-site-in-the-tests";
const TOPIC: &str = "hall/site/count";

/// The largest MQTT packet that the core accepts. The site itself would allow more.
pub(super) const CORE_PACKET_BYTES: usize = 8_192;

/// The key of the site in the settings of the core.
pub(super) fn key() -> Value {
    json!({"name": "plant", "secret": SECRET, "scopes": ["edge"], "allow": ["state:*"], "publish": ["hall/site/*"]})
}

/// An edge node on a copy of a folder.
pub(super) struct Site {
    pub(super) node: Node,
    mqtt: SocketAddr,
    folder: TempDir,
    /// Stands for the core while the line is cut, and never answers.
    _silent_core: TcpListener,
}

impl Site {
    /// Without a core, the line is cut.
    pub(super) async fn start(program: &Path, saved: &Path, core: Option<&Node>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("edge");
        copy_folder(saved, &path);
        let key_file = folder.path().join("key");
        fs::write(&key_file, SECRET).unwrap();
        let silent_core = TcpListener::bind("127.0.0.1:0").unwrap();
        let uplink = core.map_or_else(|| silent_core.local_addr().unwrap(), |core| core.place.grpc);
        let mqtt = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let settings = vec![
            format!(r#"edge.core=["http://{uplink}"]"#),
            format!("edge.key_file={}", key_file.display()),
            format!("edge.path={}", path.display()),
            format!("edge.follow={}", json!(["state:board", scripts::GUARDED])),
            format!("listen.mqtt={mqtt}"),
            "drain.delay=0s".to_owned(),
            "drain.spread=100ms".to_owned(),
            scripts::LONG_CALL_TIME.to_owned(),
        ];
        let node = Node::new("site", Place::free(), None, settings, folder.path());
        let mut site = Self { node, mqtt, folder, _silent_core: silent_core };
        site.node.program = program.to_owned();
        site.node.spawn();
        site.node.ready().await;
        site
    }

    async fn send(&self, payloads: &[&str]) {
        let mut counter = Device::connect(self.mqtt, "counter").await;
        for payload in payloads {
            counter.publish(TOPIC, QoS::AtLeastOnce, false, payload).await;
        }
        counter.disconnect().await;
    }

    async fn expect_confirmed(&self, count: f64) {
        eventually(&format!("the core confirms {count} messages"), async || {
            (self.node.metric("tickwire_edge_messages_total", r#""sent""#).await == count).then_some(())
        })
        .await;
    }

    async fn stop(&mut self) {
        self.node.drain().await;
        assert_eq!(self.node.errors(), Vec::<String>::new());
    }

    async fn stop_and_save(mut self, saved: &Path) {
        self.stop().await;
        fs::remove_dir_all(saved).unwrap();
        copy_folder(&self.folder.path().join("edge"), saved);
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("--- site\n{}", self.node.log_tail());
        }
    }
}

/// Leaves a queue in which the messages 1 and 2 are confirmed, 3 has reached the core without a confirmation, and 4 and 5 were never sent.
pub(super) async fn write(core: &Node, saved: &Path) {
    fs::create_dir(saved).unwrap();
    let site = Site::start(&core.program, saved, Some(core)).await;
    topics::expect_state(&site.node).await;
    scripts::expect_current_version(&site.node).await;
    site.send(&["1", "2"]).await;
    site.expect_confirmed(2.0).await;
    site.stop_and_save(saved).await;

    let site = Site::start(&core.program, saved, None).await;
    site.send(&["3"]).await;
    site.stop_and_save(saved).await;

    // This folder is not saved, so the confirmation is lost.
    let mut site = Site::start(&core.program, saved, Some(core)).await;
    site.expect_confirmed(1.0).await;
    site.stop().await;

    let site = Site::start(&core.program, saved, None).await;
    site.send(&["4", "5"]).await;
    site.stop_and_save(saved).await;
}

pub(super) async fn expect(core: &Node, broker: SocketAddr, saved: &Path) {
    // Without the line, the rules and the state can only come from the folder.
    let mut site = Site::start(&core.program, saved, None).await;
    topics::expect_state(&site.node).await;
    site.stop().await;

    let mut office = Device::connect(broker, "office").await;
    office.subscribe(TOPIC, QoS::AtLeastOnce).await;
    let mut site = Site::start(&core.program, saved, Some(core)).await;
    site.send(&["6"]).await;
    for payload in ["4", "5", "6"] {
        office.expect(TOPIC, QoS::AtLeastOnce, payload).await;
    }
    // The site has also sent 3, but not 1 and 2.
    site.expect_confirmed(4.0).await;
    site.stop().await;
}

/// During an outage, only the saved limits can tell the site that a message is too large for the core.
pub(super) async fn expect_limits(program: &Path, saved: &Path) {
    let mut site = Site::start(program, saved, None).await;
    site.send(&[&"x".repeat(CORE_PACKET_BYTES)]).await;
    assert!(site.node.metric("tickwire_edge_messages_total", r#""refused""#).await > 0.0);
    site.stop().await;
}
