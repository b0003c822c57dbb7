//! The limits of own metrics, and traces across nodes.

use std::{sync::Arc, time::Duration};

use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_server::{TraceService, TraceServiceServer},
    },
    trace::v1::Span,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tickwire::{App, Call, Node};
use tickwire_testing::{eventually, start, start_with};
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tonic::{
    Request, Response, Status,
    transport::{Server, server::TcpIncoming},
};

#[derive(Serialize, Deserialize)]
struct Work;

impl Call for Work {
    const NAME: &'static str = "work";
    type Answer = ();
}

fn app() -> App<Node> {
    App::new(async |node| Ok(node)).call(async |node, Work| node.span("inner", async { Ok(()) }).await)
}

#[tokio::test]
async fn metrics_that_would_damage_the_page_or_fill_the_memory_are_left_out() {
    let cluster = start(1, app).await;
    let node = cluster.value(0);
    node.gauge("own_depth").label("b", "1").label("a", "2").set(5.0);
    node.gauge("own_depth").label("a", "2").label("b", "1").add(-1.0);
    node.counter("own_depth").add(1);
    node.counter("process_own_total").add(1);
    for number in 0..10_000 {
        node.counter("own_total").label("number", number.to_string()).add(1);
    }
    for (series, expected) in [
        (r#"own_depth{a="2",b="1"}"#, Some(4.0)),
        ("own_depth", None),
        ("process_own_total", None),
        (r#"own_total{number="9998"}"#, Some(1.0)),
        (r#"own_total{number="9999"}"#, None),
    ] {
        assert_eq!(cluster.metric(0, series).await, expected, "{series}");
    }
    cluster.stop().await;
}

#[derive(Clone, Default)]
struct Collector(Arc<Mutex<Vec<Span>>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let scopes = request.into_inner().resource_spans.into_iter().flat_map(|resource| resource.scope_spans);
        self.0.lock().extend(scopes.flat_map(|scope| scope.spans));
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

#[tokio::test]
async fn trace_continues_in_calls_on_other_nodes() {
    let collector = Collector::default();
    let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let endpoint = format!("otel.endpoint=http://{}", incoming.local_addr().unwrap());
    let serve = Server::builder().add_service(TraceServiceServer::new(collector.clone())).serve_with_incoming(incoming);
    let _collecting = AbortOnDropHandle::new(TaskTracker::new().spawn(serve));
    let cluster = start_with(3, &[&endpoint, "otel.sample=1"], app).await;
    let node = cluster.value(0);
    node.span("outer", node.call_others(&Work, Duration::from_secs(30))).await;
    eventually("all spans arrive", async || collector.0.lock().len() == 5).await;
    let spans = collector.0.lock().clone();
    let parent = |span: &Span| spans.iter().find(|it| it.span_id == span.parent_span_id).map(|it| it.name.as_str());
    let mut tree: Vec<_> = spans.iter().map(|span| (parent(span), span.name.as_str())).collect();
    tree.sort_unstable();
    let (call, inner) = ((Some("outer"), "work"), (Some("work"), "inner"));
    assert_eq!(tree, [(None, "outer"), call, call, inner, inner]);
    assert!(spans.iter().all(|span| span.trace_id == spans[0].trace_id));
    cluster.stop().await;
}

#[tokio::test]
async fn operators_learn_that_a_program_has_its_own_recorder() {
    // A recorder belongs to the whole process, so the test runs again in a new one.
    if std::env::var_os("OWN_RECORDER").is_none() {
        let mut again = tokio::process::Command::new(std::env::current_exe().unwrap());
        let output = again.arg("program_has_its_own_recorder").env("OWN_RECORDER", "1").output().await.unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        return assert!(printed.contains("1 passed"), "{printed}");
    }
    metrics::set_global_recorder(metrics::NoopRecorder).unwrap();
    let cluster = start(1, tickwire_examples::chat::app).await;
    let problems = cluster.observe(0, "nodes").await[0]["problems"].to_string();
    assert!(problems.contains("metrics: the program has installed its own recorder"), "{problems}");
    cluster.stop().await;
}
