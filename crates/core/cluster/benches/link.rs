//! The cost of a message between two nodes that share one thread. One core does the work of both nodes, so the results are their CPU time
//! together.
#![expect(clippy::disallowed_methods, reason = "tasks end with the benchmark")]

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use divan::{Bencher, counter::ItemsCount};
use futures_util::future::BoxFuture;
use tickwire_cluster::{Cluster, ClusterConfig, DiscoveryConfig, Secrets};
use tickwire_pubsub::{
    Broadcast, Epoch, Inbound, Lane, Members as _, NodeId, Part, Payload, Peers as _, ProtocolViolation, PubSub, Role,
    Sink, Stamp, Topic, View,
};
use tokio::{runtime::Runtime, sync::Notify};
use tokio_util::sync::CancellationToken;

/// The size of a typical broadcast with its topic and stamp.
const MESSAGE_BYTES: usize = 200;

/// The most messages on their way.
const WINDOW: u64 = 8_192;

fn main() {
    divan::main();
}

/// Counts received messages.
#[derive(Debug, Default)]
struct Count {
    received: AtomicU64,
    changed: Notify,
}

impl Count {
    fn add(&self, messages: usize) {
        self.received.fetch_add(messages as u64, Ordering::Relaxed);
        self.changed.notify_one();
    }
}

impl Sink for Count {
    fn deliver(&self, batch: &[Arc<Broadcast>]) {
        self.add(batch.len());
    }
}

/// Passes broadcasts to pubsub, and counts all other messages.
struct BenchInbound {
    linked: Notify,
    count: Arc<Count>,
    pubsub: PubSub,
}

impl Inbound for BenchInbound {
    fn linked(&self, peer: &NodeId) {
        self.pubsub.peer_up(peer);
        self.linked.notify_one();
    }

    fn unlinked(&self, _: &NodeId) {}

    fn messages(&self, from: &NodeId, lane: Lane, part: Part, batch: &[Bytes]) -> Result<(), ProtocolViolation> {
        if part == Part::PubSub {
            self.pubsub.receive_messages(from, lane, batch);
            return Ok(());
        }
        self.count.add(batch.len());
        Ok(())
    }

    fn request(&self, _: &NodeId, _: Lane, _: Part, request: Bytes) -> BoxFuture<'static, Bytes> {
        Box::pin(std::future::ready(request))
    }

    fn view_changed(&self, _: &Arc<View>) {}
}

struct Pair {
    runtime: Runtime,
    sender: Cluster,
    pubsub: PubSub,
    to: NodeId,
    inbound: Arc<BenchInbound>,
}

async fn node(name: &str, seeds: &[SocketAddr]) -> (Cluster, Arc<BenchInbound>) {
    let config = ClusterConfig {
        node: NodeId::new(name, 1),
        zone: "".into(),
        version: "0.0.0",
        listen: SocketAddr::from(([127, 0, 0, 1], 0)),
        advertise: None,
        secrets: Secrets::new("bench", None, None),
        tls: None,
        discovery: DiscoveryConfig::Static { seeds: seeds.iter().map(ToString::to_string).collect() },
        poll_interval: Duration::from_secs(10),
        join_timeout: Duration::from_secs(1),
    };
    let cluster = Cluster::bind(config).await.expect("a free port");
    let pubsub = PubSub::new(Arc::new(cluster.clone()));
    let inbound = Arc::new(BenchInbound { linked: Notify::new(), count: Arc::default(), pubsub });
    let run = cluster.clone().run(Arc::clone(&inbound) as Arc<dyn Inbound>, CancellationToken::new());
    drop(tokio::runtime::Handle::current().spawn(run));
    (cluster, inbound)
}

