//! Connections to a server: its address, TLS, requests, and publishing over HTTP.

mod base;
mod pinning;

use std::{
    fmt,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use reqwest::{StatusCode, header, redirect::Policy};
use rustls::ClientConfig;
use serde::Deserialize;
use tickwire_config::parse_duration;
use tickwire_trust::{BadAuthority, ClientIdentity, ClientTls, TlsError, is_this_machine};

pub(crate) use self::base::USUAL_SOCKET;
use crate::{
    connection::{HEADING, Port},
    failure::Failure,
    output::{printable, write_failure},
    plain,
};

/// The default address of a server.
pub const DEFAULT_URL: &str = "http://127.0.0.1:4000";

/// The default address of its admin port.
pub const DEFAULT_ADMIN: &str = "http://127.0.0.1:4040";

/// The explanation for [`needs_tls`].
pub const NEEDS_TLS: &str = "this port requires TLS; write https:// in the URL";

/// How long a server may take to respond. It is longer than the time that the server itself waits for the owners of symbols.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a download may take, which can have many gigabytes.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before a retry if a server at capacity sends no `Retry-After`.
const RETRY_AFTER_DEFAULT: Duration = Duration::from_millis(200);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(10);

/// The protocol of an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// `http` or `https`. `ws` and `wss` are accepted too, so that all commands can use the same `TICKWIRE_URL`.
    Http,
    /// `grpc` or `grpcs`.
    Grpc,
}

/// The address of a server.
#[derive(Debug, Clone)]
pub struct Url {
    parsed: reqwest::Url,
    /// The port that the option is for.
    port: Port,
    /// The result of [`Self::base`], which all clones share.
    base: Arc<OnceLock<String>>,
}

impl Url {
    /// Parses the value of `--url` for a command that uses HTTP or gRPC.
    pub fn parse(text: &str) -> Result<Self, String> {
        Self::parse_as(
            text,
            Port::Public,
            "expected HOST:PORT, https://HOST:PORT or grpc://HOST:PORT, for example http://127.0.0.1:4000",
        )
    }

    /// Parses the value of `--url` for a command that uses HTTP only.
    pub fn parse_http(text: &str) -> Result<Self, String> {
        const EXPECTED: &str = "expected HOST:PORT or https://HOST:PORT, for example http://127.0.0.1:4000";
        let url = Self::parse_as(text, Port::Public, EXPECTED)?;
        match url.protocol() {
            Protocol::Http => Ok(url),
            Protocol::Grpc => {
                Err(format!("{text:?} is the address of a gRPC port, but this command uses HTTP; {EXPECTED}"))
            }
        }
    }

    /// Parses the value of `--admin`.
    pub fn parse_admin(text: &str) -> Result<Self, String> {
        Self::parse_as(text, Port::Admin, "expected the admin port as HOST:PORT, for example http://127.0.0.1:4040")
    }

    /// Parses the value of `--grpc`.
    pub fn parse_grpc(text: &str) -> Result<Self, String> {
        Self::parse_as(text, Port::Grpc, "expected the gRPC port as HOST:PORT, for example grpc://127.0.0.1:4001")
    }

    fn parse_as(text: &str, port: Port, expected: &str) -> Result<Self, String> {
        let text = plain::plain(text.trim());
        let url = reqwest::Url::parse(&completed(text, port))
            .map_err(|error| format!("{text:?} is not a URL ({error}); {expected}"))?;
        let known = ["http", "https", "ws", "wss", "grpc", "grpcs"].contains(&url.scheme());
        if known && url.host().is_some() {
            Ok(Self { parsed: url, port, base: Arc::default() })
        } else {
            Err(format!("{text:?} is not the URL of a server; {expected}"))
        }
    }

    /// The whole URL.
    pub fn as_str(&self) -> &str {
        self.parsed.as_str()
    }

    /// The protocol that the scheme names.
    pub fn protocol(&self) -> Protocol {
        if self.parsed.scheme().starts_with("grpc") { Protocol::Grpc } else { Protocol::Http }
    }

