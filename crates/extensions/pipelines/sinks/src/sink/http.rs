//! Sends rows as the body of a `POST`.
//!
//! The URL and the headers can contain secrets. So no message repeats them, and they are removed from the answers of
//! the receiver.

use std::{ops::Range, path::Path, sync::Arc, time::Duration};

use parking_lot::Mutex;
use reqwest::{
    Client, Response, StatusCode, Url,
    header::{self, HeaderMap, HeaderName, HeaderValue},
};
use tickwire_trust::TlsContents;

use super::{
    Format, HttpSettings, UrlSetting,
    batch::Batch,
    failure::{Failure, FailureCode},
};

/// Stands for the token of a request in the URL.
const TOKEN: &str = "{batch}";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Servers close idle connections after a few seconds, and a request at that moment would fail. So this side closes
/// them first.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// A longer `Retry-After` is cut to this.
const RETRY_AFTER_MAX: Duration = Duration::from_mins(1);

/// How much of an answer is read, and how much of it is shown.
const ANSWER_BYTES_MAX: usize = 16 << 10;
const EXCERPT_CHARS: usize = 300;

/// The most that is read of a file with a URL, headers or a password.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The values of these parameters are not secret, and explain an error.
const PUBLIC_PARAMETERS: [&str; 5] = ["db", "database", "bucket", "org", "query"];

/// The errors of ClickHouse that the values of a row cause: text that cannot be parsed, a wrong type, a value out of
/// range, a division by zero, a missing value, `throwIf`, a constraint, and an unknown element of an enum. It answers
/// most of them with the status 500.
const CLICKHOUSE_ROW_ERRORS: [u16; 19] =
    [6, 25, 26, 27, 38, 41, 53, 69, 70, 72, 117, 131, 153, 321, 349, 395, 407, 469, 691];

/// The receiver has taken a request, except for rows that are older than its retention.
pub(super) struct TooOld {
    pub(super) rows: usize,
    pub(super) answer: String,
}

/// Sends each request with the credentials that the files have at that moment.
pub(super) struct HttpReceiver {
    settings: Arc<HttpSettings>,
    format: Format,
    client: Mutex<Arc<HttpClient>>,
}

/// The contents of the settings' files.
#[derive(PartialEq)]
struct Credentials {
    url: String,
    header_lines: String,
    login: Option<(String, String)>,
    tls: TlsContents,
}

/// A client for one version of the credentials.
struct HttpClient {
    client: Client,
    credentials: Credentials,
    /// The host and the port.
    address: String,
    headers: HeaderMap,
    secrets: Secrets,
}

impl HttpReceiver {
    /// Blocks, because it reads files.
    pub(super) fn new(settings: &HttpSettings, format: &Format) -> Result<Self, Failure> {
        let client = Credentials::read(settings).and_then(|it| HttpClient::new(it, settings, format));
        let client = client.map_err(|message| Failure::new(FailureCode::Misconfigured, message))?;
        Ok(Self { settings: Arc::new(settings.clone()), format: format.clone(), client: Mutex::new(Arc::new(client)) })
    }

    pub(super) async fn check(&self) -> Result<(), Failure> {
        self.current_client().await.check().await
    }

    pub(super) async fn send(&self, batch: &Batch, rows: Range<usize>) -> Result<Option<TooOld>, Failure> {
        self.current_client().await.send(batch, rows).await
    }

    /// Builds a new client if the files have changed. If they are unusable, the old client stays, and the problem is
    /// reported after the next failed request.
    async fn current_client(&self) -> Arc<HttpClient> {
        let known = Arc::clone(&self.client.lock());
        let settings = Arc::clone(&self.settings);
        let format = self.format.clone();
        let renewed = tokio::task::spawn_blocking(move || {
            let changed = Credentials::read(&settings).ok().filter(|credentials| *credentials != known.credentials)?;
            HttpClient::new(changed, &settings, &format).ok()
        });

        if let Ok(Some(renewed)) = renewed.await {
            *self.client.lock() = Arc::new(renewed);
        }
        Arc::clone(&self.client.lock())
    }
}

impl Credentials {
    fn read(settings: &HttpSettings) -> Result<Self, String> {
        let url = match &settings.url {
            UrlSetting::Text(url) => url.clone(),
            UrlSetting::File(path) => read_file(path)?.trim().to_owned(),
        };
        let header_lines = settings.headers_file.as_deref().map(read_file).transpose()?.unwrap_or_default();
        let login = match &settings.login {
            Some((user, path)) => Some((user.clone(), read_file(path)?.trim_end_matches(['\r', '\n']).to_owned())),
            None => None,
        };
        let tls = settings.tls.read().map_err(|error| error.to_string())?;
        Ok(Self { url, header_lines, login, tls })
    }
}

