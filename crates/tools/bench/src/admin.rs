//! HTTP clients for the admin port of a node.

use std::time::Duration;

use reqwest::{Client, ClientBuilder, Url, redirect::Policy};
use tickwire_trust::is_this_machine;

const TIMEOUT: Duration = Duration::from_secs(5);

/// A client for the admin port at `url`.
///
/// # Errors
/// If `url` needs certificate authorities, and the system has none.
pub(crate) fn http_client(url: &str) -> Result<Client, reqwest::Error> {
    let is_local = Url::parse(url).is_ok_and(|url| url.host_str().is_some_and(is_this_machine));
    let configure = |client: ClientBuilder| if is_local { client.no_proxy() } else { client }.timeout(TIMEOUT);
    if url.starts_with("https:") { configure(Client::builder()).build() } else { plain_http_client(configure) }
}

/// A client for `http://` addresses. It also works in containers without certificate authorities. There it cannot follow redirects to `https://`.
///
/// # Errors
/// If `configure` sets something that is not valid.
pub fn plain_http_client(configure: impl Fn(ClientBuilder) -> ClientBuilder) -> Result<Client, reqwest::Error> {
    if let Ok(client) = configure(Client::builder()).build() {
        return Ok(client);
    }
    let redirects = Policy::custom(|attempt| {
        if attempt.url().scheme() == "https" {
            let message =
                format!("the server redirects to {}, but this system has no certificate authorities", attempt.url());
            return attempt.error(message);
        }
        Policy::default().redirect(attempt)
    });
    configure(Client::builder().tls_certs_only([]).redirect(redirects)).build()
}