    /// Whether the scheme asks for TLS.
    pub fn is_encrypted(&self) -> bool {
        ["https", "wss", "grpcs"].contains(&self.parsed.scheme())
    }

    /// Whether the host is this machine.
    pub fn is_loopback(&self) -> bool {
        let host = self.parsed.host_str().unwrap_or_default().trim_matches(['[', ']']);
        host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
    }

    /// The address for a gRPC client. These clients have no TLS and would send quotes and keys in clear text, so `grpcs://` is refused.
    pub fn grpc_origin(&self) -> Result<String, Failure> {
        if self.is_encrypted() {
            return Err(Failure::usage(format!(
                "{self}: gRPC with TLS is not supported; publish to https://HOST:PORT instead"
            )));
        }
        Ok(self.origin())
    }

    /// `http://host:port` or `https://host:port`, without a path.
    pub fn origin(&self) -> String {
        let (scheme, port) = if self.is_encrypted() { ("https", 443) } else { ("http", 80) };
        let port = self.parsed.port().unwrap_or(if self.protocol() == Protocol::Grpc { 4001 } else { port });
        format!("{scheme}://{}:{port}", self.parsed.host_str().unwrap_or_default())
    }
}

/// Completes `HOST:PORT`, `:PORT` and `HOST`.
fn completed(text: &str, default_port: Port) -> String {
    let (authority, path) = text.split_at(text.find('/').unwrap_or(text.len()));
    // A number alone would be read as an IPv4 address, but is meant as a port.
    let is_number = authority.bytes().all(|byte| byte.is_ascii_digit());
    if authority.ends_with(']') || !(is_number || authority.contains(':')) {
        return format!("http://{authority}:{}{path}", default_port.default_number());
    }

    let Some((host, port)) = authority.rsplit_once(':') else { return text.to_owned() };
    let default_host = if host.is_empty() { "127.0.0.1" } else { "" };
    match port.parse::<u16>() {
        Ok(443) => format!("https://{default_host}{text}"),
        Ok(_) => format!("http://{default_host}{text}"),
        Err(_) => text.to_owned(),
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str().trim_end_matches('/'))
    }
}

/// Parses the value of `--url` for a command that opens a socket.
pub fn parse_socket_url(text: &str) -> Result<tickwire_client::Options, String> {
    tickwire_client::Options::new(Url::parse_http(text)?.as_str()).map_err(|error| error.to_string())
}

/// Parses a duration such as `250ms`, `10s` or `1h`.
pub fn parse_time(text: &str) -> Result<Duration, String> {
    parse_duration(text).ok_or_else(|| format!("{text:?} is not a duration, for example 250ms, 10s, 1h or 1w"))
}

/// The trusted certificate authorities, and the client's certificate.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct CaArg {
    /// A PEM file with the certificate authorities to trust for https:// and wss://. By default, those of the system
    #[arg(long, env = "TICKWIRE_CA", value_name = "FILE", help_heading = HEADING)]
    ca: Option<PathBuf>,
    /// Whether `ca` is the server's own certificate, from its configuration.
    #[arg(skip)]
    is_pinned: bool,
    #[command(flatten)]
    identity: IdentityArg,
}

/// The certificate of a command.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct IdentityArg {
    /// A PEM file with a client certificate, for a server or load balancer that asks for one
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// A PEM file with the private key of --tls-cert
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
}

impl IdentityArg {
    /// The files of a connection with this certificate and these authorities.
    pub fn with_ca(&self, ca: Option<&Path>) -> ClientTls {
        let [ca, cert, key] = [ca, self.tls_cert.as_deref(), self.tls_key.as_deref()].map(|file| file.map(plain::path));
        ClientTls { ca, identity: cert.zip(key).map(|(cert, key)| ClientIdentity { cert, key }) }
    }
}