impl Pair {
    fn new() -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let (sender, pubsub, to, inbound) = runtime.block_on(async {
            let (receiver, inbound) = node("b", &[]).await;
            let (sender, sender_inbound) = node("a", &[receiver.address()]).await;
            tokio::join!(sender_inbound.linked.notified(), inbound.linked.notified());
            (sender, sender_inbound.pubsub.clone(), receiver.local().clone(), inbound)
        });
        Self { runtime, sender, pubsub, to, inbound }
    }

    /// Sends messages in bursts and waits until all have arrived.
    fn send(&self, messages: u64, burst: u64, mut send: impl FnMut(u64)) {
        let (count, before) = (&self.inbound.count, self.inbound.count.received.load(Ordering::Relaxed));
        self.runtime.block_on(async {
            for sent in (0..messages).step_by(usize::try_from(burst).expect("small")) {
                send(burst);
                tokio::task::yield_now().await;
                while sent + burst - (count.received.load(Ordering::Relaxed) - before) > WINDOW {
                    count.changed.notified().await;
                }
            }
            while count.received.load(Ordering::Relaxed) - before < messages {
                count.changed.notified().await;
            }
        });
    }
}

/// Updates of 500 symbols, from the publisher at one node to a subscriber at the other.
#[divan::bench(args = [1, 16, 128], sample_count = 20, sample_size = 1)]
fn broadcast(bencher: Bencher<'_, '_>, burst: u64) {
    const MESSAGES: u64 = 65_536;
    let pair = Pair::new();
    let topics: Vec<_> =
        (0..500).map(|symbol| Topic::new(&format!("ticker:BENCH.{symbol:05}")).expect("short")).collect();
    let there = &pair.inbound.pubsub;
    let sink = there.attach(Arc::clone(&pair.inbound.count) as Arc<dyn Sink>);
    let _subscriptions: Vec<_> = topics.iter().map(|topic| there.subscribe(topic, sink)).collect();
    pair.runtime.block_on(async {
        while !topics.iter().all(|topic| pair.pubsub.wants(topic)) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });
    let payload = Payload::Json(Bytes::from(vec![b'x'; MESSAGE_BYTES]));
    let (event, epoch, mut number) = (Arc::<str>::from("update"), Epoch { clock: 1, incarnation: 1, node: 1 }, 0);
    let mut next = || {
        let topic = topics[number % topics.len()].clone();
        let stamp = Stamp { epoch, seq: (number / topics.len()) as u64 + 1 };
        number += 1;
        Arc::new(Broadcast::latest(topic, Arc::clone(&event), payload.clone(), Role::Update, stamp, Instant::now()))
    };
    let mut publish = |burst| pair.pubsub.broadcast(&(0..burst).map(|_| next()).collect::<Vec<_>>());
    bencher.counter(ItemsCount::new(MESSAGES)).bench_local(|| pair.send(MESSAGES, burst, &mut publish));
}

/// Messages that the receiver does not decode.
#[divan::bench(args = [1, 16, 256], sample_count = 10, sample_size = 1)]
fn publish(bencher: Bencher<'_, '_>, burst: u64) {
    const MESSAGES: u64 = 16_384;
    let (pair, message) = (Pair::new(), Bytes::from(vec![b'x'; MESSAGE_BYTES]));
    let send = |burst| {
        for _ in 0..burst {
            pair.sender.send(&pair.to, Lane::Publish, Part::Server, message.clone()).expect("room");
        }
    };
    bencher.counter(ItemsCount::new(MESSAGES)).bench_local(|| pair.send(MESSAGES, burst, send));
}

/// One request at a time on an idle link.
#[divan::bench(sample_count = 100, sample_size = 10)]
fn request(bencher: Bencher<'_, '_>) {
    let (pair, message) = (Pair::new(), Bytes::from(vec![b'x'; MESSAGE_BYTES]));
    let ask = || pair.sender.request(&pair.to, Lane::Ingest, Part::Market, message.clone(), Duration::from_secs(9));
    bencher.bench_local(|| pair.runtime.block_on(ask()).expect("an answer"));
}
