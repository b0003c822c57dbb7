//! A profile with its symbols and secrets, divided over connections.

use std::{collections::BTreeMap, fmt, path::PathBuf, sync::Arc, time::Duration};

use reqwest::Url;
use tickwire_quotes::{BookBudget, Symbol, match_pattern};
use tokio_tungstenite::tungstenite::client::IntoClientRequest;

use crate::{
    books::FeedBooks,
    connection::{Endpoint, LiveOptions, Policy},
    credentials::SecretFiles,
    http::{FetchError, HttpClient, HttpRequest},
    profile::{Profile, ProfileError, Reader, Secrets},
    snapshots::{SnapshotApi, SnapshotClient},
    supervisor::{FEED_BACK_OFF, Reporter},
    venue_depth::Depth,
};

/// Some venues begin with a message of several megabytes.
const MESSAGE_BYTES_MAX: usize = 32 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const SETTLED_AFTER: Duration = Duration::from_secs(30);
/// The lifetime of a connection if the profile sets none.
const LIFETIME_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);

/// All that a feed needs to connect.
#[derive(PartialEq)]
pub struct Venue {
    /// A connection without any message for this long is closed.
    pub silence: Duration,
    /// A connection without a record for this long is closed, if one of its markets is open. Such a book is stale.
    pub mute_after: Duration,
    /// The proxy, the files of TLS, and the tolerance for clocks.
    pub options: LiveOptions,
    pub(super) profile: Arc<Profile>,
    secret_files: SecretFiles,
    /// Never empty.
    pub(super) groups: Vec<SymbolGroup>,
}

/// The symbols of one connection, with its address and headers. These contain the secrets of the start.
#[derive(PartialEq)]
pub(super) struct SymbolGroup {
    pub(super) symbols: Vec<(String, Symbol)>,
    pub(super) endpoint: Endpoint,
}

/// Settings that do not fit a profile, by the setting that must change. No text contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum VenueError {
    /// The address is invalid.
    #[error("{0}")]
    Url(String),
    /// There are no symbols, or too many.
    #[error("{0}")]
    Symbols(String),
    /// A secret is missing or cannot be used.
    #[error("{0}")]
    Secrets(String),
}

impl Venue {
    /// The default of [`silence`](Self::silence).
    pub const SILENCE: Duration = Duration::from_secs(30);
    /// The default of [`mute_after`](Self::mute_after).
    pub const MUTE_AFTER: Duration = Duration::from_secs(300);

    /// Reads the secrets, which blocks. `symbols` are by the venue's names. If there are none, the profile's symbols are used.
    ///
    /// # Errors
    /// If the settings do not fit the profile.
    pub fn new(
        mut profile: Profile,
        url: Option<&str>,
        symbols: BTreeMap<String, Symbol>,
        secret_files: &BTreeMap<String, PathBuf>,
    ) -> Result<Self, VenueError> {
        if let Some(url) = url {
            profile.set_url(url).map_err(|error| VenueError::Url(error.to_string()))?;
        }
        let secret_files = read_secrets(&profile, secret_files).map_err(VenueError::Secrets)?;
        let secrets = secret_files.latest();
        let symbols = choose_symbols(&profile, symbols).map_err(VenueError::Symbols)?;
        let groups = symbols.chunks(profile.limits.symbols_per_connection);
        let groups = groups.map(|symbols| SymbolGroup::new(&profile, symbols, &secrets)).collect::<Result<_, _>>()?;
        Ok(Self {
            silence: Self::SILENCE,
            mute_after: Self::MUTE_AFTER,
            options: LiveOptions::default(),
            profile: Arc::new(profile),
            secret_files,
            groups,
        })
    }

    /// What its messages can repeat.
    #[must_use]
    pub fn secrets(&self) -> Secrets {
        self.secret_files.latest()
    }

    /// The symbols that the feed publishes.
    pub fn symbols(&self) -> impl Iterator<Item = &Symbol> {
        self.groups.iter().flat_map(|group| &group.symbols).map(|(_, symbol)| symbol)
    }

    /// For each instrument that lacks a factor for its prices or sizes, what to set.
    pub fn missing_factors(&self) -> impl Iterator<Item = String> {
        self.names().filter_map(|name| self.profile.missing_factor(name))
    }

    /// A warning about the words into which the profile translates statuses.
    #[must_use]
    pub fn status_warning(&self) -> Option<String> {
        self.profile.status_warning()
    }

    /// Whether the venue's name of any symbol matches a pattern.
    #[must_use]
    pub fn has_name_like(&self, pattern: &str) -> bool {
        self.names().any(|name| match_pattern(pattern, name).is_some())
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.groups.iter().flat_map(|group| &group.symbols).map(|(name, _)| name.as_str())
    }

