//! Traces over OTLP, received by a collector of the test.

use std::{net::SocketAddr, process::Stdio, sync::Arc};

use futures_util::{SinkExt as _, StreamExt as _};
use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_server::{TraceService, TraceServiceServer},
    },
    common::v1::{AnyValue, KeyValue, any_value::Value as Attribute},
};
use serde_json::json;
use tickwire_tests::{
    PUBLISH_KEY, binary,
    cluster::{Cluster, Plan, free_port},
    command, eventually, ready_addresses,
};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    sync::Mutex,
};
use tokio_tungstenite::{connect_async, tungstenite::Message};
use tonic::{Request, Response, Status, transport::Server};

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";

/// A span, and the node that has sent it.
#[derive(Debug, Clone)]
struct Received {
    node: String,
    service: Option<Attribute>,
    /// The header `authorization` of its request.
    key: Option<String>,
    name: String,
    trace: String,
    id: Vec<u8>,
    parent: Vec<u8>,
    sockets: Option<i64>,
}

#[derive(Debug, Clone, Default)]
struct Collector {
    spans: Arc<Mutex<Vec<Received>>>,
    /// The answers to the first requests, from the last one backwards.
    refusals: Arc<Mutex<Vec<Result<ExportTracePartialSuccess, Status>>>>,
}

