//! The sources of token keys: the configuration, files that are read again when they change, and a URL that is fetched regularly.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use ::metrics::{counter, gauge};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tickwire_timing::Throttle;
use tokio::sync::{Notify, watch};

use super::{
    jwks::{Jwks, JwksOrigin},
    key::{KeyError, TokenAlgorithm, VerifyKey},
    keyring::{KeyRing, RemoteKeys},
    pem,
    refresh::{FetchRequest, Refresh},
    unix_now,
};
use crate::{JwtConfig, digest_of, files::read_key_file, metrics};

/// How long the verification of a token waits for a newer key set.
const REFRESH_WAIT_MAX: Duration = Duration::from_secs(2);

/// How often a failed fetch is logged. A metric counts all of them.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Checks a PEM file with public keys, for the configuration.
///
/// # Errors
/// The file contains no public key, something other than public keys, or a key for another algorithm.
pub fn check_pem(contents: &[u8], algorithm: Option<TokenAlgorithm>) -> Result<(), KeyError> {
    read_pem(contents, algorithm, None).map(drop)
}

/// Checks a file with a JSON Web Key Set, for the configuration.
///
/// # Errors
/// The file is not a key set, or contains no usable key.
pub fn check_jwks_file(contents: &[u8]) -> Result<(), KeyError> {
    Jwks::parse(contents, JwksOrigin::File).map(drop)
}

/// Whether a key set has a shared secret, with which its holder could sign tokens.
pub fn has_secrets(jwks: &[u8]) -> bool {
    Jwks::parse(jwks, JwksOrigin::File).is_ok_and(|set| set.keys.iter().any(|key| !key.algorithm().is_asymmetric()))
}

fn read_pem(contents: &[u8], algorithm: Option<TokenAlgorithm>, kid: Option<&str>) -> Result<Vec<VerifyKey>, KeyError> {
    let keys = pem::public_keys(contents)?;
    for key in &keys {
        if let Some(expected) = algorithm.filter(|expected| *expected != key.algorithm()) {
            return Err(KeyError::Algorithm { seen: key.algorithm(), expected: expected.name() });
        }
    }
    Ok(keys.into_iter().map(|key| key.with_kid(kid)).collect())
}

/// The keys from all sources, and the state that is needed to update them.
#[derive(Debug)]
pub(super) struct TokenKeys {
    config: JwtConfig,
    ring: ArcSwap<KeyRing>,
    /// The last content of each file.
    files: Mutex<Vec<FileKeys>>,
    refresh: Mutex<Refresh>,
    last_error: Mutex<Option<String>>,
    failures_logged: Throttle,
    request: Notify,
    /// Counts the fetches of the URL that have ended.
    finished: watch::Sender<u64>,
}

#[derive(Clone, Debug, Default)]
struct FileKeys {
    /// The digest of the content, or the reason why it cannot be read.
    seen: Option<Result<[u8; 32], String>>,
    keys: Arc<[VerifyKey]>,
}

impl TokenKeys {
    /// Reads the key files. If the URL is the same as that of `before`, its keys are kept.
    pub(super) fn new(config: &JwtConfig, before: Option<&Self>) -> Self {
        let secret = config.hs256_secret.iter().flat_map(|secret| secret.accepted().map(VerifyKey::secret)).collect();
        let same = before.filter(|before| before.config.jwks_url == config.jwks_url);
        let remote = match (&config.jwks_url, same) {
            (None, _) => RemoteKeys::None,
            (Some(_), None) => RemoteKeys::Pending,
            (Some(_), Some(before)) => before.ring.load().remote.clone(),
        };
        let now = Instant::now();
        let is_known = matches!(remote, RemoteKeys::Fetched(_));
        let refresh = Refresh::new(config.jwks_refresh, config.jwks_cooldown, now, is_known);
        let count = config.pem.len() + usize::from(config.jwks_file.is_some());
        let keys = Self {
            config: config.clone(),
            ring: ArcSwap::from_pointee(KeyRing { secret, files: [].into(), remote }),
            files: Mutex::new(vec![FileKeys::default(); count]),
            refresh: Mutex::new(refresh),
            last_error: Mutex::new(same.and_then(|before| before.last_error.lock().clone())),
            failures_logged: Throttle::new(FAILURE_LOG_INTERVAL),
            request: Notify::new(),
            finished: watch::Sender::new(0),
        };
        gauge!(metrics::TOKEN_KEYS, "source" => "secret").set(if config.hs256_secret.is_some() { 1.0 } else { 0.0 });
        keys.read_files();
        keys
    }