impl HttpClient {
    fn new(credentials: Credentials, settings: &HttpSettings, format: &Format) -> Result<Self, String> {
        let parsed = parse_url(&credentials.url).map_err(|problem| format!("the URL {problem}"))?;
        let headers = parse_headers(&credentials.header_lines);
        let mut headers = headers.map_err(|problem| format!("headers_file {problem}"))?;
        let client = client(settings, &credentials.tls, parsed.scheme() == "https")?;

        let mut secrets = Secrets::of_url(&parsed);
        secrets.add_headers(&headers);
        secrets.add(credentials.login.iter().map(|(_, password)| password.as_str()));
        headers.entry(header::CONTENT_TYPE).or_insert(HeaderValue::from_static(format.content_type()));
        let port = parsed.port_or_known_default().unwrap_or_default();
        let address = format!("{}:{port}", parsed.host_str().unwrap_or_default());
        let mut receiver = Self { client, credentials, address, headers, secrets };
        // The library encodes the password for its header.
        let request = receiver.request("0").build().map_err(|_| "the URL or a header is not valid")?;
        let authorization = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        receiver.secrets.add(authorization.and_then(|value| value.split(' ').next_back()));
        Ok(receiver)
    }

    /// Tests whether the port is open. There is no request that all receivers answer without an effect.
    async fn check(&self) -> Result<(), Failure> {
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, tokio::net::TcpStream::connect(&self.address)).await;
        let problem = match connected {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no answer in time".to_owned(),
        };
        Err(Failure::new(FailureCode::Unavailable, format!("cannot connect to {}: {problem}", self.address)))
    }

    async fn send(&self, batch: &Batch, rows: Range<usize>) -> Result<Option<TooOld>, Failure> {
        let request = self.request(&batch.token(rows.clone())).body(batch.body(rows));
        let response = request.send().await.map_err(|error| self.explain(&error))?;
        let status = response.status();
        let retry_after = response.headers().get(header::RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse().ok());
        // The body is read even after a success, so that the connection can be used again.
        let answer = read_answer(response).await;
        let Some(code) = failure_code(status, &answer) else { return Ok(None) };
        let excerpt = self.secrets.excerpt(&answer);
        if let Some(rows) = beyond_retention(&answer) {
            return Ok(Some(TooOld { rows, answer: excerpt }));
        }
        let colon = if excerpt.is_empty() { "" } else { ": " };
        Err(Failure {
            code,
            message: format!("{} answered {status}{colon}{excerpt}", self.address),
            retry_after: retry_after.map(|seconds| Duration::from_secs(seconds).min(RETRY_AFTER_MAX)),
        })
    }

    fn request(&self, token: &str) -> reqwest::RequestBuilder {
        let request = self.client.post(self.credentials.url.replace(TOKEN, token)).header("idempotency-key", token);
        let request = match &self.credentials.login {
            Some((user, password)) => request.basic_auth(user, Some(password)),
            None => request,
        };
        request.headers(self.headers.clone())
    }

    /// The error itself would show the URL, so only its deepest cause is used.
    fn explain(&self, error: &reqwest::Error) -> Failure {
        let cause = std::iter::successors(std::error::Error::source(error), |error| error.source()).last();
        let cause = self.secrets.excerpt(&cause.map(ToString::to_string).unwrap_or_default());
        let message = if cause.contains("InvalidContentType") {
            format!("cannot connect to {}: it does not answer with TLS; try http://", self.address)
        } else if error.is_connect() {
            format!("cannot connect to {}: {cause}", self.address)
        } else if error.is_timeout() {
            format!("{} did not answer in time", self.address)
        } else {
            format!("the request to {} failed: {cause}", self.address)
        };
        Failure::new(FailureCode::Unavailable, message)
    }
}

fn client(settings: &HttpSettings, tls: &TlsContents, is_encrypted: bool) -> Result<Client, String> {
    let tls = tls.http_config(is_encrypted).map_err(|error| error.to_string())?;
    // A redirect or a proxy would take the secrets to another server.
    let client = Client::builder()
        .tls_backend_preconfigured(tls)
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy()
        .timeout(settings.timeout)
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_idle_timeout(IDLE_TIMEOUT)
        .user_agent(concat!("tickwire/", env!("CARGO_PKG_VERSION")));
    client.build().map_err(|error| format!("cannot set up the HTTP client: {error}"))
}

fn read_file(path: &Path) -> Result<String, String> {
    tickwire_trust::read_text(path, FILE_BYTES_MAX).map_err(|error| format!("cannot read {}: {error}", path.display()))
}

async fn read_answer(mut response: Response) -> String {
    let mut answer = Vec::new();
    while answer.len() < ANSWER_BYTES_MAX
        && let Ok(Some(chunk)) = response.chunk().await
    {
        answer.extend_from_slice(&chunk);
    }
    String::from_utf8_lossy(&answer).into_owned()
}

