//! Keeps the keys of tokens up to date. This is the only part of this crate that uses the network.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

use super::Auth;
use super::jwks::JWKS_BYTES_MAX;

/// How often key files are checked.
const FILES_EVERY: Duration = Duration::from_secs(2);
/// The time limit for a complete response of the signer's server.
const TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads changed key files, and fetches the URL when it is due, for the current `Auth`. Runs until cancelled.
pub async fn update_token_keys(current: impl Fn() -> Arc<Auth> + Send, cancel: CancellationToken) {
    let mut client = None;
    let mut files_at = Instant::now() + FILES_EVERY;
    while !cancel.is_cancelled() {
        let auth = current();
        let now = Instant::now();
        if now >= files_at {
            files_at = now + FILES_EVERY;
            let reader = Arc::clone(&auth);
            let read = tokio::task::spawn_blocking(move || reader.keys().read_files());
            if read.await.is_err() {
                tracing::error!("reading the token key files panicked; the old keys stay in force");
            }
        }
        if let Some(url) = auth.keys().url().filter(|_| auth.keys().start_fetch_if_due(now)) {
            let document = cancel.run_until_cancelled(fetch(&mut client, url)).await;
            let Some(document) = document else { return };
            auth.keys().finish_fetch(document, Instant::now());
        }
        let wake = auth.keys().url().map_or(files_at, |_| auth.keys().next_fetch().min(files_at));
        tokio::select! {
            () = cancel.cancelled() => return,
            () = auth.keys().fetch_requested() => {}
            () = tokio::time::sleep_until(wake.into()) => {}
        }
    }
}

/// Fetches a key set. Redirects are not followed, because only the configured URL is trusted.
async fn fetch(client: &mut Option<KeyClient>, url: &str) -> Result<Vec<u8>, String> {
    let is_encrypted = !url.starts_with("http:");
    if client.as_ref().is_none_or(|client| client.is_encrypted != is_encrypted) {
        let http = build(is_encrypted).map_err(|error| explain(&error))?;
        *client = Some(KeyClient { is_encrypted, http });
    }
    let KeyClient { http: client, .. } = client.as_ref().expect("it was just created");
    let mut answer = client.get(url).send().await.map_err(|error| explain(&error))?;
    let status = answer.status();
    if status.is_redirection() {
        return Err(format!("the server responded with {status}; set jwks_url to the URL that it redirects to"));
    }
    if status != 200 {
        return Err(format!("the server responded with {status}, expected 200"));
    }
    let mut document = Vec::new();
    while let Some(chunk) = answer.chunk().await.map_err(|error| explain(&error))? {
        if document.len() + chunk.len() > JWKS_BYTES_MAX {
            return Err(format!("the response has more than {JWKS_BYTES_MAX} bytes"));
        }
        document.extend_from_slice(&chunk);
    }
    Ok(document)
}

/// The client for the current URL, which a reload can change.
struct KeyClient {
    is_encrypted: bool,
    http: reqwest::Client,
}

/// The certificate authorities of the system are loaded only for `https://`, because many containers have none.
fn build(is_encrypted: bool) -> Result<reqwest::Client, reqwest::Error> {
    // If the process has installed a provider before, it is the same one.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let client = reqwest::Client::builder();
    let client = if is_encrypted { client } else { client.tls_certs_only([]) };
    client
        .redirect(reqwest::redirect::Policy::none())
        .timeout(TIMEOUT)
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_max_idle_per_host(0)
        .user_agent(concat!("tickwire/", env!("CARGO_PKG_VERSION")))
        .build()
}

/// Describes an error with its causes, but without the URL, whose query can contain secrets.
fn explain(error: &reqwest::Error) -> String {
    let mut words =
        if error.is_timeout() { "the server did not respond in time".to_owned() } else { error_text(error) };
    let mut cause = std::error::Error::source(error);
    while let Some(error) = cause {
        words.push_str(&format!(": {error}"));
        cause = error.source();
    }
    words
}

fn error_text(error: &reqwest::Error) -> String {
    if error.is_connect() {
        "cannot connect".to_owned()
    } else if error.is_body() || error.is_decode() {
        "the connection was closed before the end of the response".to_owned()
    } else {
        "the request failed".to_owned()
    }
}
