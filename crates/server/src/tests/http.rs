//! Tests of the HTTP API on a node that is built but does not run, so that its parts can be manipulated.

use axum::{Router, body::Body, http::Request};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use tickwire_config::{Config, Sources};
use tickwire_market::Symbol;
use tower::ServiceExt as _;

use crate::App;

const KEY: &str = "publisher-key-0123456789";

/// A node whose parts work, but which accepts no connections.
async fn app() -> App {
    app_with(&[]).await
}

async fn app_with(more: &[&str]) -> App {
    let sets = [
        "listen.http=127.0.0.1:0",
        "listen.grpc=127.0.0.1:0",
        "listen.admin=127.0.0.1:0",
        r#"auth.key=[{"name":"publisher","secret":"publisher-key-0123456789","scopes":["publish"]}]"#,
        r#"channel=[{"pattern":"ticker:*","kind":"ticker"},{"pattern":"room:*","kind":"room"}]"#,
    ];
    let sets = sets.iter().chain(more).map(|set| (*set).to_owned()).collect();
    let config = Config::load(Sources { sets, ..Sources::default() }, crate::EXTENSIONS)
        .unwrap_or_else(|errors| panic!("{errors}"));
    App::build(config).await.unwrap()
}

async fn post(router: &Router, path: &str, body: Value) -> (u16, Option<String>, Value) {
    let request = Request::post(path)
        .header("authorization", format!("Bearer {KEY}"))
        .header("content-type", "application/json")
        .body(Body::from(body.to_string()))
        .unwrap();
    let answer = router.clone().oneshot(request).await.unwrap();
    let status = answer.status().as_u16();
    let retry_after = answer.headers().get("retry-after").map(|value| value.to_str().unwrap().to_owned());
    let body = answer.into_body().collect().await.unwrap().to_bytes();
    (status, retry_after, serde_json::from_slice(&body).unwrap())
}

#[tokio::test]
async fn overloaded_node_lists_rejected_quotes_and_retry_time() {
    let app = app().await;
    let router = app.http_router();
    let pressure = app.node().pubsub.pressure();
    pressure.raise();
    let quotes = json!([{"symbol": "A", "bid": "1"}, {"symbol": "A", "bid": "x"}]);
    let (status, retry_after, answer) = post(&router, "/v1/quotes", quotes.clone()).await;
    assert_eq!((status, retry_after.as_deref(), &answer["code"]), (429, Some("1"), &json!("busy")));
    assert_eq!((&answer["accepted"], &answer["rejected_total"]), (&json!(0), &json!(2)));
    assert_eq!((&answer["rejected"][0]["code"], &answer["rejected"][0]["retryable"]), (&json!("busy"), &json!(true)));
    assert_eq!(
        (&answer["rejected"][1]["code"], &answer["rejected"][1]["retryable"]),
        (&json!("invalid_price"), &json!(false))
    );
    let broadcast = json!({"event": "news"});
    assert_eq!(post(&router, "/v1/topics/room:a/broadcast", broadcast.clone()).await.0, 429);

    pressure.release();
    assert_eq!(post(&router, "/v1/quotes", quotes).await.2["accepted"], 1);
    assert_eq!(post(&router, "/v1/topics/room:a/broadcast", broadcast).await.0, 202);
}

