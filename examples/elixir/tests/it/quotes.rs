//! Work on quotes and computations, on three nodes.

use std::{
    collections::BTreeMap,
    sync::{Arc, Condvar, Mutex},
    time::Duration,
};

use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_server::{TraceService, TraceServiceServer},
    },
    trace::v1::Span,
};
use serde_json::Value;
use tickwire::{App, Error, Node, Update, json};
use tickwire_examples::aggregator;
use tickwire_testing::{Cluster, eventually, start, start_with};
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tonic::{
    Request, Response, Status,
    transport::{Server, server::TcpIncoming},
};

/// The function of a [`Probe`] panics at this price, returns an error at the next one, and so on.
const PANIC: f64 = 101.0;
const ERROR: f64 = 102.0;
/// It waits until the test opens the gate.
const BLOCK: f64 = 103.0;
/// It takes longer than the market waits for a state in one attempt.
const SLOW: f64 = 104.0;

/// The calls of all nodes, by symbol.
#[derive(Default)]
struct Probe {
    calls: Mutex<BTreeMap<String, Vec<Called>>>,
    is_open: Mutex<bool>,
    opened: Condvar,
}

#[derive(Debug, Clone)]
struct Called {
    node: usize,
    /// The state: the number of updates so far.
    total: u64,
    update: Update,
}

impl Probe {
    fn app(self: &Arc<Self>) -> App<Node> {
        let probe = Arc::clone(self);
        let app = App::new(async |node| Ok(node));
        app.quotes("probe", "EUR*", move |node, total: &mut u64, update| probe.call(node, total, update))
    }

    fn call(&self, node: &Node, total: &mut u64, update: &Update) -> Result<(), Error> {
        *total += update.n();
        let called = Called { node: node.name()[1..].parse()?, total: *total, update: update.clone() };
        self.calls.lock().unwrap().entry(update.symbol().to_owned()).or_default().push(called);
        let price = update.price().unwrap();
        assert!(price != PANIC, "on purpose");
        if price == BLOCK || price == SLOW {
            let time = Duration::from_millis(if price == SLOW { 1_300 } else { 60_000 });
            drop(self.opened.wait_timeout_while(self.is_open.lock().unwrap(), time, |is_open| !*is_open));
        }
        if price == ERROR { Err("no such rate".into()) } else { Ok(()) }
    }

    fn open(&self) {
        *self.is_open.lock().unwrap() = true;
        self.opened.notify_all();
    }

    /// Waits for the call with this price.
    async fn called(&self, symbol: &str, price: f64) -> Called {
        let find =
            || self.calls.lock().unwrap().get(symbol)?.iter().find(|call| call.update.price() == Some(price)).cloned();
        eventually(&format!("a call for {symbol} at {price}"), async || find().is_some()).await;
        find().unwrap()
    }

    /// Publishes a quote, and waits for its call.
    async fn publish(&self, cluster: &Cluster<Node>, node: usize, symbol: &str, price: f64) -> Called {
        cluster.publish(node, quote(symbol, price)).await;
        self.called(symbol, price).await
    }
}

fn quote(symbol: &str, price: f64) -> Value {
    json!({"symbol": symbol, "last": price})
}

async fn row(cluster: &Cluster<Node>, node: usize, task: &str) -> Value {
    let rows = cluster.observe(0, "tasks").await;
    rows.into_iter().find(|row| row["task"] == task && row["node"] == format!("n{node}")).unwrap()
}

#[tokio::test]
async fn aggregator_continues_its_windows_while_nodes_come_and_go() {
    let mut cluster = start(3, aggregator::app).await;
    let symbols: Vec<_> = (0..12).map(|number| format!("EUR{number}")).collect();
    for (round, (price, fair)) in
        [(1.1, "1.10000"), (1.2, "1.15000"), (9.0, "5.05000"), (1.3, "1.30000")].iter().enumerate()
    {
        match round {
            1 => cluster.drain(0).await,
            2 => drop(cluster.add(aggregator::app()).await),
            3 => cluster.drain(1).await,
            _ => {}
        }
        cluster.publish(2, symbols.iter().map(|symbol| quote(symbol, *price)).collect()).await;
        let node = cluster.value(2);
        for symbol in &symbols {
            let latest = async || node.latest(&format!("{symbol}.FAIR")).await.ok()??.parse::<Value>().ok();
            let has_result = async || latest().await.is_some_and(|latest| latest["last"] == *fair);
            eventually(&format!("{symbol}.FAIR is {fair}"), has_result).await;
            assert_eq!(latest().await.unwrap()["last_size"], (round + 1).to_string());
        }
    }
    cluster.stop().await;
}

