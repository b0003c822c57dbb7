//! The settings of live feeds, and the files that they name.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use tickwire_feeds::{LiveOptions, Profile, Proxy, Scaled, Venue, VenueError};
use tickwire_market::{FieldNames, Symbol};
use tickwire_trust::ClientTls;

use super::layers::{read_secret, without_line_end};

/// What the kinds `websocket` and `binance` have in common.
#[derive(Debug, Clone)]
pub(crate) struct LiveSettings {
    /// A URL without credentials, or `none`.
    pub(super) proxy: Option<String>,
    pub(super) proxy_file: Option<String>,
    pub(super) tls: ClientTls,
    pub(super) clock_offset_max: Duration,
}

impl LiveSettings {
    /// Reads the proxy's file or the environment. An error has the key to change, and the problem.
    pub(super) fn load(&self) -> Result<LiveOptions, (&'static str, String)> {
        let parse = |url: &str| Proxy::new(without_line_end(url)).map_err(|error| error.to_string());
        let proxy = match (&self.proxy, &self.proxy_file) {
            (Some(_), Some(_)) => return Err(("proxy_file", "proxy is also set; remove one of the two".to_owned())),
            (Some(url), None) => parse(url).map_err(|problem| ("proxy", problem))?,
            (None, Some(path)) => {
                let proxy = read_secret(path).and_then(|url| parse(&url));
                proxy.map_err(|problem| ("proxy_file", problem))?.with_file(path.into())
            }
            (None, None) => Proxy::from_variables(|name| std::env::var(name).ok()),
        };
        Ok(LiveOptions { proxy, tls: self.tls.clone(), clock_offset_max: self.clock_offset_max })
    }
}

#[derive(Debug, Clone)]
pub(crate) struct VenueSettings {
    pub(super) name: String,
    /// The name of a built-in profile, or a path.
    pub(super) profile: String,
    pub(super) url: Option<String>,
    /// If empty, the profile's symbols are used.
    pub(super) symbols: BTreeMap<String, Symbol>,
    pub(super) secret_files: BTreeMap<String, PathBuf>,
    pub(super) silence: Duration,
    pub(super) mute_after: Duration,
    pub(super) books: bool,
    /// The factors by patterns of the venue's names.
    pub(super) scales: [(Scaled, Vec<(String, String)>); 2],
    pub(super) live: LiveSettings,
    pub(super) field_names: FieldNames,
}

impl VenueSettings {
    pub(super) fn has_same_account(&self, other: &Self) -> bool {
        self.profile == other.profile && self.url == other.url && self.secret_files == other.secret_files
    }

    /// Reads the profile and the secrets. An error has the key to change, and the problem.
    pub(super) fn load(&self) -> Result<Venue, (&'static str, String)> {
        let profile = Profile::load(&self.profile).and_then(|profile| profile.with_fields(&self.field_names));
        let profile = profile.map_err(|error| ("profile", error.to_string()))?;
        let mut profile = profile.with_books(self.books).map_err(|error| ("books", error.to_string()))?;
        for (scaled, factors) in &self.scales {
            profile.add_factors(*scaled, factors).map_err(|error| (scaled.key(), error.to_string()))?;
        }
        let venue = Venue::new(profile, self.url.as_deref(), self.symbols.clone(), &self.secret_files);
        let mut venue = venue.map_err(|error| match error {
            VenueError::Url(problem) => ("url", problem),
            VenueError::Symbols(problem) => ("symbols", problem),
            VenueError::Secrets(problem) => ("secret_files", problem),
        })?;
        venue.silence = self.silence;
        venue.mute_after = self.mute_after;
        venue.options = self.live.load()?;
        Ok(venue)
    }
}
