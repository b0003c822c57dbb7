//! Credentials never appear in logs, metrics or responses, whichever way a client sends them, valid or not.

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use tickwire_auth::{Grant, mint, unix_now};
use tickwire_config::{Config, Secret};
use tickwire_proto::v1::{self as pb, market_service_client::MarketServiceClient};
use tickwire_tests::{PUBLISH_KEY, Process, TOKEN_SECRET, eventually};

/// Valid and invalid tokens.
fn tokens() -> Vec<String> {
    let mut jwt = Config::default().auth.jwt;
    jwt.hs256_secret = Some(Secret::new(TOKEN_SECRET));
    let token = |user: &str, ttl| {
        let grant = Grant {
            user: user.to_owned(),
            allow: vec!["*".parse().unwrap()],
            publish: None,
            ttl: Duration::from_secs(ttl),
        };
        mint(&jwt, &grant, unix_now()).unwrap()
    };
    let good = token("ann", 600);
    let changed = format!("{}AAAAAAAAAAAAAAAA", &good[..good.len() - 16]);
    let (_, rest) = good.split_once('.').unwrap();
    let none = format!("{}.{rest}", URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#));
    let unknown = format!("{}.{rest}", URL_SAFE_NO_PAD.encode(r#"{"alg":"RS256","kid":"k"}"#));
    vec![
        good.clone(),
        token("bob", 0),
        changed,
        none,
        unknown,
        "hunter2-hunter2-hunter2-hunter2".to_owned(),
        "hunter3hunter3.hunter3hunter3.hunter3hunter3".to_owned(),
        format!("{good}\u{e9}hunter4hunter4hunter4"),
    ]
}

/// Strings that must not appear anywhere: the token, each part that is unique to it, and its encoding as a subprotocol.
fn forbidden_strings(token: &str) -> Vec<String> {
    let parts = token.split('.').skip(1).filter(|part| part.len() >= 12).map(str::to_owned);
    let encoded = URL_SAFE_NO_PAD.encode(token);
    parts.chain([token.to_owned(), encoded]).collect()
}

async fn upgrade(server: &Process, query: &str, name: &str, value: &str) -> String {
    let request = server.client.get(server.url(&format!("/socket/websocket?vsn=2.0.0{query}")));
    let request = request
        .header("connection", "upgrade")
        .header("upgrade", "websocket")
        .header("sec-websocket-version", "13")
        .header("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==")
        .header(name, value.as_bytes());
    head_text(request.send().await)
}

/// The status and headers of a response. An upgrade has no body.
fn head_text(answer: Result<reqwest::Response, reqwest::Error>) -> String {
    answer.map_or_else(|_| String::new(), |answer| format!("{:?}", answer.headers()))
}

async fn body(request: reqwest::RequestBuilder) -> String {
    match request.send().await {
        Ok(answer) => format!("{:?} {}", answer.headers().clone(), answer.text().await.unwrap_or_default()),
        Err(_) => String::new(),
    }
}

/// Sends a token in every possible way, and returns the responses.
async fn send_everywhere(server: &Process, token: &str) -> Vec<String> {
    let encoded = URL_SAFE_NO_PAD.encode(token);
    let quoted: String = token.bytes().map(|byte| format!("%{byte:02x}")).collect();
    let client = &server.client;
    let bearer = format!("Bearer {token}");
    let mut answers = vec![
        upgrade(server, &format!("&token={quoted}"), "x-nothing", "").await,
        upgrade(server, "", "authorization", &bearer).await,
        upgrade(server, "", "x-api-key", token).await,
        upgrade(server, "", "sec-websocket-protocol", &format!("phoenix, base64url.bearer.phx.{encoded}")).await,
        upgrade(server, "", "sec-websocket-protocol", &format!("base64url.bearer.phx.{encoded}!")).await,
    ];
    for (name, value) in [
        ("authorization", bearer.as_str()),
        ("authorization", token),
        ("x-api-key", token),
        ("x-phoenix-authtoken", token),
        ("x-phoenix-longpoll-token", token),
        ("cookie", token),
    ] {
        for path in
            ["/v1/quotes", "/v1/quotes/A", "/v1/stream?topics=nosuch:A", "/socket/longpoll?vsn=2.0.0", "/nosuch"]
        {
            answers.push(body(client.get(server.url(path)).header(name, value.as_bytes())).await);
        }
        let quotes = client.post(server.url("/v1/quotes")).header(name, value.as_bytes());
        answers.push(body(quotes.json(&json!({"symbol": "A", "bid": "1"}))).await);
    }
    for query in [format!("&token={quoted}"), format!("&vsn=9&token={quoted}"), format!("&token={quoted}&token=%ff")] {
        answers.push(body(client.get(server.url(&format!("/socket/longpoll?vsn=2.0.0{query}")))).await);
        answers.push(body(client.post(server.url(&format!("/socket/longpoll?vsn=2.0.0{query}")))).await);
        answers.push(body(client.get(server.url(&format!("/v1/quotes?{query}")))).await);
    }
    answers.push(subscribe(server, &bearer).await);
    answers
}

async fn subscribe(server: &Process, bearer: &str) -> String {
    let mut client = MarketServiceClient::connect(format!("http://{}", server.grpc)).await.unwrap();
    let mut request = tonic::Request::new(pb::GetQuoteRequest { symbol: "A".to_owned(), ..Default::default() });
    let Ok(value) = bearer.parse() else { return String::new() };
    request.metadata_mut().insert("authorization", value);
    match client.get_quote(request).await {
        Ok(_) => String::new(),
        Err(status) => format!("{status:?}"),
    }
}

/// Sends tokens on an open session. A long-polling session returns all replies in its responses.
async fn renew(server: &Process, tokens: &[String]) -> (String, Vec<String>) {
    let url = server.url("/socket/longpoll?vsn=2.0.0");
    let request = server.client.get(&url).header("x-phoenix-authtoken", tokens[0].as_str());
    let opened: Value = request.send().await.unwrap().json().await.unwrap();
    let session = opened["token"].as_str().unwrap_or_else(|| panic!("{opened}")).to_owned();
    let say = async |message: Value| {
        let request = server.client.post(&url).header("x-phoenix-longpoll-token", session.as_str());
        request.header("content-type", "application/json").body(message.to_string()).send().await.unwrap();
    };
    say(json!(["1", "1", "ticker:A", "phx_join", {}])).await;
    for token in tokens {
        say(json!(["1", "2", "ticker:A", "access_token", {"access_token": token}])).await;
        say(json!(["1", "3", "ticker:A", "access_token", token])).await;
        say(json!(["1", "4", "ticker:A", token, {}])).await;
    }
    let mut answers = Vec::new();
    while !answers.iter().any(|answer: &String| answer.contains("\\\"4\\\"") || answer.contains("unhandled")) {
        let request = server.client.get(&url).header("x-phoenix-longpoll-token", session.as_str());
        let answer: Value = request.send().await.unwrap().json().await.unwrap();
        assert_ne!(answer["status"], 410, "{answer}");
        answers.push(answer["messages"].to_string());
    }
    (session, answers)
}

#[tokio::test]
async fn credentials_never_leak() {
    let sockets = r#"socket=[{path="/socket", auth_token=true, longpoll_window="500ms"}]"#;
    let mut server = Process::start(&["log.level=trace", sockets]).await;
    let tokens = tokens();
    let mut answers = Vec::new();
    for token in &tokens {
        answers.extend(send_everywhere(&server, token).await);
    }
    let (session, renewals) = renew(&server, &tokens).await;
    answers.extend(renewals);
    for path in ["/metrics", "/readyz?verbose", "/cluster", "/debug/memory", "/debug/tasks"] {
        answers.push(server.admin(path).await.1);
    }
    eventually("the log reports a refused token", async || server.log().contains("new token").then_some(())).await;
    server.drain().await;
    let log = server.log();
    assert!(
        log.contains("\"level\":\"TRACE\"") || log.contains("\"level\":\"DEBUG\""),
        "expected lines of the level debug or trace"
    );

    let mut secrets: Vec<String> = tokens.iter().flat_map(|token| forbidden_strings(token)).collect();
    secrets.extend([PUBLISH_KEY.to_owned(), TOKEN_SECRET.to_owned()]);
    for secret in &secrets {
        for line in log.lines() {
            assert!(!line.contains(secret.as_str()), "{secret} is in the log:\n{line}");
        }
        for answer in &answers {
            assert!(!answer.contains(secret.as_str()), "{secret} is in an answer:\n{answer}");
        }
    }
    assert!(!log.contains(&session), "the token of a long-polling session is in the log");
}

#[tokio::test]
async fn file_without_an_end_signs_no_token() {
    for (flag, limit) in [("--key", 4 << 20), ("--secret-file", 256 << 10)] {
        let mut token = tickwire_tests::command(tickwire_tests::binary());
        let output = token.args(["token", "--sub", "ann", flag, "/dev/zero"]).output().await.unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && error.contains(&format!("/dev/zero: it has more than {limit} bytes")),
            "{error}"
        );
    }
}

#[tokio::test]
async fn byte_order_mark_is_no_part_of_the_secret_that_signs_a_token() {
    let server = Process::start(&["auth.anonymous={read = false}"]).await;
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, format!("\u{feff}{TOKEN_SECRET}\r\n")).unwrap();

    let mut command = server.cli(&["token", "--sub", "ann", "--allow", "*", "--secret-file"]);
    let token = String::from_utf8(command.arg(secret.path()).output().await.unwrap().stdout).unwrap();

    let request = server.client.get(server.url("/v1/quotes")).bearer_auth(token.trim());
    assert_eq!(request.send().await.unwrap().status(), 200);
}
