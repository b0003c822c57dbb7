//! Tests of the gRPC API without a network, on a node that is built but does not run.

use std::time::Duration;

use axum::Router;
use futures_util::{StreamExt as _, stream};
use prost::Message as _;
use tickwire_auth::unix_now;
use tickwire_config::{Config, Sources};
use tickwire_node::protocols::grpc::{encode::EncodedResponse, read::SubscribeStream};
use tickwire_proto::{
    v1 as pb,
    v1::{market_service_client::MarketServiceClient, subscribe_response::Message},
};
use tickwire_runtime::telemetry;
use tickwire_topics::reading::streams::StreamSubscription;
use tonic::{Code, Request, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use crate::App;

const KEY: &str = "publisher-key-0123456789";

/// A node with one API key, which expires at this Unix time.
async fn app(expires: Option<u64>) -> (App, MarketServiceClient<Router>) {
    let sets = [
        "listen.http=127.0.0.1:0",
        "listen.grpc=127.0.0.1:0",
        "listen.admin=127.0.0.1:0",
        "market.batch_max=10",
        r#"auth.key=[{"name":"publisher","secret":"publisher-key-0123456789","scopes":["publish"]}]"#,
        r#"channel=[{"pattern":"ticker:*","kind":"ticker"},{"pattern":"room:*","kind":"room","join":"token"},{"pattern":"doc:*","kind":"doc"}]"#,
    ];
    let sets = sets.map(str::to_owned).to_vec();
    let mut config = Config::load(Sources { sets, ..Sources::default() }, crate::EXTENSIONS)
        .unwrap_or_else(|errors| panic!("{errors}"));
    config.auth.keys[0].expires = expires;
    let app = App::build(config).await.unwrap();
    let client = MarketServiceClient::new(app.grpc_router()).max_encoding_message_size(64 << 20);
    (app, client)
}

fn quote(symbol: &str) -> pb::Quote {
    pb::Quote { symbol: symbol.to_owned(), bid: "1".to_owned(), ask: "2".to_owned(), ..pb::Quote::default() }
}

fn batch(quotes: usize) -> pb::PublishRequest {
    pb::PublishRequest { quotes: vec![quote("EURUSD"); quotes] }
}

fn as_publisher<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {KEY}").parse().unwrap());
    request
}

/// Sends these batches and then keeps the stream open.
fn endless(batches: Vec<pb::PublishRequest>) -> Request<impl futures_util::Stream<Item = pb::PublishRequest>> {
    as_publisher(stream::iter(batches).chain(stream::pending()))
}

fn reason_of(status: &Status) -> (Code, String, ErrorDetails) {
    let details = status.get_error_details();
    let info = details.error_info().unwrap_or_else(|| panic!("no ErrorInfo: {status:?}"));
    assert_eq!(info.domain, tickwire_node::protocols::grpc::error::DOMAIN);
    (status.code(), info.reason.clone(), details)
}

async fn subscribe(client: &mut MarketServiceClient<Router>, topics: &[&str], max_rate_ms: u32) -> Status {
    let topics = topics.iter().map(|topic| (*topic).to_owned()).collect();
    client.subscribe(pb::SubscribeRequest { topics, max_rate_ms, ..Default::default() }).await.unwrap_err()
}