    /// The endpoint for the next connection. `secrets` gets what the files have now, and any token.
    pub(super) async fn endpoint(&self, group: &SymbolGroup, secrets: &mut Secrets) -> Result<Endpoint, FetchError> {
        secrets.update(self.secret_files.read_again().await);
        let endpoint_with = |secrets: &Secrets| match SymbolGroup::new(&self.profile, &group.symbols, secrets) {
            Ok(group) => Ok(group.endpoint),
            Err(error) => Err(FetchError::Malformed(error.to_string())),
        };
        let Some(token) = &self.profile.token else { return endpoint_with(secrets) };

        let request = token.request(secrets).map_err(FetchError::Malformed)?;
        let has_tls = request.url.starts_with("https:");
        let body = HttpClient::new(&self.options).fetch(request).await?;
        let address = token.read(&body, secrets).map_err(FetchError::Malformed)?;

        let mut endpoint = endpoint_with(secrets)?;
        if let Some(address) = address {
            let address =
                Url::parse(&address).ok().filter(|url| url.scheme() == "wss" || (url.scheme() == "ws" && !has_tls));
            let address =
                address.ok_or_else(|| FetchError::Malformed("the endpoint is not a wss:// URL".to_owned()))?;
            let separator = if address.query().is_some() { '&' } else { '?' };
            let query = endpoint.url.split_once('?').map(|(_, query)| format!("{separator}{query}"));
            endpoint.url = format!("{address}{}", query.unwrap_or_default());
        }
        Ok(endpoint)
    }

    pub(super) fn snapshot_client<'a>(&'a self, reporter: &'a Reporter) -> SnapshotClient<'a> {
        SnapshotClient::new(self, &self.options, self.profile.limits.snapshots_per_minute, reporter)
    }

    pub(super) fn reader(&self, group: &SymbolGroup, feed: &str, budget: Arc<BookBudget>) -> Reader {
        let mut copies = FeedBooks::new(feed, self.profile.numbering()).with_budget(budget);
        for (_, symbol) in &group.symbols {
            copies.announce(symbol.clone());
        }
        Reader::new(Arc::clone(&self.profile), group.symbols.iter().cloned(), copies)
    }

    pub(super) fn has_secrets(&self) -> bool {
        self.profile.token.is_some() || !self.profile.secret_names().is_empty()
    }

    pub(super) fn policy(&self) -> Policy {
        let limits = &self.profile.limits;
        let ping = self.profile.ping.as_ref();
        Policy {
            connect_timeout: CONNECT_TIMEOUT,
            message_bytes_max: MESSAGE_BYTES_MAX,
            silence: self.silence,
            mute_after: self.mute_after,
            options: self.options.clone(),
            has_deltas: self.profile.has_deltas(),
            renew_after: limits.lifetime.unwrap_or(LIFETIME_MAX),
            // Venues count connections.
            overlaps: false,
            ping_every: ping.map(|ping| ping.every),
            dial_every: limits.dial_every,
            message_every: limits.message_every,
            settled_after: SETTLED_AFTER,
            back_off: FEED_BACK_OFF,
        }
    }
}

impl SnapshotApi for Venue {
    fn secret_files(&self) -> Option<&SecretFiles> {
        Some(&self.secret_files)
    }

    fn request(&self, instrument: &str) -> HttpRequest {
        self.profile.snapshot_request(instrument, &self.secrets()).unwrap_or_default()
    }

    fn parse(&self, instrument: &str, body: &[u8]) -> Result<Depth, String> {
        let may_quote = self.secrets() == Secrets::default();
        let snapshot = self.profile.parse_snapshot(instrument, body);
        snapshot.map_err(|rejection| if may_quote { rejection.to_string() } else { rejection.code().to_owned() })
    }
}

impl fmt::Debug for Venue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Venue").field("connections", &self.groups.len()).finish_non_exhaustive()
    }
}

impl SymbolGroup {
    fn new(profile: &Profile, symbols: &[(String, Symbol)], secrets: &Secrets) -> Result<Self, VenueError> {
        let names: Vec<_> = symbols.iter().map(|(name, _)| name.clone()).collect();
        let headers = profile.headers(secrets).map_err(VenueError::Secrets)?;
        let endpoint = Endpoint { url: profile.url(&names, secrets), headers };
        if endpoint.url.as_str().into_client_request().is_err() {
            return Err(VenueError::Url("the address is not a valid URL".to_owned()));
        }
        Ok(Self { symbols: symbols.to_vec(), endpoint })
    }
}

fn read_secrets(profile: &Profile, files: &BTreeMap<String, PathBuf>) -> Result<SecretFiles, String> {
    let needed = profile.secret_names();
    if let Some(name) = needed.iter().find(|name| !files.contains_key(**name)) {
        return Err(format!("the profile needs the secret {name:?}; name its file"));
    }
    if let Some(name) = files.keys().find(|name| !needed.contains(name.as_str())) {
        return Err(format!("the profile has no secret {name:?}; remove it"));
    }
    SecretFiles::read(files).map_err(|error: ProfileError| error.to_string())
}

fn choose_symbols(profile: &Profile, mut symbols: BTreeMap<String, Symbol>) -> Result<Vec<(String, Symbol)>, String> {
    if symbols.is_empty() {
        for name in &profile.symbols {
            symbols.insert(name.clone(), Symbol::new(name).map_err(|error| error.to_string())?);
        }
    }
    let allowed = profile.limits.connections.saturating_mul(profile.limits.symbols_per_connection);
    match symbols.len() {
        0 => Err("the profile has no default symbols; name at least one".to_owned()),
        count if count > allowed => Err(format!("{count} symbols are more than the {allowed} that the profile allows")),
        _ => Ok(symbols.into_iter().collect()),
    }
}