    pub(super) fn ring(&self) -> Arc<KeyRing> {
        self.ring.load_full()
    }

    /// The URL of the key set.
    pub(super) fn url(&self) -> Option<&str> {
        self.config.jwks_url.as_deref()
    }

    /// A warning if the keys of the URL are missing or may be outdated.
    pub(super) fn note(&self) -> Option<String> {
        let error = self.last_error.lock().clone();
        match (&self.ring.load().remote, error) {
            (RemoteKeys::Pending, None) => Some("auth.jwt.jwks_url has not been fetched yet".to_owned()),
            (RemoteKeys::Pending, Some(error)) => Some(format!("auth.jwt.jwks_url cannot be fetched: {error}")),
            (_, Some(error)) => {
                Some(format!("auth.jwt.jwks_url cannot be fetched, and its old keys stay in force: {error}"))
            }
            (_, None) => None,
        }
    }

    /// Reads all files, and uses the keys of those that have changed. Emptying or deleting a file is a way to revoke
    /// its keys, so an unusable one has none. Blocks while reading.
    pub(super) fn read_files(&self) {
        let mut files = self.files.lock();
        let mut changed = false;
        let paths = self.config.pem.iter().map(|pem| pem.file.as_path()).chain(self.config.jwks_file.as_deref());
        for (index, (path, file)) in paths.zip(files.iter_mut()).enumerate() {
            let contents = match read_key_file(path) {
                Err(error) if error.is_transient() => {
                    counter!(metrics::TOKEN_KEY_LOADS, "source" => "file", "outcome" => "error").increment(1);
                    tracing::warn!(%error, "a token key file cannot be read now, so its keys stay in force");
                    continue;
                }
                contents => contents.map_err(String::from),
            };
            let seen = Some(contents.as_ref().map(|contents| digest_of(contents)).map_err(Clone::clone));
            if file.seen == seen {
                continue;
            }
            file.seen = seen;
            changed = true;
            let read = contents.and_then(|contents| {
                self.parse_file(index, &contents).map_err(|error| format!("{} {error}", path.display()))
            });
            match read {
                Ok(keys) => {
                    loaded("file");
                    log_keys(&path.display().to_string(), &keys);
                    file.keys = keys.keys.into();
                }
                Err(error) => {
                    counter!(metrics::TOKEN_KEY_LOADS, "source" => "file", "outcome" => "error").increment(1);
                    tracing::error!(error, "a token key file cannot be used, so its keys verify no tokens");
                    file.keys = Arc::default();
                }
            }
        }
        if changed {
            let keys: Arc<[Arc<[VerifyKey]>]> = files.iter().map(|file| Arc::clone(&file.keys)).collect();
            let count: usize = keys.iter().map(|keys| keys.len()).sum();
            gauge!(metrics::TOKEN_KEYS, "source" => "file").set(count as f64);
            self.ring.rcu(|ring| KeyRing { files: Arc::clone(&keys), ..KeyRing::clone(ring) });
        }
    }

    fn parse_file(&self, index: usize, contents: &[u8]) -> Result<Jwks, KeyError> {
        match self.config.pem.get(index) {
            Some(pem) => {
                let keys = read_pem(contents, pem.algorithm, pem.kid.as_deref())?;
                Ok(Jwks { keys, skipped: Vec::new() })
            }
            None => Jwks::parse(contents, JwksOrigin::File),
        }
    }