#[tokio::test]
async fn refusals_have_a_code_and_name_the_invalid_field() {
    let (_app, mut client) = app(None).await;
    let field = |details: &ErrorDetails| details.bad_request().unwrap().field_violations[0].field.clone();

    let (code, reason, _) = reason_of(&client.publish(stream::iter([batch(1)])).await.unwrap_err());
    assert_eq!((code, reason.as_str()), (Code::Unauthenticated, "unauthorized"));
    let mut stranger = Request::new(stream::iter([batch(1)]));
    stranger.metadata_mut().insert("x-api-key", "nobody-knows-this-key".parse().unwrap());
    assert_eq!(reason_of(&client.publish(stranger).await.unwrap_err()).1, "key_invalid");

    let symbol = "x".repeat(10_000);
    let status = client.get_quote(pb::GetQuoteRequest { symbol, ..Default::default() }).await.unwrap_err();
    let (code, reason, details) = reason_of(&status);
    assert_eq!((code, reason.as_str(), field(&details).as_str()), (Code::InvalidArgument, "invalid_symbol", "symbol"));
    assert!(status.message().len() < 200, "{}", status.message());
    let unknown =
        client.get_quote(pb::GetQuoteRequest { symbol: "NOBODY".to_owned(), ..Default::default() }).await.unwrap_err();
    assert_eq!(reason_of(&unknown).0, Code::NotFound);

    for (topics, max_rate_ms, expected) in [
        (&[][..], 0, (Code::InvalidArgument, "no_topic", Some("topics"))),
        (&["ticker:EURUSD"], 60_001, (Code::InvalidArgument, "invalid_params", Some("max_rate_ms"))),
        (&["nothing:here"], 0, (Code::NotFound, "unmatched_topic", None)),
        (&["ticker:no symbol"], 0, (Code::NotFound, "unknown_symbol", None)),
        (&["room:a"], 0, (Code::Unauthenticated, "unauthorized", None)),
        (&["ticker:EURUSD", "doc:a"], 0, (Code::NotFound, "unmatched_topic", None)),
    ] {
        let (code, reason, details) = reason_of(&subscribe(&mut client, topics, max_rate_ms).await);
        let wrong = details.bad_request().map(|_| field(&details));
        assert_eq!((code, reason.as_str(), wrong.as_deref()), expected, "{topics:?}");
    }
    let many: Vec<_> = (0..1_234).map(|i| format!("ticker:S{i}")).collect();
    let many: Vec<_> = many.iter().map(String::as_str).collect();
    let status = subscribe(&mut client, &many, 0).await;
    assert_eq!(reason_of(&status).1, "too_many_topics");
    assert!(status.message().starts_with("1234 topics in the request"), "{}", status.message());
}

#[tokio::test]
async fn publish_error_has_the_number_of_accepted_quotes() {
    let (_app, mut client) = app(None).await;
    let huge = pb::PublishRequest { quotes: vec![quote(&"x".repeat(5 << 20))] };
    for (last, expected) in
        [(batch(11), (Code::InvalidArgument, "too_large")), (huge, (Code::ResourceExhausted, "body_too_large"))]
    {
        let batches = as_publisher(stream::iter([batch(2), batch(1), last]));
        let status = client.publish(batches).await.unwrap_err();
        let (code, reason, details) = reason_of(&status);
        assert_eq!((code, reason.as_str()), expected);
        assert_eq!(details.error_info().unwrap().metadata["taken"], "3");
        assert!(status.message().ends_with("3 quotes of this stream were accepted"), "{}", status.message());
    }
}

#[tokio::test]
async fn publish_stream_ends_when_the_key_expires() {
    let expires = unix_now() + 2;
    let (_app, mut client) = app(Some(expires)).await;
    let mut acked = client.publish_acked(endless(vec![batch(1)])).await.unwrap().into_inner();
    assert_eq!(acked.next().await.unwrap().unwrap().accepted, 1);
    let status = client.publish(endless(vec![batch(2)])).await.unwrap_err();
    let (code, reason, details) = reason_of(&status);
    assert_eq!((code, reason.as_str()), (Code::Unauthenticated, "key_expired"));
    assert_eq!(details.error_info().unwrap().metadata["taken"], "2");
    let (code, reason, _) = reason_of(&acked.next().await.unwrap().unwrap_err());
    assert_eq!((code, reason.as_str()), (Code::Unauthenticated, "key_expired"));
    assert!(unix_now() >= expires);
}

#[tokio::test]
async fn deadline_of_the_client_ends_the_call() {
    let (app, mut client) = app(None).await;
    let timed = |mut request: Request<_>| {
        request.set_timeout(Duration::from_millis(50));
        request
    };
    let status = client.publish(timed(endless(vec![batch(1)]))).await.unwrap_err();
    let (code, reason, details) = reason_of(&status);
    assert_eq!((code, reason.as_str()), (Code::DeadlineExceeded, "deadline_exceeded"));
    assert_eq!(details.error_info().unwrap().metadata["taken"], "1");

    let mut request = Request::new(pb::SubscribeRequest {
        topics: vec!["ticker:EURUSD".to_owned()],
        max_rate_ms: 0,
        ..Default::default()
    });
    request.set_timeout(Duration::from_millis(50));
    let mut answers = client.subscribe(request).await.unwrap().into_inner();
    assert!(answers.next().await.unwrap().is_ok(), "a snapshot");
    assert_eq!(reason_of(&answers.next().await.unwrap().unwrap_err()).0, Code::DeadlineExceeded);
    drop(app);
}