fn attribute(attributes: &[KeyValue], key: &str) -> Option<Attribute> {
    let found = attributes.iter().find(|attribute| attribute.key == key)?;
    found.value.clone().and_then(|AnyValue { value }| value)
}

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        if let Some(refusal) = self.refusals.lock().await.pop() {
            return refusal.map(|partial| Response::new(ExportTraceServiceResponse { partial_success: Some(partial) }));
        }
        let key = request.metadata().get("authorization").map(|key| key.to_str().unwrap().to_owned());
        let mut received = self.spans.lock().await;
        for of_node in request.into_inner().resource_spans {
            let attributes = of_node.resource.unwrap_or_default().attributes;
            let Some(Attribute::StringValue(node)) = attribute(&attributes, "service.instance.id") else { continue };
            for span in of_node.scope_spans.into_iter().flat_map(|scope| scope.spans) {
                let sockets = match attribute(&span.attributes, "sockets") {
                    Some(Attribute::IntValue(sockets)) => Some(sockets),
                    _ => None,
                };
                let trace = span.trace_id.iter().map(|byte| format!("{byte:02x}")).collect();
                let (node, name, id, parent) = (node.clone(), span.name, span.span_id, span.parent_span_id);
                let service = attribute(&attributes, "service.name");
                received.push(Received { node, service, key: key.clone(), name, trace, id, parent, sockets });
            }
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

#[tokio::test]
async fn trace_of_a_quote_leads_to_the_sockets_of_all_nodes() {
    let collector = Collector::default();
    let port = free_port();
    let service = TraceServiceServer::new(collector.clone());
    let server = Server::builder().add_service(service).serve(([127, 0, 0, 1], port).into());
    let test = async {
        let endpoint = format!("otel.endpoint=http://127.0.0.1:{port}");
        let plan = Plan { balancer: None, ..Plan::new(2).with(&[&endpoint, "otel.sample=0"]) };
        let cluster = Cluster::start(plan).await;
        let mut sockets = Vec::new();
        for node in &cluster.nodes {
            let url = node.url("/socket/websocket?vsn=2.0.0").replace("http:", "ws:");
            let (mut socket, _) = connect_async(url).await.unwrap();
            let join = json!(["1", "1", "ticker:EURUSD", "phx_join", {}]).to_string();
            socket.send(Message::text(join)).await.unwrap();
            socket.next().await.unwrap().unwrap();
            sockets.push(socket);
        }
        let publish = async |parent: Option<String>| {
            let quotes = json!([{"symbol": "EURUSD", "bid": 1, "ask": 2}]);
            let request = reqwest::Client::new().post(cluster.nodes[0].url("/v1/quotes")).bearer_auth(PUBLISH_KEY);
            let request = parent.into_iter().fold(request, |request, parent| request.header("traceparent", parent));
            assert_eq!(request.json(&quotes).send().await.unwrap().status(), 202);
        };
        // A caller without the header is traced only by chance, and here never.
        publish(None).await;
        publish(Some(format!("00-{TRACE}-b7ad6b7169203331-01"))).await;
        let spans = eventually("both nodes have sent their spans", async || {
            let spans = collector.spans.lock().await.clone();
            (spans.len() >= 3).then_some(spans)
        })
        .await;
        assert!(spans.iter().all(|span| span.trace == TRACE), "{spans:#?}");
        assert!(
            spans.iter().all(|span| span.service == Some(Attribute::StringValue("tickwire".to_owned()))),
            "{spans:#?}"
        );
        let published = spans.iter().find(|span| span.name == "publish").unwrap();
        assert_eq!((published.node.as_str(), published.parent.len()), ("n1", 8));
        let mut delivered: Vec<_> = spans.iter().filter(|span| span.name == "deliver").collect();
        delivered.sort_by(|one, other| one.node.cmp(&other.node));
        assert!(delivered.iter().all(|span| span.parent == published.id && span.sockets == Some(1)), "{spans:#?}");
        assert_eq!(delivered.iter().map(|span| span.node.as_str()).collect::<Vec<_>>(), ["n1", "n2"]);
    };
    tokio::select! {
        () = test => {}
        ended = server => panic!("the collector has ended: {ended:?}"),
    }
}

/// A node that traces every request.
struct TracedNode {
    http: SocketAddr,
    admin: SocketAddr,
    client: reqwest::Client,
}

impl TracedNode {
    /// Runs a test with a collector, and a node that has these environment variables.
    async fn run(collector: &Collector, variables: &[(&str, &str)], test: impl AsyncFnOnce(Self)) {
        tickwire_trust::install_crypto_provider();
        let port = free_port();
        let service = TraceServiceServer::new(collector.clone());
        let server = Server::builder().add_service(service).serve(([127, 0, 0, 1], port).into());
        let folder = tempfile::tempdir().unwrap();
        let mut node = command(binary());
        node.arg("serve").env("XDG_RUNTIME_DIR", folder.path()).envs(variables.iter().copied());
        node.arg("--set=listen={http='127.0.0.1:0', grpc='127.0.0.1:0', admin='127.0.0.1:0'}");
        node.args(["--set=store.kind=none", "--set=auth.publish=open", "--set=otel.sample=1", "--set=log.format=json"]);
        node.arg(format!("--set=otel.endpoint=http://127.0.0.1:{port}"));
        let mut node = node.stderr(Stdio::piped()).spawn().unwrap();
        let mut log = BufReader::new(node.stderr.take().unwrap()).lines();
        let [http, _, admin] = loop {
            if let Some(addresses) = ready_addresses(&log.next_line().await.unwrap().expect("the node has ended")) {
                break addresses;
            }
        };
        tokio::select! {
            biased;
            ended = server => panic!("the collector has ended: {ended:?}"),
            () = test(Self { http, admin, client: reqwest::Client::new() }) => {}
        }
    }

    async fn publish(&self, parent: &str) {
        let request = self.client.post(format!("http://{}/v1/quotes", self.http)).header("traceparent", parent);
        assert_eq!(request.json(&json!({"symbol": "A", "bid": 1})).send().await.unwrap().status(), 202);
    }

    /// Waits until the node has counted this many spans with an outcome.
    async fn counts(&self, outcome: &str, spans: u32) {
        let line = format!("tickwire_spans_total{{outcome=\"{outcome}\"}} {spans}");
        eventually(&line, async || {
            let metrics = self.client.get(format!("http://{}/metrics", self.admin)).send().await.unwrap();
            metrics.text().await.unwrap().lines().any(|found| found == line).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn request_that_its_caller_has_not_sampled_is_not_traced() {
    let collector = Collector::default();
    TracedNode::run(&collector, &[], async |node| {
        node.publish(&format!("00-{TRACE}-b7ad6b7169203331-00")).await;
        // This header is not valid, so the request begins a new trace.
        node.publish(&format!("00-{}-b7ad6b7169203331-01", TRACE.to_uppercase())).await;
        node.counts("recorded", 1).await;
        node.counts("sent", 1).await;
        let spans = collector.spans.lock().await;
        assert!(spans[0].trace != TRACE && spans[0].parent.is_empty(), "{spans:#?}");
    })
    .await;
}

#[tokio::test]
async fn spans_count_by_the_answer_of_the_collector() {
    let rejected = ExportTracePartialSuccess { rejected_spans: 1, error_message: "over quota".to_owned() };
    let refusals = vec![Err(Status::unavailable("restarting")), Err(Status::unauthenticated("no key")), Ok(rejected)];
    let collector = Collector { refusals: Arc::new(refusals.into()), ..Collector::default() };
    TracedNode::run(&collector, &[], async |node| {
        for failed in [1, 2] {
            node.publish("").await;
            node.counts("failed", failed).await;
            node.counts("sent", 0).await;
        }
        // A temporary failure is followed by another attempt.
        node.publish("").await;
        node.counts("sent", 1).await;
        node.counts("failed", 2).await;
    })
    .await;
}

#[tokio::test]
async fn variables_of_opentelemetry_apply() {
    let collector = Collector::default();
    let variables = [
        ("OTEL_SERVICE_NAME", "quotes"),
        ("OTEL_RESOURCE_ATTRIBUTES", "service.instance.id=pod-7,service.name=other"),
        ("OTEL_EXPORTER_OTLP_HEADERS", "x-team=a, Authorization=Bearer%20key"),
    ];
    TracedNode::run(&collector, &variables, async |node| {
        node.publish("").await;
        node.counts("sent", 1).await;
        let span = &collector.spans.lock().await[0];
        assert_eq!(span.service, Some(Attribute::StringValue("quotes".to_owned())));
        assert_eq!((span.node.as_str(), span.key.as_deref()), ("pod-7", Some("Bearer key")));
    })
    .await;
}
