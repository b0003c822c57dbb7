//! A message that cannot be decoded is counted, and the rest of its batch is applied once.

use metrics_exporter_prometheus::PrometheusBuilder;
use parking_lot::Mutex;
use tickwire_pubsub::{Broadcast, Sink, Topic, metrics::SKIPPED};
use tickwire_runtime::telemetry::Counters;

use super::*;

const GARBAGE: Bytes = Bytes::from_static(b"\xff\xff");

/// Passes a batch of the node `n1` to `n0`. Returns how many messages were skipped.
fn receive(cluster: &TestCluster, lane: Lane, part: Part, batch: &[Bytes]) -> u64 {
    let handler = PeerMessageHandler::new(&cluster.nodes[0].node);
    let recorder = PrometheusBuilder::new().build_recorder();
    let received =
        metrics::with_local_recorder(&recorder, || handler.messages(&cluster.nodes[1].id, lane, part, batch));
    received.expect("the link stays");
    Counters::whole(Counters::new(recorder.handle().render()).sum(SKIPPED))
}

fn encoded(message: impl prost::Message) -> Bytes {
    message.encode_to_vec().into()
}

#[derive(Debug, Default)]
struct Payloads(Mutex<Vec<Bytes>>);

impl Sink for Payloads {
    fn deliver(&self, batch: &[Arc<Broadcast>]) {
        self.0.lock().extend(batch.iter().map(|message| message.payload.bytes().clone()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broadcasts_around_bad_ones_are_delivered_once() {
    let cluster = TestCluster::start(2, &[]).await;
    let pubsub = &cluster.nodes[0].node.pubsub;
    let payloads = Arc::new(Payloads::default());
    let _subscription = pubsub.subscribe(&Topic::new("hall:1").unwrap(), pubsub.attach(payloads.clone()));
    let good = |payload: &'static str| pb::Broadcast {
        topic: "hall:1".into(),
        event: "news".into(),
        payload: payload.into(),
        class: pb::Class::Lossless.into(),
        ..pb::Broadcast::default()
    };
    // Each bad message fails in another step of the decoding.
    let batch = [
        encoded(good("1")),
        GARBAGE,
        encoded(good("2")),
        encoded(pb::Broadcast { topic: GARBAGE, ..good("0") }),
        encoded(pb::Broadcast { class: 99, ..good("0") }),
        encoded(pb::Broadcast { class: 99, pass_to: vec![7], ..good("0") }),
        encoded(good("3")),
    ];
    assert_eq!(receive(&cluster, Lane::Publish, Part::PubSub, &batch), 4);
    assert_eq!(*payloads.0.lock(), ["1", "2", "3"]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interest_beside_an_invalid_topic_is_applied() {
    let cluster = TestCluster::start(2, &[]).await;
    cluster.settle().await;
    let interest = pb::Interest { add: vec![GARBAGE, "hall:1".into()], ..pb::Interest::default() };
    assert_eq!(receive(&cluster, Lane::Control, Part::PubSub, &[GARBAGE, encoded(interest)]), 2);
    assert!(cluster.nodes[0].node.pubsub.wants(&Topic::new("hall:1").unwrap()));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn presence_after_a_bad_message_is_applied() {
    let cluster = TestCluster::start(2, &[]).await;
    cluster.settle().await;
    let entry =
        pb::PresenceEntry { version: 1, topic: "hall:1".into(), key: "ann".into(), meta: "{}".into(), previous: 0 };
    let slice = pb::PresenceSlice { version: 1, entries: vec![entry], ..pb::PresenceSlice::default() };
    let message = pb::PresenceMessage { body: Some(pb::presence_message::Body::Slice(slice)) };
    assert_eq!(receive(&cluster, Lane::Presence, Part::Presence, &[GARBAGE, encoded(message)]), 1);
    assert_eq!(cluster.nodes[0].node.presence.count(&Topic::new("hall:1").unwrap()).entries, 1);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn market_and_server_read_on_after_a_bad_message() {
    let cluster = TestCluster::start(2, &[]).await;
    for part in [Part::Market, Part::Server] {
        assert_eq!(receive(&cluster, Lane::Control, part, &[GARBAGE, GARBAGE]), 2, "{part:?}");
    }
    cluster.end().await;
}