#[tokio::test]
async fn blocked_function_is_named_delays_no_client_and_gets_merged_updates() {
    let probe = Arc::<Probe>::default();
    let cluster = start(3, || probe.app()).await;
    let first = probe.publish(&cluster, 0, "EURUSD", BLOCK).await;
    assert!(first.update.is_first());
    let mut client = cluster.join(first.node, "ticker:EURUSD").await;
    for price in ["1.5", "1.9", "1.2", "1.4"] {
        cluster.publish(1, json!({"symbol": "EURUSD", "bid": price, "ask": price})).await;
        assert_eq!(client.receive("update").await["bid"], price);
    }
    eventually("the function is named", async || row(&cluster, first.node, "probe").await["state"] == "blocked").await;
    assert_eq!(cluster.metric(first.node, r#"tickwire_app_blocked{kind="quotes",name="probe"}"#).await, Some(1.0));
    probe.open();
    let Called { total, update, .. } = probe.called("EURUSD", 1.4).await;
    assert_eq!((total, update.n(), update.low(), update.high()), (5, 4, Some(1.2), Some(1.9)));
    assert_eq!((update.bid(), update.last(), update.is_first()), (Some(1.4), Some(BLOCK), false));
    let merged = r#"tickwire_app_updates_total{name="probe",outcome="merged"}"#;
    assert_eq!(cluster.metric(first.node, merged).await, Some(3.0));
    cluster.stop().await;
}

#[tokio::test]
async fn panic_resets_only_its_symbol_and_an_error_resets_nothing() {
    let probe = Arc::<Probe>::default();
    let cluster = start(3, || probe.app()).await;
    let symbols: Vec<_> = (0..8).map(|number| format!("EUR{number}")).collect();
    for symbol in &symbols {
        probe.publish(&cluster, 0, symbol, 1.0).await;
    }
    let node = probe.publish(&cluster, 0, "EUR0", PANIC).await.node;
    for symbol in &symbols {
        let Called { total, update, .. } = probe.publish(&cluster, 1, symbol, 2.0).await;
        assert_eq!((total, update.is_first()), if symbol == "EUR0" { (1, true) } else { (2, false) }, "{symbol}");
    }
    assert_eq!(row(&cluster, node, "probe").await["last_error"], "panic: on purpose");
    let panics = r#"tickwire_app_failures_total{kind="quotes",name="probe",cause="panic"}"#;
    assert_eq!(cluster.metric(node, panics).await, Some(1.0));
    probe.publish(&cluster, 0, "EUR0", ERROR).await;
    assert_eq!(probe.publish(&cluster, 0, "EUR0", 3.0).await.total, 3);
    assert_eq!(row(&cluster, node, "probe").await["last_error"], "EUR0: no such rate");
    cluster.stop().await;
}

#[tokio::test]
async fn state_of_a_slow_call_moves_in_a_drain_and_is_lost_in_a_crash() {
    let probe = Arc::<Probe>::default();
    let mut cluster = start(3, || probe.app()).await;
    let first = probe.publish(&cluster, 0, "EURUSD", SLOW).await.node;
    cluster.publish(0, quote("EURUSD", 1.0)).await;
    cluster.drain(first).await;
    let moved = probe.called("EURUSD", 1.0).await;
    assert!(moved.total == 2 && !moved.update.is_first(), "{moved:?}");
    let second = probe.publish(&cluster, (first + 1) % 3, "EURUSD", 2.0).await;
    assert_eq!(second.total, 3);
    cluster.kill(second.node).await;
    let last = 3 - first - second.node;
    let third = probe.publish(&cluster, last, "EURUSD", 3.0).await;
    assert!(third.total == 1 && third.update.is_first(), "{third:?}");
    let errors = r#"tickwire_app_failures_total{kind="quotes",name="probe",cause="error"}"#;
    assert_eq!(cluster.metric(last, errors).await, Some(0.0), "the node does not wait for the state of a dead one");
    cluster.stop().await;
}

#[tokio::test]
async fn own_quotes_and_other_symbols_cause_no_call_on_any_node() {
    let probe = Arc::<Probe>::default();
    let cluster = start(3, || probe.app()).await;
    let node = cluster.value(0);
    cluster.publish(0, quote("GBPUSD", 1.0)).await;
    for symbol in (0..12).map(|number| format!("EUR{number}")) {
        node.publish(quote(&symbol, 1.0)).unwrap();
        eventually("the owner has the quote", async || node.latest(&symbol).await.unwrap().is_some()).await;
        assert_eq!(probe.publish(&cluster, 0, &symbol, 2.0).await.total, 1, "{symbol}");
    }
    assert!(!probe.calls.lock().unwrap().contains_key("GBPUSD"));
    for (wrong, code) in
        [(json!([]), "malformed"), (quote("EUR0", -1.0), "invalid_price"), (quote("a b", 1.0), "invalid_symbol")]
    {
        assert_eq!(node.publish(wrong).unwrap_err().code(), code);
    }
    drop(node);
    cluster.stop().await;
}

#[tokio::test]
async fn computation_returns_its_result_and_its_panic_is_named() {
    let cluster = start(3, || App::new(async |node| Ok(node))).await;
    let node = cluster.value(1);
    let crashed = node.compute("risk", Duration::MAX, || -> u8 { panic!("on purpose") }).await.unwrap_err();
    assert_eq!(crashed.code(), "crashed");
    assert_eq!(node.compute("risk", Duration::MAX, || 6 * 7).await, Ok(42));
    assert_eq!(row(&cluster, 1, "risk").await["last_error"], "panic: on purpose");
    cluster.stop().await;
}

#[tokio::test]
#[should_panic(expected = r#"the program's quotes "smooth" have the pattern "*USD""#)]
async fn pattern_is_a_symbol_or_a_prefix() {
    start(1, || App::new(async |_| Ok(())).quotes("smooth", "*USD", |(), (): &mut (), _| Ok(()))).await;
}

struct Spans(Arc<Mutex<Vec<Span>>>);

#[tonic::async_trait]
impl TraceService for Spans {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let scopes = request.into_inner().resource_spans.into_iter().flat_map(|resource| resource.scope_spans);
        self.0.lock().unwrap().extend(scopes.flat_map(|scope| scope.spans));
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

#[tokio::test]
async fn trace_of_a_quote_continues_in_the_function_and_its_result() {
    let spans = Arc::<Mutex<Vec<Span>>>::default();
    let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let endpoint = format!("otel.endpoint=http://{}", incoming.local_addr().unwrap());
    let server = Server::builder().add_service(TraceServiceServer::new(Spans(Arc::clone(&spans))));
    let _collecting = AbortOnDropHandle::new(TaskTracker::new().spawn(server.serve_with_incoming(incoming)));
    let cluster = start_with(3, &[&endpoint, "otel.sample=1"], aggregator::app).await;
    let mut client = cluster.join(1, "ticker:EURUSD.FAIR").await;
    cluster.publish(0, quote("EURUSD", 1.0)).await;
    assert_eq!(client.receive("update").await["last"], "1.00000");
    let has_chain = async || {
        let spans = spans.lock().unwrap();
        let parent = |span: &Span| spans.iter().find(|parent| parent.span_id == span.parent_span_id);
        let calls = spans.iter().filter(|span| span.name == "deliver").filter_map(parent);
        calls.filter(|call| call.name == "smooth").filter_map(parent).count() > 0
    };
    eventually("a delivery follows from the call, and the call from the request", has_chain).await;
    cluster.stop().await;
}