impl CaArg {
    /// Trusts the server's own certificate in this file, unless the user has named others.
    pub(crate) fn trust_by_default(&mut self, file: Option<&Path>) {
        if self.ca.is_none() {
            self.ca = file.map(Path::to_owned);
            self.is_pinned = file.is_some();
        }
    }

    /// The configuration of TLS, if any file was given.
    pub fn tls(&self) -> Result<Option<Arc<ClientConfig>>, Failure> {
        let files = self.identity.with_ca(self.ca.as_deref());
        if !files.is_set() {
            return Ok(None);
        }

        let config = files.read().and_then(|contents| match self.is_pinned {
            true => pinning::client_config(&contents),
            false => contents.config(contents.authorities(BadAuthority::Refuse)?),
        });
        config.map(|config| Some(Arc::new(config))).map_err(|error| match error {
            TlsError::File { file, reason } if files.ca.as_ref() == Some(&file) => Failure::Usage(format!(
                "--ca: {}: {reason}; expected PEM with -----BEGIN CERTIFICATE-----",
                file.display()
            )),
            TlsError::File { .. } => Failure::usage(format!("--tls-cert and --tls-key: {error}")),
            TlsError::NoAuthorities => Failure::failed(
                "the system has no certificate authorities; install ca-certificates, or name the CAs with --ca FILE",
            ),
        })
    }
}

/// A quote that the server rejected.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct RejectedQuote {
    /// The index of the quote in the request, from 0.
    pub index: usize,
    /// The reason.
    pub error: String,
    /// The stable code of the reason.
    #[serde(default)]
    pub code: String,
    /// Whether the quote may be accepted if it is sent again.
    #[serde(default)]
    pub retryable: bool,
}

/// The result of one request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PublishResult {
    /// The number of accepted quotes.
    pub accepted: u64,
    /// Accepted quotes that had been accepted before. gRPC does not report this number.
    pub duplicates: u64,
    /// The other quotes, with the reasons.
    pub rejected: Vec<RejectedQuote>,
    /// Remarks about the accepted quotes.
    pub notices: Notices,
    /// When to send the retryable quotes again.
    pub retry_after: Option<Duration>,
}

/// What a server says about records that it has accepted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Notices {
    /// The number of records that are in no bar.
    pub without_bar: u64,
    /// Messages for the publisher.
    pub warnings: Vec<String>,
}

/// The body of a successful response to `POST /v1/quotes`.
#[derive(Debug, Deserialize)]
struct AcceptedBody {
    accepted: u64,
    #[serde(default)]
    duplicates: u64,
    #[serde(default)]
    rejected: Vec<RejectedQuote>,
    #[serde(flatten)]
    notices: Notices,
}

/// The body of any other response.
#[derive(Debug, Default, Deserialize)]
struct ResponseBody {
    #[serde(default)]
    accepted: u64,
    #[serde(default)]
    duplicates: u64,
    #[serde(default)]
    rejected: Vec<RejectedQuote>,
    #[serde(flatten)]
    notices: Notices,
    /// Problem JSON (RFC 9457): a short description of the error.
    title: Option<String>,
    detail: Option<String>,
}

/// The encodings of quotes in a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContentType {
    /// One JSON object, or an array of them.
    Json,
    /// One JSON object in each line.
    Ndjson,
    /// A table with a header.
    Csv,
}

impl ContentType {
    fn as_str(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Ndjson => "application/x-ndjson",
            Self::Csv => "text/csv",
        }
    }
}

/// Publishes over HTTP.
#[derive(Debug, Clone)]
pub struct HttpPublisher {
    client: reqwest::Client,
    endpoint: String,
    key: Option<String>,
}

/// The response of `GET /v1/fields`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ListedFields {
    /// The named fields that the server reads.
    pub fields: Vec<String>,
    /// The patterns in its `market.signed`.
    pub signed: Vec<String>,
}

