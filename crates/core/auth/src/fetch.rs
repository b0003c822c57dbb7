//! Keeps the keys of tokens up to date. This is the only part of this crate that uses the network.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tickwire_trust::{ClientTls, is_this_machine};
use tokio_util::sync::CancellationToken;

use super::{Auth, jwks::JWKS_BYTES_MAX};

/// How often key files are checked.
const FILES_EVERY: Duration = Duration::from_secs(2);
/// The time limit for a complete response of the signer's server.
const TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads changed key files, and fetches the URL when it is due. `current` returns the `Auth` in force, and the TLS
/// files for the URL. Runs until cancelled.
pub async fn update_token_keys(current: impl Fn() -> (Arc<Auth>, ClientTls) + Send, cancel: CancellationToken) {
    let mut files_at = Instant::now() + FILES_EVERY;
    while !cancel.is_cancelled() {
        let (auth, tls) = current();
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
            let document = cancel.run_until_cancelled(fetch(url, tls)).await;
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
async fn fetch(url: &str, tls: ClientTls) -> Result<Vec<u8>, String> {
    let url = reqwest::Url::parse(url).map_err(|error| format!("the URL is invalid: {error}"))?;
    let target = url.clone();
    let client =
        tokio::task::spawn_blocking(move || build(&target, &tls)).await.map_err(|error| error.to_string())??;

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

/// A client for one request. It reads the files, so it blocks.
fn build(url: &reqwest::Url, tls: &ClientTls) -> Result<reqwest::Client, String> {
    let tls = tls.read().and_then(|contents| contents.http_config(url.scheme() == "https"));
    let mut client = reqwest::Client::builder().tls_backend_preconfigured(tls.map_err(|error| error.to_string())?);
    if url.host_str().is_some_and(is_this_machine) {
        client = client.no_proxy();
    }

    client
        .redirect(reqwest::redirect::Policy::none())
        .timeout(TIMEOUT)
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_max_idle_per_host(0)
        .user_agent(concat!("tickwire/", env!("CARGO_PKG_VERSION")))
        .build()
        .map_err(|error| explain(&error))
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
