//! Profiles: how a venue speaks JSON over WebSocket. A [`Profile`] gives the texts to send, and a [`Reader`] turns the answers into records.
//!
//! Nothing here does network I/O. `docs/profiles.md` describes the format.

mod books;
mod checksum;
mod event;
mod http;
mod levels;
mod named;
mod order;
mod reader;
mod record;
mod requests;
mod rule;
mod scale;
mod secrets;
mod status;
mod syntax;
mod template;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, num::NonZeroU32, path::Path, time::Duration};

use serde::Deserialize;
use tickwire_quotes::{
    BookKind, FieldNames,
    text::{ReadError, Text, split_lines, without_padding},
};

pub use self::{event::Event, reader::Reader, scale::Scaled, secrets::Secrets};
use self::{
    http::Token,
    rule::{Condition, Rule},
    scale::Factors,
    syntax::List,
    template::Template,
};
use crate::{
    books::{BookOptions, Numbering},
    subscriptions::Channel,
};

/// The names and texts of the built-in profiles.
pub const BUILT_IN: [(&str, &str); 5] = [
    ("alpaca", include_str!("../../profiles/alpaca.toml")),
    ("bybit", include_str!("../../profiles/bybit.toml")),
    ("coinbase", include_str!("../../profiles/coinbase.toml")),
    ("kraken", include_str!("../../profiles/kraken.toml")),
    ("okx", include_str!("../../profiles/okx.toml")),
];

/// The longest file with a profile or a secret.
const FILE_BYTES_MAX: usize = 1 << 20;

/// Why a profile or a secret cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ProfileError(String);

/// The protocol of a venue.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Profile {
    url: Template,
    url_item: Option<Template>,
    url_separator: Option<String>,
    #[serde(default)]
    headers: BTreeMap<String, Template>,
    /// The venue's symbols for a feed that names none.
    #[serde(default)]
    pub symbols: Vec<String>,
    /// What the venue allows.
    #[serde(default)]
    pub limits: Limits,
    pub(crate) token: Option<Token>,
    #[serde(default)]
    price_scale: Factors,
    #[serde(default)]
    size_scale: Factors,
    login: Option<Login>,
    /// What keeps the connection open.
    pub ping: Option<Ping>,
    reply: Option<Reply>,
    #[serde(default)]
    error: List<ErrorRule>,
    #[serde(default)]
    ignore: List<Condition>,
    #[serde(default)]
    read: List<Rule>,
    /// The named fields of all rules.
    #[serde(skip)]
    field_names: FieldNames,
    #[serde(skip)]
    is_built_in: bool,
}

/// The limits of a venue. A count without a limit is `usize::MAX`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// The most symbols in one subscription.
    #[serde(deserialize_with = "syntax::count")]
    pub symbols_per_message: usize,
    /// The most symbols on one connection.
    #[serde(deserialize_with = "syntax::count")]
    pub symbols_per_connection: usize,
    /// The most connections at a time.
    #[serde(deserialize_with = "syntax::count")]
    pub connections: usize,
    /// The most requests on one connection in an hour. A repair that would exceed them waits.
    #[serde(deserialize_with = "syntax::count")]
    pub requests_per_hour: usize,
    /// The most HTTP requests for snapshots in any minute.
    pub snapshots_per_minute: NonZeroU32,
    /// The shortest time between two messages to the venue.
    #[serde(deserialize_with = "syntax::duration")]
    pub message_every: Duration,
    /// The shortest time between two attempts to connect.
    #[serde(deserialize_with = "syntax::duration")]
    pub dial_every: Duration,
    /// The age at which a connection is renewed.
    #[serde(deserialize_with = "syntax::some_duration")]
    pub lifetime: Option<Duration>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            symbols_per_message: usize::MAX,
            symbols_per_connection: usize::MAX,
            connections: usize::MAX,
            requests_per_hour: usize::MAX,
            snapshots_per_minute: BookOptions::default().snapshots_per_minute,
            message_every: Duration::from_millis(250),
            dial_every: Duration::from_secs(1),
            lifetime: None,
        }
    }
}

/// A regular message to the venue.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ping {
    /// `None` for a ping frame.
    text: Option<Template>,
    /// The exact text of the answer, which need not be JSON.
    pub answer: Option<String>,
    /// The time between two pings.
    #[serde(deserialize_with = "syntax::duration")]
    pub every: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Login {
    text: Template,
    accepted: Option<Condition>,
}

/// The answer to the venue's own pings.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Reply {
    when: Condition,
    text: Template,
    /// The path of `{value}`.
    value: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct ErrorRule {
    when: Condition,
    /// The paths of the explanation.
    #[serde(default)]
    text: List<String>,
}