impl HttpPublisher {
    /// A publisher for the node at this address, with an API key if there is one.
    pub async fn new(url: &Url, key: Option<String>, ca: &CaArg) -> Result<Self, Failure> {
        let endpoint = format!("{}/v1/quotes", url.base(ca).await?);
        Ok(Self { client: http_client(url, ca)?, endpoint, key })
    }

    /// Empty if the address or the key is wrong, which the next request reports.
    ///
    /// # Errors
    /// If the server fails, or stays busy, because a guess would change the meaning of zeros.
    pub async fn listed_fields(&self) -> Result<ListedFields, Failure> {
        let url = format!("{}fields", self.endpoint.trim_end_matches("quotes"));
        let response = get_patiently(&self.client, &url, self.key.as_deref()).await;
        let response = response.map_err(|error| self.request_error(&error))?;

        if response.status().is_server_error() || is_temporary(response.status()) {
            return Err(refusal(&reqwest::Method::GET, &url, response, self.key.is_some()).await);
        }
        let body = response.bytes().await.map_err(|error| self.request_error(&error))?;
        Ok(serde_json::from_slice(&body).unwrap_or_default())
    }

    /// Sends `count` quotes in one request.
    pub async fn send(&self, content_type: ContentType, body: Bytes, count: usize) -> Result<PublishResult, Failure> {
        let mut request =
            self.client.post(&self.endpoint).header(header::CONTENT_TYPE, content_type.as_str()).body(body);
        if let Some(key) = &self.key {
            request = request.bearer_auth(key);
        }
        let response = request.send().await.map_err(|error| self.request_error(&error))?;
        let (status, retry_after) = (response.status(), retry_after(response.headers()));
        if needs_tls(response.headers()) {
            return Err(refusal(&reqwest::Method::POST, &self.endpoint, response, self.key.is_some()).await);
        }
        let text = response.text().await.map_err(|error| self.request_error(&error))?;
        if status.is_success() {
            let AcceptedBody { accepted, duplicates, rejected, notices } =
                parse_accepted(&self.endpoint, status, &text)?;
            return Ok(PublishResult { accepted, duplicates, rejected, notices, retry_after });
        }
        let body: ResponseBody = serde_json::from_str(&text).unwrap_or_default();
        if status == StatusCode::TOO_MANY_REQUESTS {
            let wait = retry_after.unwrap_or(RETRY_AFTER_DEFAULT).min(RETRY_AFTER_MAX);
            return Ok(busy_result(body, count, wait));
        }
        Err(self.refused_request(status, &body, &text))
    }

    fn refused_request(&self, status: StatusCode, body: &ResponseBody, text: &str) -> Failure {
        let detail = body.detail.as_deref().or(body.title.as_deref()).unwrap_or(text).trim();
        refused_request(&format!("POST {}", self.endpoint), status, detail, self.key.is_some())
    }

    fn request_error(&self, error: &reqwest::Error) -> Failure {
        request_error("POST", &self.endpoint, error)
    }
}

/// A client for `url`. Only `https://` needs the certificate authorities of the system, because many containers have none.
pub fn http_client(url: &Url, ca: &CaArg) -> Result<reqwest::Client, Failure> {
    let configure = |client: reqwest::ClientBuilder| {
        let client = if url.parsed.host_str().is_some_and(is_this_machine) { client.no_proxy() } else { client };
        // A redirect to `http://` would repeat the request in clear text.
        client.https_only(url.is_encrypted()).connect_timeout(CONNECT_TIMEOUT).timeout(ANSWER_TIMEOUT)
    };
    let client = match (ca.tls()?, url.is_encrypted()) {
        (Some(tls), _) => {
            configure(reqwest::Client::builder().tls_backend_preconfigured(ClientConfig::clone(&tls))).build()
        }
        (None, true) => configure(reqwest::Client::builder()).build(),
        (None, false) => {
            let without_authorities = || configure(reqwest::Client::builder()).tls_certs_only([]).redirect(no_https());
            configure(reqwest::Client::builder()).build().or_else(|_| without_authorities().build())
        }
    };
    client.map_err(|error| {
        Failure::failed(format!(
            "cannot verify the certificate of {url}: {}; install the package ca-certificates, or name the CAs with --ca FILE",
            root_cause(&error)
        ))
    })
}

