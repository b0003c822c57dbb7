//! The settings that have no field in [`Config`].
//!
//! Programs can construct a [`Config`], so it cannot get another field. It carries these settings as text in [`Config::entries`].

use std::{collections::BTreeMap, num::NonZeroU32, path::PathBuf, sync::Arc, time::Duration};

use tickwire_auth::{LicenceClaims, RsaAlgorithm};
use tickwire_cluster::balance::BalanceRule;
use tickwire_feeds::{BookOptions, LiveOptions, Venue};
use tickwire_market::{BooksConfig, Delays, FieldNames, InstrumentColumns, Instruments, TradesConfig, bars::BarPrices};
use tickwire_presence::OnLimit;
use tickwire_pubsub::Pattern;
use tickwire_rooms::RoomBounds;
use tickwire_sinks::{SessionLogConfig, SinkSettings, log::TickLogConfig};
use tickwire_sources::SourceConfig;
use tickwire_trust::ClientTls;

use super::{
    Access, ChannelRule, CoapConfig, Config, ConfigErrors, Origin, Problem,
    edge::{EdgeConfig, SiteKey},
    entries,
    instruments::read_instruments,
    logic::LogicConfig,
    own_ports::OwnAddress,
    pre_shared_keys::PskEncodings,
    read,
    reader::Reader,
    venues::{LiveSettings, VenueSettings},
};

/// The typed values of the settings that have no field in [`Config`].
#[derive(Debug, Clone)]
pub struct Settings {
    /// `listen.app`, and then `listen.app_tls`.
    pub own_ports: Vec<OwnAddress>,
    /// `None` if no port is set.
    pub coap: Option<CoapConfig>,
    /// `None` in the core.
    pub edge: Option<EdgeConfig>,
    /// The keys of sites, by their names.
    pub site_keys: BTreeMap<String, SiteKey>,
    /// The lists `allow` of the API keys without scopes, by their names.
    pub reader_keys: BTreeMap<String, Arc<[Pattern]>>,
    /// Which API keys are binary keys for DTLS.
    pub psk_encodings: PskEncodings,
    /// `auth.jwt.tls`
    pub jwks_tls: ClientTls,
    /// `otel.tls`
    pub otel_tls: ClientTls,
    /// `auth.logic`: the script that limits the topics of clients.
    pub rights_script: Option<Arc<str>>,
    pub licence_claims: LicenceClaims,
    /// `auth.jwt.rsa_algorithms`
    pub rsa_algorithms: Vec<RsaAlgorithm>,
    /// Whether a source sets `auth.anonymous.write`.
    pub is_anonymous_write_set: bool,
    pub room_bounds: RoomBounds,
    /// `limits.memory`, unless it is `auto`.
    pub memory_limit: Option<u64>,
    /// `None` if the balance is turned off.
    pub balance: Option<BalanceConfig>,
    /// The `[[channel]]` entries of the kind `app`.
    pub own_channels: Vec<ChannelRule>,
    /// The scripts that guard `[[channel]]` entries, by the pattern of the entry.
    pub channel_guards: BTreeMap<String, Arc<str>>,
    /// Whether [`Config::channels`] are entries of the operator, and not the built-in ones.
    pub has_channel_entries: bool,
    /// The feeds from message brokers, in the order of the file.
    pub sources: Vec<SourceConfig>,
    /// Those of [`Config::feeds`] that publish order books, by name.
    pub feed_books: BTreeMap<String, BookOptions>,
    /// Those of them that read Binance, by name.
    pub(crate) live_settings: BTreeMap<String, LiveSettings>,
    /// The same with their proxies. Empty until [`with_files`](Self::with_files) has read those.
    pub live_options: BTreeMap<String, LiveOptions>,
    /// The feeds of the kind `websocket`.
    pub(crate) venue_settings: Vec<VenueSettings>,
    /// These feeds by their names. Empty until [`with_files`](Self::with_files) has read their profiles and secrets.
    pub venues: BTreeMap<String, Arc<Venue>>,
    /// `market.attract_max`: up to how many symbols a node takes those whose quotes arrive at it.
    pub attract_max: usize,
    /// `market.delay` and `market.exchange_delay`
    pub delays: Delays,
    /// `market.fields` and `market.signed`
    pub field_names: FieldNames,
    /// `market.instruments`
    pub(crate) instruments_file: Option<PathBuf>,
    /// The content of that file. Empty until [`with_files`](Self::with_files) has read it.
    pub instruments: Arc<Instruments>,
    /// `market.instrument_columns`
    pub(crate) instrument_columns: InstrumentColumns,
    pub trades: TradesConfig,
    pub books: BooksConfig,
    /// `books.join`
    pub books_join: Access,
    /// `mqtt.when_slow`: whether a slow subscriber loses messages at once.
    pub overruns_slow_clients: bool,
    /// `None` without a path.
    pub tick_log: Option<TickLogConfig>,
    pub sessions: SessionsConfig,
    /// In the order of the file.
    pub sinks: Vec<SinkSettings>,
    /// `bars.price`: the series of bars that each symbol gets.
    pub bar_prices: BarPrices,
    pub logic: LogicConfig,
    /// `runtime.app_threads`: the number of threads for own code.
    pub app_threads: usize,
    /// `runtime.app_request_timeout`
    pub app_request_timeout: Duration,
}

/// `[sessions]`.
#[derive(Debug, Clone)]
pub struct SessionsConfig {
    /// Applies to tokens that state no limit themselves.
    pub limit: Option<NonZeroU32>,
    pub on_limit: OnLimit,
    /// Whether a session is a login, or else a connection.
    pub counts_logins: bool,
    pub connections_per_login: NonZeroU32,
    pub record_requests: bool,
    /// `None` without a path.
    pub log: Option<SessionLogConfig>,
}

/// `[balance]`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct BalanceConfig {
    pub rule: BalanceRule,
    /// The time between two rounds.
    pub interval: Duration,
}

impl Settings {
    /// Reads the entries with the readers that have recorded them. A setting without an entry has its default. No file is read.
    ///
    /// # Errors
    /// If a program has written an invalid entry.
    pub fn of(config: &Config) -> Result<Self, ConfigErrors> {
        let reader = Reader::of_entries(config);
        let (_, settings) = reader
            .root(&entries::to_tree(&config.entries), |root| read::config(root, Vec::new(), &read::Host::default()));
        let problems = reader.finish().problems;
        if problems.is_empty() { Ok(settings) } else { Err(ConfigErrors(problems)) }
    }

    /// Reads the files of instruments and venues. A [`Config`] has checked them, but cannot carry their content.
    ///
    /// # Errors
    /// If a file has become invalid since then.
    pub fn with_files(mut self) -> Result<Self, ConfigErrors> {
        let problem = |(key, message)| {
            ConfigErrors(vec![Problem { key: format!("feed.{key}"), origin: Origin::Default, message }])
        };
        for settings in &self.venue_settings {
            self.venues.insert(settings.name.clone(), Arc::new(settings.load().map_err(problem)?));
        }
        for (name, settings) in &self.live_settings {
            self.live_options.insert(name.clone(), settings.load().map_err(problem)?);
        }
        self.with_instruments()
    }

    fn with_instruments(self) -> Result<Self, ConfigErrors> {
        let Some(path) = &self.instruments_file else { return Ok(self) };
        let problem = |message| Problem { key: "market.instruments".to_owned(), origin: Origin::Default, message };
        let file =
            read_instruments(path, &self.instrument_columns).map_err(|message| ConfigErrors(vec![problem(message)]))?;
        Ok(Self { instruments: Arc::new(file.instruments), ..self })
    }
}
