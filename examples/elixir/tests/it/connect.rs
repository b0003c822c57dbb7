//! The connect hook. `tests/extensions/own/login.test.mjs` has it with phoenix.js and PostgreSQL.

use std::{future::pending, sync::Arc, time::Duration};

use tickwire::{App, Channel, Client, Credentials, Error, Joined, Login, Payload, Reply, axum::http::Request, json};
use tickwire_testing::{KEY, start, start_with};

use crate::{
    probe::{self, Probe, Shared, failures},
    routes::outcome,
};

struct Desk;

impl Channel for Desk {
    fn handle(&mut self, _event: &str, _payload: &Payload, _client: &Client) -> Result<Reply, Error> {
        Ok(Reply::ok(json!({})))
    }
}

async fn connect(probe: Arc<Probe>, credentials: Credentials) -> Result<Option<Login>, Error> {
    let session = credentials.cookie("session").or(credentials.token()).unwrap_or_default();
    let _ending = probe.begin(session);
    let ann = Login::new("ann");
    Ok(Some(match session {
        "valid" => ann.claims(json!([credentials.param("desk"), credentials.address().ip()])),
        "limited" => ann.allow(["desk:fx", "desk:news"]).publish(["desk:fx"]),
        "short" => ann.expires_in(Duration::from_secs(2)),
        "expired" => ann.expires_in(Duration::ZERO),
        "nameless" => Login::new(""),
        "slow" => tokio::task::spawn_blocking(move || probe.shared.block()).await.map(|()| ann)?,
        "ended" => return Err(Error::refused("the session has ended")),
        "error" => return Err("the database is down".into()),
        "panic" => panic!("a bug"),
        "wait" => pending().await,
        _ => return Ok(None),
    }))
}

fn app(shared: &Arc<Shared>) -> App<Probe> {
    let join = async |_, client: Client, _| Ok(Joined::new(Desk).reply(json!([client.user(), client.claims()])));
    probe::app(shared).connect(connect).channel("desk:*", join)
}

#[tokio::test]
async fn login_gives_channels_its_user_claims_and_rights() {
    let cluster = start(1, || app(&Arc::default())).await;
    let cookies = [("cookie", "old_session=ended"), ("cookie", "theme=dark; session=valid")];
    let ann = cluster.join_with(0, "desk:fx", &cookies, json!({"desk": "fx"})).await.unwrap();
    assert_eq!(*ann.response(), json!(["ann", ["fx", "127.0.0.1"]]));
    let limited = |topic| cluster.join_with(0, topic, &[], json!({"token": "limited"}));
    assert!(limited("desk:fx").await.unwrap().push("order", json!({})).await.is_ok());
    assert!(limited("desk:news").await.unwrap().push("order", json!({})).await.is_err());
    assert_eq!(limited("ticker:ACME").await.unwrap_err()["reason"], "unauthorized");
    assert_eq!(cluster.join(0, "desk:fx").await.response()[0], "test");
    cluster.stop().await;
}

#[tokio::test]
async fn each_refusal_has_its_code() {
    let shared = Arc::default();
    let cluster = start(1, || app(&shared)).await;
    for (token, code) in [
        ("ended", "connect_refused"),
        ("expired", "connect_refused"),
        ("error", "connect_failed"),
        ("nameless", "connect_failed"),
        ("panic", "connect_failed"),
        ("wait", "connect_timeout"),
        ("other", "key_invalid"),
    ] {
        let refusal = cluster.join_with(0, "desk:fx", &[], json!({"token": token})).await.unwrap_err();
        assert_eq!(refusal["reason"], code, "{token}");
    }
    shared.logged("n0 end wait").await;
    assert_eq!(failures(&cluster, 0, "hook", "connect", "error").await, 3.0);
    cluster.stop().await;
}

#[tokio::test]
async fn reads_of_the_api_ask_the_hook_unless_they_have_a_key() {
    let cluster = start(1, || app(&Arc::default())).await;
    cluster.publish(0, json!({"symbol": "ACME", "last": "7"})).await;
    let read = |session| {
        Request::get("/v1/quotes/ACME").header("cookie", format!("city=Köln; session={session}").into_bytes())
    };
    assert_eq!(outcome(&cluster, read("ended")).await, "401 connect_refused");
    assert_eq!(outcome(&cluster, read("limited")).await, "403 forbidden");
    assert_eq!(outcome(&cluster, read("error")).await, "503 connect_failed");
    assert!(outcome(&cluster, read("error").header("x-api-key", KEY)).await.starts_with("200"));
    let stream = Request::get("/v1/stream?topics=ticker:ACME").header("authorization", "Bearer short");
    assert!(outcome(&cluster, stream).await.contains("token_expired"));
    cluster.stop().await;
}

#[tokio::test]
async fn only_own_and_listed_pages_have_cookies() {
    let sockets = json!([{"path": "/socket", "origins": "any"}, {"path": "/app", "origins": ["https://app.example"]}]);
    let cluster = start_with(1, &[&format!("socket={sockets}")], || app(&Arc::default())).await;
    for (origin, has_cookies) in
        [("http://127.0.0.1", true), ("https://app.example", true), ("https://foreign.example", false), ("null", false)]
    {
        let headers = [("cookie", "session=valid"), ("origin", origin)];
        assert_eq!(cluster.join_with(0, "desk:fx", &headers, json!({})).await.is_ok(), has_cookies, "{origin}");
        assert!(cluster.join_with(0, "desk:fx", &headers, json!({"token": "valid"})).await.is_ok(), "{origin}");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn disconnect_reaches_a_login_that_the_hook_still_decides() {
    let shared = Arc::default();
    let cluster = start(3, || app(&shared)).await;
    let (joined, ()) = tokio::join!(cluster.join_with(0, "desk:fx", &[], json!({"token": "slow"})), async {
        shared.logged("n0 begin slow").await;
        cluster.value(2).node.disconnect("ann").await.unwrap();
        shared.release();
    });
    assert_eq!(joined.unwrap_err()["reason"], "busy");
    assert!(cluster.join_with(0, "desk:fx", &[], json!({"token": "slow"})).await.is_ok());
    cluster.stop().await;
}