/// Explains a redirect to `https://` on a system without certificate authorities.
fn no_https() -> Policy {
    Policy::custom(|attempt| match attempt.url().scheme() {
        "https" => {
            let url = attempt.url().clone();
            attempt.error(format!("the server redirects to {url}, but this system has no certificate authorities"))
        }
        _ => Policy::default().redirect(attempt),
    })
}

/// The error for a request that the server refused.
pub fn refused_request(request: &str, status: StatusCode, detail: &str, with_key: bool) -> Failure {
    let hint = match status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN if !with_key => {
            "\nno API key was sent; add --key or --key-file, or set TICKWIRE_KEY. Only a server on this machine without [[auth.key]] has a development key"
        }
        _ => "",
    };
    Failure::failed(format!(
        "{request} was refused: {status}: {}{hint}",
        detail.split('\n').map(printable).collect::<Vec<_>>().join("\n  ")
    ))
}

/// The innermost error. The errors of `reqwest` around it have no details.
fn root_cause(error: &reqwest::Error) -> &dyn std::error::Error {
    let mut cause: &dyn std::error::Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause
}

/// The error for a request without a response.
pub fn request_error(method: &str, endpoint: &str, error: &reqwest::Error) -> Failure {
    let cause = root_cause(error);
    // A port without TLS answers a TLS handshake with something else, or with this alert.
    let text = cause.to_string();
    if error.is_connect() && (text.contains("InvalidContentType") || text.contains("HandshakeFailure")) {
        return Failure::Unreachable(format!(
            "cannot connect to {endpoint}: the server does not use TLS at this port; write http:// instead, or use a port that has TLS"
        ));
    }
    if error.is_connect() && text.contains("invalid peer certificate") {
        return Failure::Unreachable(format!(
            "cannot connect to {endpoint}: {cause}; use a name in the server's certificate, and pass a private CA with --ca FILE"
        ));
    }
    if error.is_connect() || error.is_timeout() {
        return Failure::Unreachable(format!("cannot connect to {endpoint}: {cause}; is the server running?"));
    }
    Failure::failed(format!("{method} {endpoint}: {cause}"))
}

/// Sends a request without a body. Returns the response if it is a success.
async fn request(
    method: &reqwest::Method,
    url: &Url,
    endpoint: &str,
    key: Option<&str>,
    ca: &CaArg,
    body: Bytes,
    timeout: Duration,
) -> Result<reqwest::Response, Failure> {
    let mut request = http_client(url, ca)?.request(method.clone(), endpoint).timeout(timeout);
    if !body.is_empty() {
        request = request.body(body);
    }
    if let Some(key) = key {
        request = request.bearer_auth(key);
    }
    let response = request.send().await.map_err(|error| request_error(method.as_str(), endpoint, &error))?;
    if response.status().is_success() {
        return Ok(response);
    }
    Err(refusal(method, endpoint, response, key.is_some()).await)
}

/// The error for a response that is not a success.
pub async fn refusal(method: &reqwest::Method, endpoint: &str, response: reqwest::Response, with_key: bool) -> Failure {
    let status = response.status();
    let detail = match (needs_tls(response.headers()), response.text().await) {
        (true, _) => NEEDS_TLS.to_owned(),
        (false, Err(error)) => return request_error(method.as_str(), endpoint, &error),
        (false, Ok(text)) => {
            let body: ResponseBody = serde_json::from_str(&text).unwrap_or_default();
            body.detail.or(body.title).unwrap_or(text)
        }
    };
    refused_request(&format!("{method} {endpoint}"), status, detail.trim(), with_key)
}

/// Whether a port with TLS has refused a request without it.
pub fn needs_tls(headers: &header::HeaderMap) -> bool {
    headers.get("x-tickwire-reason").is_some_and(|reason| reason == "not_tls")
}