#[tokio::test]
async fn broadcast_refused_for_overload_can_be_repeated_with_its_key() {
    let app = app().await;
    let router = app.http_router();
    let send = async || {
        let request = Request::post("/v1/topics/room:a/broadcast")
            .header("authorization", format!("Bearer {KEY}"))
            .header("content-type", "application/json")
            .header("idempotency-key", "k")
            .body(Body::from(r#"{"event":"news"}"#))
            .unwrap();
        let answer = router.clone().oneshot(request).await.unwrap();
        (answer.status().as_u16(), answer.headers().contains_key("idempotent-replayed"))
    };
    app.node().pubsub.pressure().raise();
    assert_eq!(send().await, (429, false));
    app.node().pubsub.pressure().release();
    assert_eq!(send().await, (202, false));
    assert_eq!(send().await, (202, true));
}

#[tokio::test]
async fn malformed_requests_are_refused_with_a_code() {
    let app = app().await;
    let router = app.http_router();
    let post = |name: &'static str, value: &str| {
        Request::post("/v1/quotes")
            .header("authorization", format!("Bearer {KEY}"))
            .header("content-type", "application/json")
            .header(name, value)
    };
    let announced = (app.node().settings.load().config.limits.body_bytes + 1).to_string();
    // The body never arrives. Its announced length is enough to refuse it.
    let endless = Body::from_stream(futures_util::stream::pending::<Result<bytes::Bytes, std::io::Error>>());
    let too_large = Body::new(Announced(endless, announced.parse().unwrap()));
    for (status, code, request) in [
        (400, "invalid_path", Request::get("/v1/quotes/%ff").body(Body::empty()).unwrap()),
        (400, "invalid_path", Request::get("/v1/bars/%ff").body(Body::empty()).unwrap()),
        (415, "unsupported_encoding", post("content-encoding", "br").body(Body::from("{}")).unwrap()),
        (400, "invalid_gzip", post("content-encoding", "gzip").body(Body::from("{}")).unwrap()),
        (413, "body_too_large", post("content-length", &announced).body(too_large).unwrap()),
    ] {
        let answer = router.clone().oneshot(request).await.unwrap();
        assert_eq!(answer.status().as_u16(), status, "{code}");
        assert_eq!(answer.headers()["content-type"], "application/problem+json", "{code}");
        let body = answer.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(serde_json::from_slice::<Value>(&body).unwrap()["code"], code);
    }
    let plain = post("content-encoding", "Identity").body(Body::from(r#"{"symbol":"A","bid":"1"}"#)).unwrap();
    assert_eq!(router.oneshot(plain).await.unwrap().status(), 202);
}

/// A body with an announced length.
struct Announced(Body, u64);

impl axum::body::HttpBody for Announced {
    type Data = bytes::Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Result<hyper::body::Frame<Self::Data>, Self::Error>>> {
        std::pin::Pin::new(&mut self.0).poll_frame(context)
    }

    fn size_hint(&self) -> hyper::body::SizeHint {
        hyper::body::SizeHint::with_exact(self.1)
    }
}

#[tokio::test]
async fn symbol_beyond_the_memory_for_bars_is_answered_with_the_limit() {
    // The limit for bars is at its minimum if the market has few symbols.
    let app = app_with(&["market.symbols_max=10"]).await;
    let router = app.http_router();
    let bars = &app.node().quotes.bars;
    let [late, trades] = ["LATE", "TRADES"].map(|name| Symbol::new(name).unwrap());
    for number in (0..).take_while(|_| !(bars.is_full_for(&late) && bars.is_full_for(&trades))) {
        bars.set_symbol_restored(&Symbol::new(&format!("S{number}")).unwrap());
    }
    let quotes = json!([{"symbol": "LATE", "bid": "1", "ask": "2"}, {"symbol": "TRADES", "last": "1"}]);
    assert_eq!(post(&router, "/v1/quotes", quotes).await.2["accepted"], 2);
    for (path, code, cause) in [
        ("/v1/bars/LATE", "bars_full", "the memory for bars is full"),
        ("/udf/history?symbol=LATE&resolution=1&from=0&to=9", "bars_full", "the memory for bars is full"),
        ("/v1/bars/TRADES", "unknown_symbol", "no bars yet"),
        ("/v1/bars/NOSUCH", "unknown_symbol", "no bars yet"),
    ] {
        let answer = router.clone().oneshot(Request::get(path).body(Body::empty()).unwrap()).await.unwrap();
        assert_eq!(answer.status(), 404, "{path}");
        let body: Value = serde_json::from_slice(&answer.into_body().collect().await.unwrap().to_bytes()).unwrap();
        assert_eq!(body["code"], code, "{path}");
        assert!(body["detail"].as_str().unwrap().contains(cause), "{body}");
    }
}