fn failure_code(status: StatusCode, answer: &str) -> Option<FailureCode> {
    match status.as_u16() {
        200..300 => None,
        500 if clickhouse_error(answer).is_some_and(|code| CLICKHOUSE_ROW_ERRORS.contains(&code)) => {
            Some(FailureCode::RowRefused)
        }
        400 | 413 | 422 => Some(FailureCode::RowRefused),
        401 | 403 | 407 => Some(FailureCode::Denied),
        408 | 409 | 423 | 425 | 429 | 500.. => Some(FailureCode::Unavailable),
        _ => Some(FailureCode::Misconfigured),
    }
}

/// The number of points that InfluxDB has dropped for their age. Its versions answer with 400, 422 or 500, and write
/// the other points.
fn beyond_retention(answer: &str) -> Option<usize> {
    let (reason, count) = answer.split_once("partial write: ")?.1.rsplit_once("dropped=")?;
    let is_age = ["beyond retention policy", "outside retention policy"].iter().any(|words| reason.contains(words));
    count.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok().filter(|_| is_age)
}

/// The number in `Code: 469. DB::Exception: …`. With a JSON format, ClickHouse can put this text into an object.
fn clickhouse_error(answer: &str) -> Option<u16> {
    answer.split_once(". DB::")?.0.rsplit_once("Code: ")?.1.parse().ok()
}

fn parse_url(text: &str) -> Result<Url, String> {
    match Url::parse(text) {
        Ok(url) if matches!(url.scheme(), "http" | "https") => Ok(url),
        Ok(_) => Err("does not begin with http:// or https://".to_owned()),
        Err(error) => Err(format!("is not valid ({error}); expected for example http://clickhouse:8123/")),
    }
}

fn parse_headers(lines: &str) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (number, line) in (1..).zip(lines.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        let parse = |(name, value): (&str, &str)| {
            HeaderName::try_from(name.trim()).ok().zip(HeaderValue::from_bytes(value.trim().as_bytes()).ok())
        };
        let (name, mut value) = line
            .split_once(':')
            .and_then(parse)
            .ok_or_else(|| format!("has no header in line {number}; expected \"Name: value\""))?;
        value.set_sensitive(true);
        headers.try_append(name, value).map_err(|_| "has too many headers")?;
    }
    Ok(headers)
}

/// Checks the URL of a sink.
///
/// # Errors
/// A text that follows the name of the setting. It does not repeat the URL.
pub fn check_url(text: &str) -> Result<(), String> {
    if ["{symbol}", "{token}"].iter().any(|unknown| text.contains(unknown)) {
        return Err(format!("has an unknown placeholder; only {TOKEN} is replaced"));
    }
    parse_url(text).map(drop)
}

/// Checks the content of `headers_file`.
///
/// # Errors
/// A text that follows the name of the setting. It repeats no header.
pub fn check_headers(lines: &str) -> Result<(), String> {
    parse_headers(lines).map(drop)
}

/// Whether a URL has a user, a parameter whose name suggests a secret, or a random part in its path.
#[must_use]
pub fn has_secret(text: &str) -> bool {
    const WORDS: [&str; 7] = ["pass", "pwd", "secret", "token", "key", "auth", "credential"];
    const NAMES: [&str; 4] = ["p", "sig", "signature", "code"];
    let Ok(url) = Url::parse(text) else { return false };
    let is_secret = |name: String| NAMES.contains(&&*name) || WORDS.iter().any(|word| name.contains(word));
    !url.username().is_empty()
        || url.password().is_some()
        || url.path().split('/').any(|segment| looks_random(&percent_free(segment)))
        || url.query_pairs().any(|(name, value)| !value.contains(TOKEN) && is_secret(name.to_ascii_lowercase()))
}

/// Whether a part of a path looks like the token of a webhook. Names and dates change less often between small letters,
/// capitals and digits.
fn looks_random(segment: &str) -> bool {
    const BYTES_MIN: usize = 16;
    const CHANGES_MIN: usize = 6;
    let is_change = |pair: &&[u8]| {
        pair.iter().all(u8::is_ascii_alphanumeric)
            && (pair[0].is_ascii_digit() != pair[1].is_ascii_digit()
                || (pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase()))
    };
    segment.len() >= BYTES_MIN && segment.as_bytes().windows(2).filter(is_change).count() >= CHANGES_MIN
}

/// A part of a path without its escapes, which would look random.
fn percent_free(segment: &str) -> String {
    let mut parts = segment.split('%');
    parts.next().into_iter().chain(parts.filter_map(|escaped| escaped.get(2..))).collect()
}

/// The texts that an answer must not show.
#[derive(Default)]
struct Secrets(Vec<String>);

