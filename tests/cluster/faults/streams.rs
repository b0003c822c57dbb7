//! A gRPC stream of batches whose symbols belong to other nodes.

use std::time::Duration;

use futures_util::{FutureExt as _, stream};
use tickwire_proto::v1::{self as pb, market_service_client::MarketServiceClient};
use tickwire_tests::{
    PUBLISH_KEY, Signal,
    cluster::{Cluster, Node, Plan},
    eventually, soon,
};
use tokio::{sync::mpsc, time::timeout};
use tonic::{Request, Streaming, transport::Endpoint};

/// So many symbols give each node some.
const SYMBOLS: u32 = 40;

struct Publisher {
    batches: mpsc::Sender<pb::PublishRequest>,
    answers: Streaming<pb::PublishResponse>,
    sent: i64,
}

impl Publisher {
    async fn connect(node: &Node, window_bytes: Option<u32>) -> Self {
        let endpoint = Endpoint::from_shared(format!("http://{}", node.place.grpc)).unwrap();
        let channel = endpoint.initial_stream_window_size(window_bytes).connect().await.unwrap();
        let (batches, mut queued) = mpsc::channel(64);
        let mut request = Request::new(stream::poll_fn(move |context| queued.poll_recv(context)));
        request.metadata_mut().insert("authorization", format!("Bearer {PUBLISH_KEY}").parse().unwrap());

        let answers = MarketServiceClient::new(channel).publish_acked(request).await.unwrap().into_inner();
        Self { batches, answers, sent: 0 }
    }

    /// Sends a quote of each symbol. An owner would reject one that a later one has overtaken, for its `ts`.
    async fn send(&mut self) {
        self.sent += 1;
        let ts = 1_700_000_000_000 + self.sent;
        let quote = |number| pb::Quote { symbol: format!("S{number}"), bid: "1".into(), ts, ..Default::default() };
        self.batches.send(pb::PublishRequest { quotes: (0..SYMBOLS).map(quote).collect() }).await.unwrap();
    }

    async fn expect_accepted(&mut self) {
        let answer = soon("an answer", self.answers.message()).await.unwrap().unwrap();
        assert_eq!(answer.accepted, u64::from(SYMBOLS), "{answer:?}");
    }
}

async fn start(nodes: usize) -> (Cluster, Publisher) {
    let cluster = Cluster::start(Plan::new(nodes).with(&["market.attract_max=0"])).await;
    let mut publisher = Publisher::connect(&cluster.nodes[0], None).await;
    publisher.send().await;
    publisher.expect_accepted().await;
    (cluster, publisher)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: must end before a forwarded quote times out"]
async fn later_batch_does_not_wait_for_the_answer_to_an_earlier_one() {
    let (cluster, mut publisher) = start(2).await;
    let ingested = async || cluster.nodes[0].metric("tickwire_quotes_ingested_total", "").await;
    cluster.nodes[1].signal(Signal::STOP);

    for _ in 0..3 {
        let before = ingested().await;
        publisher.send().await;
        eventually("the entrance takes its own symbols", async || (ingested().await > before).then_some(())).await;
    }
    assert!(publisher.answers.message().now_or_never().is_none(), "the stream has waited for an answer");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn unanswered_batches_keep_their_order_while_symbols_move() {
    let (mut cluster, mut publisher) = start(3).await;
    for _ in 0..20 {
        publisher.send().await;
    }

    cluster.nodes[2].signal(Signal::TERM);
    while cluster.nodes[2].has_ended().is_none() {
        publisher.send().await;
        publisher.expect_accepted().await;
    }

    for _ in 0..20 {
        publisher.expect_accepted().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn client_that_reads_no_responses_holds_up_no_moved_symbol() {
    let (mut cluster, mut publisher) = start(2).await;
    let mut stalled = Publisher::connect(&cluster.nodes[0], Some(1)).await;

    // It sends until the node has stopped reading, with batches on their way to the owner.
    while timeout(Duration::from_secs(1), stalled.send()).await.is_ok() {}
    cluster.nodes[1].signal(Signal::TERM);
    eventually("the owner has left", async || cluster.nodes[1].has_ended()).await;

    publisher.sent = stalled.sent;
    publisher.send().await;
    publisher.expect_accepted().await;
}
