//! Sends the HTTP requests of live feeds, for tokens and snapshots.

use std::time::Duration;

use reqwest::{
    Client, Method, Response, StatusCode,
    header::{HeaderMap, RETRY_AFTER},
};
use tickwire_quotes::excerpt;
use tickwire_trust::{TlsContents, TlsError};

use crate::{
    connection::LiveOptions,
    credentials::{blocking, request_tls},
    proxy::{LOGIN_REQUIRED, Proxy, ProxyError, Route, root_cause},
};

/// A snapshot of 1,000 levels on each side has about 64 KiB.
const BODY_MAX: usize = 4 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_AFTER_USUAL: Duration = Duration::from_secs(60);
/// The longest ban of Binance.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3 * 24 * 3_600);

#[derive(Default)]
pub(crate) struct HttpRequest {
    pub(crate) method: Method,
    pub(crate) url: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: String,
    /// Whether the response may contain a secret, so that no error may quote it.
    pub(crate) has_secrets: bool,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    #[error("{0}")]
    Transport(String),
    #[error(transparent)]
    Proxy(#[from] ProxyError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("the venue answers {status}; no request follows for {pause:?}")]
    Limited { status: StatusCode, pause: Duration },
    #[error("the venue answers {status}{detail}")]
    Status { status: StatusCode, detail: String },
    #[error("{0}")]
    Malformed(String),
}

impl From<reqwest::Error> for FetchError {
    /// Keeps only the root cause. The address can contain the key of a relay.
    fn from(error: reqwest::Error) -> Self {
        Self::Transport(root_cause(&error.without_url()))
    }
}

/// A client for one host.
pub(crate) struct HttpClient<'a> {
    options: &'a LiveOptions,
    /// It pools its connections, so it stays only as long as the files that it was built from.
    client: Option<(Setup, Client)>,
}

#[derive(Clone, PartialEq)]
struct Setup {
    proxy: Proxy,
    /// `None` for `http://`.
    tls: Option<TlsContents>,
}

impl<'a> HttpClient<'a> {
    pub(crate) fn new(options: &'a LiveOptions) -> Self {
        Self { options, client: None }
    }

    /// Returns the body of a successful response.
    pub(crate) async fn fetch(&mut self, mut request: HttpRequest) -> Result<Vec<u8>, FetchError> {
        let setup = self.current_setup(&request.url).await?;
        let route = setup.proxy.route(&request.url)?;
        // Without TLS, the response can be an error page of the proxy that repeats its credentials.
        request.has_secrets |= route.is_some() && !request.url.starts_with("https:");

        let client = match self.client.take() {
            Some((known, client)) if known == setup => client,
            _ => build_client(setup.tls.clone(), route.as_ref()).await?,
        };
        let (_, client) = self.client.insert((setup, client));
        match (send(client, request).await, route) {
            (Err(FetchError::Transport(cause)), Some(route)) => Err(route.explain(cause).into()),
            (result, _) => result,
        }
    }

    async fn current_setup(&self, url: &str) -> Result<Setup, TlsError> {
        let files = self.options.tls.clone();
        let tls = if url.starts_with("https:") { Some(blocking(move || files.read()).await?) } else { None };
        Ok(Setup { proxy: self.options.proxy.current().await, tls })
    }
}

async fn send(client: &Client, request: HttpRequest) -> Result<Vec<u8>, FetchError> {
    let HttpRequest { method, url, mut headers, body, has_secrets } = request;
    if method == Method::POST {
        // The library omits the length of an empty body, which some servers refuse.
        headers.insert("content-length", body.len().into());
    }
    let mut response = client.request(method, url).headers(headers).body(body).send().await?;
    let status = response.status();
    if status == StatusCode::PROXY_AUTHENTICATION_REQUIRED {
        return Err(FetchError::Transport(LOGIN_REQUIRED.to_owned()));
    }
    if let Some(pause) = demanded_pause(&response) {
        return Err(FetchError::Limited { status, pause });
    }
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > BODY_MAX {
            return Err(FetchError::Malformed(format!("the answer has more than {BODY_MAX} bytes")));
        }
        body.extend_from_slice(&chunk);
    }
    if !status.is_success() {
        let detail = if has_secrets { String::new() } else { format!(": {}", excerpt(&body)) };
        return Err(FetchError::Status { status, detail });
    }
    Ok(body)
}

/// Binance warns with 429 and bans with 418. Firewalls answer 403.
fn demanded_pause(response: &Response) -> Option<Duration> {
    let status = response.status();
    let seconds = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
    let is_limit = matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::IM_A_TEAPOT | StatusCode::FORBIDDEN);
    let pause = seconds.map(Duration::from_secs).or(is_limit.then_some(RETRY_AFTER_USUAL))?;
    (!status.is_success()).then_some(pause.min(RETRY_AFTER_MAX))
}

/// Like the stream, it follows no redirect.
async fn build_client(tls: Option<TlsContents>, route: Option<&Route>) -> Result<Client, FetchError> {
    let tls = match tls {
        Some(contents) => blocking(move || request_tls(&contents)).await?,
        None => TlsContents::default().http_config(false)?,
    };

    let client = Client::builder().tls_backend_preconfigured(tls);
    let mut client = client.no_proxy().redirect(reqwest::redirect::Policy::none()).timeout(TIMEOUT);
    if let Some(route) = route {
        let mut proxy = reqwest::Proxy::all(route.proxy.uri().to_string())?;
        if let Some(credentials) = route.proxy.basic_auth() {
            proxy = proxy.custom_http_auth(credentials.clone());
        }
        client = client.proxy(proxy);
    }
    Ok(client.user_agent(concat!("tickwire/", env!("CARGO_PKG_VERSION"))).build()?)
}