impl Secrets {
    fn of_url(url: &Url) -> Self {
        /// Shorter parts of a path are words such as `write`, and shorter values are switches.
        const SEGMENT_BYTES_MIN: usize = 12;
        const VALUE_BYTES_MIN: usize = 3;
        let mut secrets = Self::default();
        secrets.add(url.password());
        // A user without a password is a token.
        secrets.add(url.password().is_none().then_some(url.username()));
        secrets.add(url.path().split('/').filter(|segment| segment.len() >= SEGMENT_BYTES_MIN));
        let written = url.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
        for (pair, (name, decoded)) in written.zip(url.query_pairs()) {
            if !PUBLIC_PARAMETERS.contains(&&*name) && decoded.len() >= VALUE_BYTES_MIN {
                secrets.add([pair.split_once('=').map_or(pair, |(_, value)| value), &decoded]);
            }
        }
        secrets
    }

    /// The last word is the token after `Bearer`.
    fn add_headers(&mut self, headers: &HeaderMap) {
        for value in headers.values().map(|value| String::from_utf8_lossy(value.as_bytes())) {
            self.add(value.split(' ').next_back().into_iter().chain([&*value]));
        }
    }

    fn add<'a>(&mut self, secrets: impl IntoIterator<Item = &'a str>) {
        self.0.extend(secrets.into_iter().filter(|secret| !secret.is_empty()).map(str::to_owned));
        // A short secret can be a part of a long one.
        self.0.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
    }

    /// The start of a text on one line, without secrets.
    fn excerpt(&self, text: &str) -> String {
        let masked = self.0.iter().fold(text.to_owned(), |text, secret| text.replace(secret, "***"));
        masked.trim().chars().take(EXCERPT_CHARS).map(|it| if it.is_control() { ' ' } else { it }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_have_their_codes() {
        let code = |status| failure_code(StatusCode::from_u16(status).unwrap(), "");
        assert_eq!([200, 204].map(code), [None; 2]);
        assert_eq!([400, 413, 422].map(code), [Some(FailureCode::RowRefused); 3]);
        assert_eq!([401, 403].map(code), [Some(FailureCode::Denied); 2]);
        assert_eq!([301, 404, 405, 415].map(code), [Some(FailureCode::Misconfigured); 4]);
        assert_eq!([408, 429, 500, 503].map(code), [Some(FailureCode::Unavailable); 4]);
    }

    #[test]
    fn status_500_of_clickhouse_refuses_a_row_only_for_errors_of_values() {
        let code =
            |number| failure_code(StatusCode::INTERNAL_SERVER_ERROR, &format!("Code: {number}. DB::Exception: x"));
        assert_eq!([469, 407].map(code), [Some(FailureCode::RowRefused); 2]);
        // Too little memory, and too many parts.
        assert_eq!([241, 252].map(code), [Some(FailureCode::Unavailable); 2]);
    }

    #[test]
    fn answer_that_repeats_the_request_shows_no_secret() {
        let url = "http://ann:hunter2@db/hook/T0123456789ab/write?db=quotes&password=a%20b%2Bc&async=1";
        let mut secrets = Secrets::of_url(&parse_url(url).unwrap());
        secrets.add_headers(&parse_headers("Authorization: Bearer t0ken\n\nX-Key: k3y").unwrap());
        assert_eq!(
            secrets.excerpt(&format!("{url}\na b+c, t0ken, k3y")),
            "http://ann:***@db/hook/***/write?db=quotes&password=***&async=1 ***, ***, ***"
        );
        assert_eq!(secrets.excerpt(&"é".repeat(1_000)).chars().count(), EXCERPT_CHARS);
    }

    #[test]
    fn secrets_in_urls_are_recognised() {
        for url in ["http://ann:b@db/", "http://t0ken@db/", "http://db/?Password=b", "http://db/write?u=a&p=b"] {
            assert!(has_secret(url), "{url}");
        }
        for token in ["q7ZkP2mXw9LbT4nVc8RyH3sD", "3f2b8c1e-9a4d-4e7b-b6c5-0d1e2f3a4b5c"] {
            assert!(has_secret(&format!("https://db/hooks/{token}/in")), "{token}");
        }
        assert!(!has_secret("http://db/api/v2/MarketDataQuotesEuWest1/quotes_2026-12-26_eu1/котировки/{batch}"));
        assert!(!has_secret("http://db/?query=INSERT INTO keys&insert_deduplication_token={batch}&precision=ns"));
    }

    #[test]
    fn problems_repeat_neither_url_nor_headers() {
        let problems = [check_url("ftp://a:s3cret@db"), check_url("http://a:s3cret@"), check_headers("A: b\ns3cret")];
        assert!(check_url("http://db/{symbol}").unwrap_err().contains("{batch}"));
        for problem in problems {
            assert!(!problem.unwrap_err().contains("s3cret"));
        }
    }
}
