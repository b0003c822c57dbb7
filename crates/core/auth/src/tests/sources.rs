//! Tests token keys from files and from a URL: changes, and servers that fail or respond slowly.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::asymmetric::{file, minted, pem_config, text};
use super::*;

/// How long a test waits for a condition.
const PATIENCE: Duration = Duration::from_secs(20);

async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = tokio::time::Instant::now() + PATIENCE;
    while !holds().await {
        assert!(tokio::time::Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// A server with a key set. It counts the requests.
struct Signer {
    answer: Mutex<Answer>,
    fetches: AtomicUsize,
}

#[derive(Clone)]
enum Answer {
    Document(u16, String),
    Redirect(String),
    Silence,
    Endless,
}

async fn respond(State(signer): State<Arc<Signer>>) -> Response {
    signer.fetches.fetch_add(1, Ordering::SeqCst);
    let answer = signer.answer.lock().clone();
    match answer {
        Answer::Document(status, text) => Response::builder().status(status).body(Body::from(text)).unwrap(),
        Answer::Redirect(to) => Response::builder().status(302).header("location", to).body(Body::empty()).unwrap(),
        Answer::Silence => std::future::pending().await,
        Answer::Endless => {
            let chunk = || Ok::<_, std::convert::Infallible>(vec![b' '; 64 << 10]);
            Response::new(Body::from_stream(futures_util::stream::repeat_with(chunk)))
        }
    }
}

struct Fixture {
    signer: Arc<Signer>,
    auth: Arc<Auth>,
    cancel: CancellationToken,
    tasks: TaskTracker,
    config: AuthConfig,
}

impl Fixture {
    async fn start(answer: Answer, cooldown: Duration) -> Self {
        let signer = Arc::new(Signer { answer: Mutex::new(answer), fetches: AtomicUsize::new(0) });
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/jwks.json", listener.local_addr().unwrap());
        let router = axum::Router::new().fallback(respond).with_state(Arc::clone(&signer));
        let (tasks, cancel) = (TaskTracker::new(), CancellationToken::new());
        let ended = cancel.clone();
        tasks.spawn(async move {
            let served = axum::serve(listener, router);
            let _ = ended.run_until_cancelled(async { served.await }).await;
        });
        let mut config = defaults();
        config.jwt.jwks_url = Some(url);
        config.jwt.jwks_cooldown = cooldown;
        let auth = Arc::new(Auth::new(&config, AuthOptions::default()));
        let fixture = Self { signer, auth, cancel, tasks, config };
        fixture.keep(&fixture.auth);
        fixture
    }

    fn keep(&self, auth: &Arc<Auth>) {
        let auth = Arc::clone(auth);
        self.tasks.spawn(update_token_keys(move || (Arc::clone(&auth), Default::default()), self.cancel.clone()));
    }

    fn answers(&self, answer: Answer) {
        *self.signer.answer.lock() = answer;
    }

    fn fetches(&self) -> usize {
        self.signer.fetches.load(Ordering::SeqCst)
    }

    async fn code(&self, token: &str) -> &'static str {
        self.auth.identify_bearer(token).await.map_or_else(|error| error.code(), |_| "ok")
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.cancel.cancel();
    }
}

/// A key set that contains one key of `jwks.json`.
fn set(name: &str) -> Answer {
    let all: Value = serde_json::from_str(&text("jwks.json")).unwrap();
    let key = all["keys"].as_array().unwrap().iter().find(|key| key["kid"] == name).unwrap();
    Answer::Document(200, json!({ "keys": [key] }).to_string())
}

/// A token that is valid today.
fn token(name: &str) -> String {
    let key = SigningKey::from_pem(text(&format!("{name}.pem")).as_bytes()).unwrap();
    let grant = Grant { user: "ada".to_owned(), allow: vec![], publish: None, ttl: Duration::from_secs(600) };
    mint_with(super::Signer::Key { key: &key, kid: Some(name) }, &defaults().jwt, &grant, unix_now()).unwrap()
}

#[tokio::test]
async fn token_with_unknown_key_triggers_one_fetch() {
    let fixture = Fixture::start(set("rsa"), Duration::from_millis(1)).await;
    eventually("the keys are fetched", async || fixture.code(&token("rsa")).await == "ok").await;
    assert_eq!(fixture.fetches(), 1);
    fixture.answers(set("p256"));
    // Many requests at the same time cause only one fetch.
    let token = token("p256");
    tokio::time::sleep(Duration::from_millis(5)).await;
    let codes = futures_util::future::join_all((0..50).map(|_| fixture.code(&token))).await;
    assert!(codes.iter().all(|code| *code == "ok"), "{codes:?}");
    assert_eq!(fixture.fetches(), 2);
    assert_eq!(fixture.code(&super::sources::token("rsa")).await, "token_invalid", "the key is no longer in the set");
}

#[tokio::test]
async fn cooldown_limits_fetches_for_unknown_keys() {
    let fixture = Fixture::start(set("rsa"), Duration::from_secs(3600)).await;
    eventually("the keys are fetched", async || fixture.code(&token("rsa")).await == "ok").await;
    for _ in 0..100 {
        assert_eq!(fixture.code(&token("p256")).await, "token_invalid");
    }
    assert_eq!(fixture.fetches(), 1);
}

#[tokio::test]
async fn tokens_get_retryable_error_until_first_fetch_succeeds() {
    let fixture = Fixture::start(Answer::Document(503, String::new()), Duration::from_secs(3600)).await;
    eventually("the first fetch starts", async || fixture.fetches() >= 1).await;
    assert_eq!(fixture.code(&token("rsa")).await, "keys_unavailable");
    assert_eq!(AuthError::KeysUnavailable.status(), StatusCode::SERVICE_UNAVAILABLE);
    eventually("the error is reported", async || fixture.auth.note().is_some_and(|note| note.contains("503"))).await;
    // A token that no key from a URL can verify is refused immediately.
    assert_eq!(fixture.code(&hs256(&json!({"exp": unix_now() + 60}))).await, "token_invalid");
    fixture.answers(set("rsa"));
    eventually("the next fetch succeeds", async || fixture.code(&token("rsa")).await == "ok").await;
    assert_eq!(fixture.auth.note(), None);
}

#[tokio::test]
async fn known_keys_stay_in_force_while_url_fails() {
    let fixture = Fixture::start(set("rsa"), Duration::ZERO).await;
    eventually("the keys are fetched", async || fixture.code(&token("rsa")).await == "ok").await;
    let elsewhere = Fixture::start(set("p256"), Duration::ZERO).await;
    let redirect = elsewhere.config.jwt.jwks_url.clone().unwrap();
    for (answer, says) in [
        (Answer::Document(500, "oops".to_owned()), "500"),
        (Answer::Document(200, "<html>".to_owned()), "not a JSON Web Key Set"),
        (Answer::Document(200, "{\"keys\":[]}".to_owned()), "no key"),
        (Answer::Document(204, String::new()), "204"),
        (Answer::Redirect(redirect), "redirects"),
        (Answer::Endless, "more than"),
    ] {
        fixture.answers(answer);
        let before = fixture.fetches();
        let noted = async || {
            // An unknown key requests a fetch each time, because the cooldown is zero.
            assert_eq!(fixture.code(&token("p256")).await, "token_invalid");
            fixture.auth.note().is_some_and(|note| note.contains(says))
        };
        eventually(says, noted).await;
        assert!(fixture.fetches() > before);
        assert_eq!(fixture.code(&token("rsa")).await, "ok", "{says}");
    }
}

#[tokio::test]
async fn slow_key_server_does_not_block_requests() {
    let fixture = Fixture::start(Answer::Silence, Duration::ZERO).await;
    eventually("the first fetch starts", async || fixture.fetches() >= 1).await;
    let began = tokio::time::Instant::now();
    assert_eq!(fixture.code(&token("rsa")).await, "keys_unavailable");
    assert!(began.elapsed() < Duration::from_secs(8), "{:?}", began.elapsed());
}

#[tokio::test]
async fn reload_keeps_fetched_keys_of_same_url() {
    let fixture = Fixture::start(set("rsa"), Duration::from_secs(3600)).await;
    eventually("the keys are fetched", async || fixture.code(&token("rsa")).await == "ok").await;
    let mut config = fixture.config.clone();
    config.jwt.leeway = Duration::from_secs(1);
    let renewed = fixture.auth.reloaded(&config, AuthOptions::default());
    assert!(renewed.token(&token("rsa"), unix_now()).is_ok());
    config.jwt.jwks_url = Some("https://id.example/jwks.json".to_owned());
    let elsewhere = fixture.auth.reloaded(&config, AuthOptions::default());
    assert_eq!(elsewhere.token(&token("rsa"), unix_now()).map(drop), Err(AuthError::KeysUnavailable));
}

#[tokio::test]
async fn changed_key_files_are_read_again() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("key.pem");
    std::fs::copy(file("rsa.pub.pem"), &path).unwrap();
    let mut config = defaults();
    config.jwt.pem = vec![PemConfig { file: path.clone(), ..pem_config("rsa.pub.pem", None) }];
    let auth = Arc::new(Auth::new(&config, AuthOptions::default()));
    let (tasks, cancel) = (TaskTracker::new(), CancellationToken::new());
    let kept = Arc::clone(&auth);
    tasks.spawn(update_token_keys(move || (Arc::clone(&kept), Default::default()), cancel.clone()));
    assert!(auth.token(&minted("rsa.pem", None), NOW).is_ok());
    // An operator who empties or deletes the file wants to revoke its keys.
    std::fs::write(&path, "").unwrap();
    auth.keys().read_files();
    assert!(auth.token(&minted("rsa.pem", None), NOW).is_err());
    std::fs::remove_file(&path).unwrap();
    auth.keys().read_files();
    assert!(auth.token(&minted("rsa.pem", None), NOW).is_err());
    std::fs::copy(file("p256.pub.pem"), &path).unwrap();
    eventually("the changed file is read", async || auth.token(&minted("p256.pem", None), NOW).is_ok()).await;
    assert!(auth.token(&minted("rsa.pem", None), NOW).is_err());
    cancel.cancel();
}