/// How long a request is repeated. A node restarts in less time.
pub const RETRY_TIME: Duration = Duration::from_secs(30);
/// The shortest pause before a request is repeated.
pub const PAUSE_MIN: Duration = Duration::from_millis(250);
/// The longest one, whatever the server asks for.
pub const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Whether the same request may succeed later.
pub fn is_temporary(status: StatusCode) -> bool {
    matches!(status.as_u16(), 408 | 429 | 502..=504)
}

/// Sends a GET, and repeats it for up to [`RETRY_TIME`] while the cluster is busy or changes. Returns the last response.
pub async fn get_patiently(
    client: &reqwest::Client,
    url: &str,
    key: Option<&str>,
) -> reqwest::Result<reqwest::Response> {
    let began = std::time::Instant::now();
    loop {
        let response = key.into_iter().fold(client.get(url), reqwest::RequestBuilder::bearer_auth).send().await?;
        if !is_temporary(response.status()) || began.elapsed() >= RETRY_TIME {
            return Ok(response);
        }
        tokio::time::sleep(retry_after(response.headers()).unwrap_or_default().clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}

/// Sends a GET and writes the body of the response, which can be larger than the memory.
pub async fn download(
    url: &Url,
    path: &str,
    key: Option<&str>,
    ca: &CaArg,
    out: &mut impl std::io::Write,
) -> Result<(), Failure> {
    let endpoint = format!("{}{path}", url.base(ca).await?);
    let mut response = request(&reqwest::Method::GET, url, &endpoint, key, ca, Bytes::new(), DOWNLOAD_TIMEOUT).await?;
    while let Some(chunk) = response.chunk().await.map_err(|error| request_error("GET", &endpoint, &error))? {
        out.write_all(&chunk).map_err(write_failure)?;
    }
    Ok(())
}

/// Sends a request without a body, and returns the JSON of the response.
pub async fn request_json(
    method: reqwest::Method,
    url: &Url,
    path: &str,
    key: Option<&str>,
    ca: &CaArg,
) -> Result<serde_json::Value, Failure> {
    let endpoint = format!("{}{path}", url.base(ca).await?);
    let response = request(&method, url, &endpoint, key, ca, Bytes::new(), ANSWER_TIMEOUT).await?;
    read_json(&method, &endpoint, response).await
}

pub(crate) async fn post_json(
    url: &Url,
    path: &str,
    key: Option<&str>,
    ca: &CaArg,
    body: Bytes,
    extra: Duration,
) -> Result<serde_json::Value, Failure> {
    let method = reqwest::Method::POST;
    let endpoint = format!("{}{path}", url.base(ca).await?);
    let response = request(&method, url, &endpoint, key, ca, body, ANSWER_TIMEOUT.saturating_add(extra)).await?;
    read_json(&method, &endpoint, response).await
}

async fn read_json(
    method: &reqwest::Method,
    endpoint: &str,
    response: reqwest::Response,
) -> Result<serde_json::Value, Failure> {
    let status = response.status();
    let text = response.text().await.map_err(|error| request_error(method.as_str(), endpoint, &error))?;
    serde_json::from_str(&text).map_err(|_| {
        Failure::failed(format!("{method} {endpoint}: the response ({status}) is not JSON; is this the right port?"))
    })
}

/// Parses a successful response. Other servers also respond with 200, for example the gRPC port of a node. Without a count of accepted
/// quotes, it is unknown whether any was published.
fn parse_accepted(endpoint: &str, status: StatusCode, text: &str) -> Result<AcceptedBody, Failure> {
    serde_json::from_str(text).map_err(|_| {
        Failure::failed(format!(
            "POST {endpoint}: the response ({status}) has no count of accepted quotes, so it is unknown whether any was published; \
             expected the port of listen.http, by default 4000"
        ))
    })
}

/// The result of a response with status 429. If the response lists no quotes, none was accepted.
fn busy_result(body: ResponseBody, count: usize, wait: Duration) -> PublishResult {
    let rejected = if body.rejected.is_empty() && body.accepted == 0 {
        let error = body.detail.or(body.title).unwrap_or_else(|| "the node is at capacity".to_owned());
        let reject = |index| RejectedQuote { index, error: error.clone(), code: "busy".to_owned(), retryable: true };
        (0..count).map(reject).collect()
    } else {
        body.rejected
    };
    PublishResult {
        accepted: body.accepted,
        duplicates: body.duplicates,
        rejected,
        notices: body.notices,
        retry_after: Some(wait),
    }
}

/// Reads the header in seconds. Tickwire does not send the form with a date.
pub fn retry_after(headers: &header::HeaderMap) -> Option<Duration> {
    let seconds = headers.get(header::RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_works_for_http_websocket_and_grpc() {
        for (text, protocol, origin) in [
            ("http://127.0.0.1:4000", Protocol::Http, "http://127.0.0.1:4000"),
            ("ws://localhost:4000/socket", Protocol::Http, "http://localhost:4000"),
            ("https://quotes.example/", Protocol::Http, "https://quotes.example:443"),
            ("localhost:4000", Protocol::Http, "http://localhost:4000"),
            ("10.0.0.5:4000/socket", Protocol::Http, "http://10.0.0.5:4000"),
            ("[::1]:4000", Protocol::Http, "http://[::1]:4000"),
            (":4010", Protocol::Http, "http://127.0.0.1:4010"),
            ("quotes.example:443", Protocol::Http, "https://quotes.example:443"),
            ("grpc://[::1]:4001", Protocol::Grpc, "http://[::1]:4001"),
            ("grpcs://quotes.example", Protocol::Grpc, "https://quotes.example:4001"),
        ] {
            let url = Url::parse(text).unwrap();
            assert_eq!((url.protocol(), url.origin().as_str()), (protocol, origin), "{text}");
        }
        for bad in ["", "/socket", "localhost:70000", "4000", "ftp://host", "http://"] {
            let error = Url::parse(bad).unwrap_err();
            assert!(error.contains("for example"), "{error}");
        }
    }

    #[test]
    fn host_alone_has_the_default_port_of_its_option() {
        for (url, expected) in [
            (Url::parse_http("localhost"), "http://localhost:4000"),
            (Url::parse_http("10.0.0.5/live"), "http://10.0.0.5:4000/live"),
            (Url::parse_admin("[::1]"), "http://[::1]:4040"),
            (Url::parse_grpc("node-1"), "http://node-1:4001"),
            (Url::parse_http("http://quotes.example"), "http://quotes.example"),
        ] {
            assert_eq!(url.unwrap().to_string(), expected);
        }
    }

    #[test]
    fn success_without_accepted_count_is_an_error() {
        for text in ["", "{}", "<html>"] {
            let failure = parse_accepted("http://a/v1/quotes", StatusCode::OK, text).unwrap_err();
            assert!(failure.message().unwrap().contains("listen.http"), "{text}");
        }
        assert_eq!(
            parse_accepted("http://a/v1/quotes", StatusCode::ACCEPTED, r#"{"accepted":0}"#).unwrap().accepted,
            0
        );
    }

    #[test]
    fn only_quotes_counted_by_a_busy_server_are_accepted() {
        let whole = busy_result(ResponseBody::default(), 3, Duration::from_secs(1));
        assert_eq!((whole.accepted, whole.rejected.len()), (0, 3));
        assert!(whole.rejected.iter().all(|quote| quote.retryable));
        let text = r#"{"title":"busy","accepted":2,"rejected":[{"index":1,"error":"no room","code":"busy","retryable":true}]}"#;
        let part = busy_result(serde_json::from_str(text).unwrap(), 3, Duration::from_secs(1));
        assert_eq!((part.accepted, part.rejected.len(), part.rejected[0].index), (2, 1, 1));
    }
}