    /// Starts a fetch if the URL is due. [`finish_fetch`](Self::finish_fetch) must follow.
    pub(super) fn start_fetch_if_due(&self, now: Instant) -> bool {
        self.refresh.lock().start_if_due(now)
    }

    /// When the URL is due.
    pub(super) fn next_fetch(&self) -> Instant {
        self.refresh.lock().due()
    }

    /// Waits until a token requests a fetch.
    pub(super) async fn fetch_requested(&self) {
        self.request.notified().await;
    }

    /// Uses the fetched keys. If the fetch failed, the old keys stay in force.
    pub(super) fn finish_fetch(&self, document: Result<Vec<u8>, String>, now: Instant) {
        let parsed = document.and_then(|document| {
            Jwks::parse(&document, JwksOrigin::Url).map_err(|error| format!("the document {error}"))
        });
        self.refresh.lock().finish(now, parsed.is_ok(), fastrand::f64());
        match parsed {
            Ok(jwks) => {
                loaded("url");
                gauge!(metrics::TOKEN_KEYS, "source" => "url").set(jwks.keys.len() as f64);
                self.take_remote(jwks);
                *self.last_error.lock() = None;
            }
            Err(error) => {
                counter!(metrics::TOKEN_KEY_LOADS, "source" => "url", "outcome" => "error").increment(1);
                if self.failures_logged.pass(now).is_some() {
                    tracing::error!(error, "auth.jwt.jwks_url cannot be fetched; the old keys stay in force");
                }
                *self.last_error.lock() = Some(error);
            }
        }
        self.finished.send_modify(|count| *count += 1);
    }

    fn take_remote(&self, jwks: Jwks) {
        let names = |keys: &[VerifyKey]| keys.iter().map(|key| (key.kid.clone(), key.algorithm())).collect::<Vec<_>>();
        let is_news = match &self.ring.load().remote {
            RemoteKeys::Fetched(before) => names(before) != names(&jwks.keys),
            RemoteKeys::None | RemoteKeys::Pending => true,
        };
        if is_news {
            log_keys("auth.jwt.jwks_url", &jwks);
        }
        let keys: Arc<[VerifyKey]> = jwks.keys.into();
        self.ring.rcu(|ring| KeyRing { remote: RemoteKeys::Fetched(Arc::clone(&keys)), ..KeyRing::clone(ring) });
    }

    /// Requests a fetch, unless the last one was too recent, and waits a moment for its end. All waiting requests share one fetch.
    pub(super) async fn request_refresh(&self) {
        let mut finished = self.finished.subscribe();
        match self.refresh.lock().request(Instant::now()) {
            FetchRequest::TooSoon => return,
            FetchRequest::InProgress => {}
            FetchRequest::Accepted => self.request.notify_one(),
        }
        // This cannot fail before the timeout, because `self` owns the sender.
        let _ = tokio::time::timeout(REFRESH_WAIT_MAX, finished.changed()).await;
    }
}

fn loaded(source: &'static str) {
    counter!(metrics::TOKEN_KEY_LOADS, "source" => source, "outcome" => "ok").increment(1);
    gauge!(metrics::TOKEN_KEYS_LOADED, "source" => source).set(unix_now() as f64);
}

fn log_keys(source: &str, jwks: &Jwks) {
    let keys: Vec<_> =
        jwks.keys.iter().map(|key| format!("{} {}", key.algorithm(), key.kid.as_deref().unwrap_or("-"))).collect();
    tracing::info!(source, ?keys, "token keys loaded");
    if !jwks.skipped.is_empty() {
        tracing::warn!(source, skipped = ?jwks.skipped, "some token keys cannot be used and were skipped");
    }
}
