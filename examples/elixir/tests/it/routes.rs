//! Own HTTP routes: credentials, limits, failures and the drain.

use std::{convert::Infallible, future::pending, sync::Arc};

use futures_util::{StreamExt as _, stream};
use serde_json::Value;
use tickwire::{
    App, Caller, Error, Node,
    axum::{
        Json, Router,
        body::{Body, Bytes},
        extract::{Path, State},
        http::{Request, Response, request::Builder},
        response::{IntoResponse, Sse, sse::Event},
        routing::{get, post},
    },
    json,
};
use tickwire_testing::{Cluster, KEY, start, start_with};

use crate::probe::{self, Probe, Shared, failures, row_with};

async fn order(Path(id): Path<u32>, node: Node, caller: Caller) -> Json<Value> {
    Json(json!([id, node.name(), caller.user(), caller.key(), caller.claims()["desk"]]))
}

async fn fail(State(probe): State<Arc<Probe>>, Path(how): Path<String>) -> Result<Body, Error> {
    let _ending = probe.begin(&how);
    let blocked = async move {
        probe.shared.block();
        Ok::<_, Infallible>("released")
    };
    match how.as_str() {
        "refuse" => Err(Error::refused("not today")),
        "panic" => panic!("a secret"),
        "wait" => pending().await,
        "block" => Ok(blocked.await?.into()),
        "block-body" => Ok(Body::from_stream(stream::once(blocked))),
        _ => Err("a secret".into()),
    }
}

async fn events() -> impl IntoResponse {
    Sse::new(stream::iter([Ok::<_, Infallible>(Event::default().data("first"))]).chain(stream::pending()))
}

fn app(shared: &Arc<Shared>) -> App<Probe> {
    let api = Router::new().route("/orders/{id}", get(order)).route("/events", get(events));
    let open = Router::new()
        .route("/news", get(async |caller: Option<Caller>| caller.is_some().to_string()))
        .route("/size", post(async |body: Bytes| body.len().to_string()))
        .route("/fail/{how}", get(fail));
    probe::app(shared).routes(Router::new().nest("/api", api).route("/news", post(async || "saved"))).open_routes(open)
}

async fn send(cluster: &Cluster<Probe>, request: Builder) -> Response<String> {
    cluster.request(0, request.body("").unwrap()).await
}

/// The status, with the code of a problem or else the body.
pub(crate) async fn outcome(cluster: &Cluster<Probe>, request: Builder) -> String {
    let (head, body) = send(cluster, request).await.into_parts();
    let problem: Value = serde_json::from_str(&body).unwrap_or_default();
    format!("{} {}", head.status.as_u16(), problem["code"].as_str().unwrap_or(&body))
}

/// Returns when the head of the response has arrived.
async fn begin(cluster: &Cluster<Probe>, path: &str, user: &str) -> reqwest::Response {
    let client = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();
    let request = client.get(format!("http://{}{path}", cluster.address(0)));
    request.bearer_auth(cluster.token(json!({"sub": user}))).send().await.unwrap()
}