/// A proxy ends a silent call after a minute or two.
#[tokio::test]
async fn silent_subscription_repeats_the_status_of_a_topic() {
    let (app, mut client) = app(None).await;
    let published = client.publish(as_publisher(stream::iter([batch(1)]))).await.unwrap().into_inner();
    assert_eq!(published.accepted, 1);
    let node = app.node();
    let principal = node.settings.load().auth.identify_request(&axum::http::HeaderMap::new()).await.unwrap();
    let topics = ["ticker:EURUSD", "ticker:GBPUSD"];
    let topics =
        node.streams.readable_topics(&principal, topics.into_iter(), tickwire_topics::reading::Version::Named).unwrap();
    let subscription = StreamSubscription::new(&node.streams, Some(&principal), "grpc", None).unwrap();
    let subscription = subscription.with_keep_alive(Duration::from_millis(20));
    let answers = SubscribeStream::open(subscription, &topics, None).await;
    let answers: Vec<_> = answers.unwrap().take(4).map(|answer| read(answer.unwrap())).collect().await;
    assert_eq!(
        answers.iter().map(|answer| answer.topic.as_str()).collect::<Vec<_>>(),
        ["ticker:EURUSD", "ticker:GBPUSD", "ticker:EURUSD", "ticker:EURUSD"]
    );
    for repeated in &answers[2..] {
        assert!(
            matches!(&repeated.message, Some(Message::Status(status)) if status.state == "ok" && status.since_us > 0),
            "{repeated:?}"
        );
    }
}

fn read(answer: EncodedResponse) -> pb::SubscribeResponse {
    let EncodedResponse::Complete(message) = answer else { panic!("{answer:?}") };
    pb::SubscribeResponse::decode(message).unwrap()
}

/// Publishers can keep a call open with empty batches: a proxy sees data in both directions.
#[tokio::test]
async fn empty_batch_is_answered_and_changes_nothing() {
    let (_app, mut client) = app(None).await;
    let batches = [batch(1), batch(0), batch(2)];
    let acked = client.publish_acked(as_publisher(stream::iter(batches.clone()))).await.unwrap().into_inner();
    let accepted: Vec<_> = acked.map(|answer| answer.unwrap().accepted).collect().await;
    assert_eq!(accepted, [1, 0, 2]);
    let total = client.publish(as_publisher(stream::iter(batches))).await.unwrap().into_inner();
    assert_eq!((total.accepted, total.rejected_total), (3, 0));
}

#[tokio::test]
async fn abandoned_call_is_counted_as_cancelled() {
    let (_app, client) = app(None).await;
    let count = |method: &str| {
        let labels = ["method", "code"].map(|name| format!("{name}=\""));
        let text = telemetry::recorder().render();
        let line = text.lines().find(|line| {
            line.starts_with(tickwire_runtime::metrics::GRPC_REQUESTS)
                && line.contains(&format!("{}{method}\"", labels[0]))
                && line.contains(&format!("{}cancelled\"", labels[1]))
        });
        line.and_then(|line| line.rsplit_once(' ')?.1.parse::<u64>().ok()).unwrap_or(0)
    };
    let before = count("Publish");
    let mut publisher = client.clone();
    let call = tokio_util::task::TaskTracker::new()
        .spawn(async move { publisher.publish(endless(vec![batch(1)])).await.map(drop) });
    tokio::time::sleep(Duration::from_millis(20)).await;
    call.abort();
    assert!(call.await.unwrap_err().is_cancelled());
    assert_eq!(count("Publish"), before + 1);

    let before = count("PublishAcked");
    let mut publisher = client.clone();
    let mut acked = publisher.publish_acked(endless(vec![batch(1)])).await.unwrap().into_inner();
    assert!(acked.next().await.unwrap().is_ok());
    drop(acked);
    assert_eq!(count("PublishAcked"), before + 1);
}

#[tokio::test]
async fn other_content_types_get_415() {
    use tower::ServiceExt as _;
    let (app, _client) = app(None).await;
    let router = app.grpc_router();
    let request = axum::http::Request::post("/tickwire.v1.MarketService/GetQuote")
        .header("content-type", "application/json")
        .body(axum::body::Body::from("{}"))
        .unwrap();
    assert_eq!(router.oneshot(request).await.unwrap().status(), 415);
}