impl Profile {
    /// The built-in profile with this name, or else the one in this file.
    ///
    /// # Errors
    /// If the file cannot be read, or is invalid.
    pub fn load(name_or_path: &str) -> Result<Self, ProfileError> {
        if let Some((_, text)) = BUILT_IN.iter().find(|(name, _)| name.eq_ignore_ascii_case(name_or_path)) {
            return Ok(Self { is_built_in: true, ..Self::parse(text)? });
        }
        let text = read_file(Path::new(name_or_path)).map_err(|error| {
            let names = BUILT_IN.map(|(name, _)| name).join(", ");
            ProfileError(format!("cannot read the profile {name_or_path}: {error}; name a file, or one of {names}"))
        })?;
        Self::parse(&text).map_err(|error| ProfileError(format!("{name_or_path}: {error}")))
    }

    /// Parses TOML.
    ///
    /// # Errors
    /// If a key is unknown, or a value is invalid.
    pub fn parse(text: &str) -> Result<Self, ProfileError> {
        let mut profile: Self = toml::from_str(text).map_err(|error| ProfileError(syntax::explain(&error, text)))?;
        if profile.read.is_empty() {
            return Err(ProfileError("the profile reads nothing; add a [[read]] with fields".to_owned()));
        }
        rule::name_all(&mut profile.read.0);
        for rule in profile.read.iter() {
            rule.check().map_err(|problem| ProfileError(format!("[[read]] {}: {problem}", rule.name)))?;
        }
        profile.settle_named().map_err(ProfileError)?;
        if profile.has_books() && !profile.book_rules().any(|rule| rule.can_read(BookKind::Snapshot)) {
            return Err(ProfileError("deltas need a snapshot; add a [[read]] for it".to_owned()));
        }
        profile.check_snapshot_rule().map_err(|problem| ProfileError(problem.to_owned()))?;
        profile.check_requests().map_err(ProfileError)?;
        Ok(profile)
    }

    /// Keeps or removes the rules for books.
    ///
    /// # Errors
    /// If it has none to keep, or no other rule.
    pub fn with_books(mut self, wants_books: bool) -> Result<Self, ProfileError> {
        if wants_books && !self.has_books() {
            return Err(ProfileError("the profile has no rule for books; turn them off".to_owned()));
        }
        self.read.0.retain(|rule| wants_books || !rule.is_book());
        if self.read.is_empty() {
            return Err(ProfileError("the profile reads only books; turn them on".to_owned()));
        }
        Ok(self)
    }

    /// The kinds of data that the rules read.
    pub(crate) fn channels(&self) -> Vec<Channel> {
        self.read.iter().filter(|rule| rule.has_prices()).map(Rule::channel).collect()
    }

    pub(crate) fn is_book_rule(&self, number: usize) -> bool {
        self.read[number].is_book()
    }

    pub(crate) fn has_trades_without_ids(&self) -> bool {
        self.read.iter().any(|rule| rule.has("trade") && !rule.fields.contains_key("trade"))
    }

    pub(crate) fn has_books(&self) -> bool {
        self.book_rules().next().is_some()
    }

    pub(crate) fn fetches_snapshots(&self) -> bool {
        self.snapshot_rule().is_some()
    }

    /// Numbers that join a fetched snapshot with the deltas mean the same on every connection, so the books keep them.
    #[must_use]
    pub fn numbering(&self) -> Numbering {
        if self.fetches_snapshots() { Numbering::Venue } else { Numbering::Own }
    }

    /// Without deltas, each message repairs its book.
    pub(crate) fn has_deltas(&self) -> bool {
        self.book_rules().any(|rule| rule.can_read(BookKind::Delta))
    }

    fn book_rules(&self) -> impl Iterator<Item = &Rule> {
        self.read.iter().filter(|rule| rule.is_book())
    }

    /// The names of the rules, in the order of their numbers in an [`Event`].
    pub fn rule_names(&self) -> impl Iterator<Item = &str> {
        self.read.iter().map(|rule| rule.name.as_str())
    }
}

/// Reads a text file with any line ends.
pub(crate) fn read_file(path: &Path) -> Result<String, ReadError> {
    let bytes = Text::open(path)?.read_all(FILE_BYTES_MAX)?;
    let lines: Result<Vec<_>, _> = split_lines(without_padding(&bytes)).map(str::from_utf8).collect();
    let lines = lines.map_err(|_| ReadError::Unsupported("it is not UTF-8 text; save it as UTF-8".to_owned()))?;
    Ok(lines.join("\n"))
}