#[tokio::test]
async fn routes_need_credentials_unless_they_are_open() {
    let cluster = start(1, || app(&Arc::default())).await;
    let token = format!("Bearer {}", cluster.token(json!({"sub": "ann", "desk": "fx"})));
    let order = || Request::get("/api/orders/7");
    for (request, expected) in [
        (order(), "401 unauthorized"),
        (order().header("x-api-key", "wrong"), "401 key_invalid"),
        (order().header("authorization", &token), r#"200 [7,"n0","ann",null,"fx"]"#),
        (order().header("x-api-key", KEY), r#"200 [7,"n0",null,"test",null]"#),
        (Request::get("/news"), "200 false"),
        (Request::get("/news").header("x-api-key", "wrong"), "200 false"),
        (Request::get("/news").header("authorization", &token), "200 true"),
        (Request::post("/news"), "401 unauthorized"),
        (Request::post("/news").header("authorization", &token), "200 saved"),
        (Request::post("/size").header("origin", "http://127.0.0.1"), "200 0"),
        (Request::post("/size").header("origin", "https://foreign.example"), "403 origin_not_allowed"),
        (Request::get("/api/unknown"), "404 no_such_path"),
    ] {
        assert_eq!(outcome(&cluster, request).await, expected);
    }
    assert_eq!(send(&cluster, order().header("x-api-key", KEY)).await.headers()["cache-control"], "no-store");
    assert_eq!(send(&cluster, Request::get("/size")).await.headers()["allow"], "POST");
    assert_eq!(send(&cluster, Request::head("/news")).await.headers()["content-length"], "5");
    assert_eq!(send(&cluster, Request::get("/")).await.status(), 200);
    let series = r#"tickwire_app_request_duration_seconds_count{route="/api/orders/{id}",method="GET",status="401"}"#;
    assert_eq!(cluster.metric(0, series).await, Some(2.0));
    cluster.stop().await;
}

#[tokio::test]
async fn routes_replace_the_page_but_no_api_or_socket() {
    let page = || Router::new().route("/{folder}/{file}", get(async |Path((_, file)): Path<(String, String)>| file));
    let rest = || Router::new().fallback(async || "rest");
    let cluster = start(1, || probe::app(&Arc::default()).routes(rest()).open_routes(page())).await;
    assert_eq!(outcome(&cluster, Request::get("/assets/app.js")).await, "200 app.js");
    assert_eq!(outcome(&cluster, Request::get("/")).await, "401 unauthorized");
    assert_eq!(outcome(&cluster, Request::get("/a/b/c").header("x-api-key", KEY)).await, "200 rest");
    assert_eq!(outcome(&cluster, Request::get("/v1/unknown")).await, "404 no_such_path");
    assert!(outcome(&cluster, Request::get("/socket/longpoll")).await.contains(r#""status":410"#));
    cluster.stop().await;
}

#[tokio::test]
#[should_panic(expected = r#"the program's route "/v1/quotes" clashes with the routes of Tickwire"#)]
async fn route_of_the_api_stops_the_start() {
    let router = || Router::new().nest("/v1", Router::new().route("/quotes", get("")));
    start(1, || probe::app(&Arc::default()).routes(router())).await;
}

#[tokio::test]
#[should_panic(expected = r#"the program's route "/socket/websocket" clashes"#)]
async fn route_of_a_socket_stops_the_start() {
    start(1, || probe::app(&Arc::default()).routes(Router::new().route("/socket/websocket", get("")))).await;
}

#[tokio::test]
#[should_panic(expected = "`POST /news` already exists")]
async fn route_that_is_both_open_and_closed_stops_the_start() {
    start(1, || app(&Arc::default()).open_routes(Router::new().route("/news", post("")))).await;
}

#[tokio::test]
async fn limits_of_the_node_apply() {
    let settings = ["limits.body_bytes=3MiB", "limits.trusted_proxies=[127.0.0.1]", "limits.connections_per_address=1"];
    let shared = Arc::default();
    let cluster = start_with(1, &settings, || app(&shared)).await;
    let upload = async |bytes| cluster.request(0, Request::post("/size").body(vec![0; bytes]).unwrap()).await.status();
    assert_eq!(upload(3 << 20).await, 200);
    assert_eq!(upload((3 << 20) + 1).await, 413);
    let forwarded = |path| outcome(&cluster, Request::get(path).header("x-forwarded-for", "192.0.2.7"));
    let second = async {
        shared.logged("n0 begin wait").await;
        forwarded("/news").await
    };
    tokio::select! {
        first = forwarded("/fail/wait") => panic!("{first}"),
        second = second => assert_eq!(second, "429 connections_per_address"),
    }
    cluster.stop().await;
}

#[tokio::test]
async fn failures_have_a_code_and_only_operators_read_their_text() {
    let cluster = start(1, || app(&Arc::default())).await;
    assert!(send(&cluster, Request::get("/fail/refuse")).await.body().contains("not today"));
    assert!(!send(&cluster, Request::get("/fail/error")).await.body().contains("a secret"));
    row_with(&cluster, 0, "/fail/{how}", "last_error", "a secret").await;
    for (how, expected) in [("refuse", "403 refused"), ("error", "500 failed"), ("panic", "500 crashed")] {
        assert_eq!(outcome(&cluster, Request::get(format!("/fail/{how}"))).await, expected);
    }
    assert_eq!(failures(&cluster, 0, "route", "/fail/{how}", "error").await, 2.0);
    assert_eq!(failures(&cluster, 0, "route", "/fail/{how}", "panic").await, 1.0);
    cluster.stop().await;
}

#[tokio::test]
async fn handler_is_dropped_at_its_timeout() {
    let shared = Arc::default();
    let cluster = start_with(1, &["runtime.app_request_timeout=2s"], || app(&shared)).await;
    assert_eq!(outcome(&cluster, Request::get("/fail/wait")).await, "504 timeout");
    shared.logged("n0 end wait").await;
    cluster.stop().await;
}

#[tokio::test]
async fn tickers_flow_while_a_handler_or_its_body_blocks_all_own_threads() {
    for path in ["/fail/block", "/fail/block-body"] {
        let shared = Arc::default();
        let cluster = start_with(1, &["runtime.app_threads=1"], || app(&shared)).await;
        let ticker = async {
            row_with(&cluster, 0, "/fail/{how}", "state", "blocked").await;
            let mut reader = cluster.join(0, "ticker:ACME").await;
            cluster.publish(0, json!({"symbol": "ACME", "last": "7"})).await;
            reader.receive("update").await;
            shared.release();
        };
        assert_eq!(tokio::join!(outcome(&cluster, Request::get(path)), ticker).0, "200 released");
        cluster.stop().await;
    }
}

#[tokio::test]
async fn disconnect_cuts_a_stream_and_the_drain_completes_responses() {
    let shared = Arc::default();
    let mut cluster = start(3, || app(&shared)).await;
    let of_ann = begin(&cluster, "/api/events", "ann").await;
    let of_bob = begin(&cluster, "/api/events", "bob").await;
    cluster.value(2).node.disconnect("ann").await.unwrap();
    assert!(of_ann.text().await.is_err());
    let download = begin(&cluster, "/fail/block-body", "bob").await;
    let value = Arc::downgrade(&cluster.value(0));
    tokio::join!(cluster.drain(0), async {
        assert_eq!(of_bob.text().await.unwrap(), "data: first\n\n");
        shared.release();
        assert_eq!(download.text().await.unwrap(), "released");
    });
    assert!(value.upgrade().is_none());
    cluster.stop().await;
}
