//! The one type that has all settings of a node.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use tickwire_auth::{LicenceClaims, RsaAlgorithm};
use tickwire_bars::BarPrices;
use tickwire_feeds::{BookOptions, FeedConfig, Venue};
use tickwire_market::{BooksConfig, Delays, FieldNames, Instruments, MarketConfig, TradesConfig};
use tickwire_presence::PresenceConfig;
use tickwire_pubsub::Pattern;
use tickwire_rooms::RoomBounds;
use tickwire_trust::ClientTls;

use crate::{
    Entry, Problem, edge::EdgeKey, extension::AnySettings, pre_shared_keys::PskEncodings, read::mounted::KeptSections,
    sections::*,
};

/// All settings. Those that no source contains have their defaults.
#[derive(Clone, Debug)]
pub struct Config {
    pub node: NodeConfig,
    pub listen: ListenConfig,
    pub cluster: ClusterConfig,
    /// Whether the node gets its data and its rules from a core cluster.
    pub is_edge: bool,
    /// Whether MQTT clients can connect, at a port of their own or over WebSocket.
    pub has_mqtt: bool,

    pub auth: AuthConfig,
    /// The keys of edge locations, by their names.
    pub edge_keys: BTreeMap<String, EdgeKey>,
    /// The lists `allow` of the API keys without scopes, by their names.
    pub reader_keys: BTreeMap<String, Arc<[Pattern]>>,
    /// Which API keys are binary keys for DTLS.
    pub psk_encodings: PskEncodings,
    /// `auth.jwt.tls`
    pub jwks_tls: ClientTls,
    /// `auth.logic`: the script that limits the topics of clients.
    pub permissions_script: Option<Arc<str>>,
    pub licence_claims: LicenceClaims,
    /// `auth.jwt.rsa_algorithms`
    pub rsa_algorithms: Vec<RsaAlgorithm>,
    /// Whether a source sets `auth.anonymous.write`.
    pub is_anonymous_write_set: bool,
    pub sessions: SessionsConfig,

    pub limits: LimitsConfig,
    pub room_bounds: RoomBounds,
    /// `limits.memory`, unless it is `auto`.
    pub memory_limit: Option<u64>,
    pub drain: DrainConfig,
    /// `None` if rebalancing is turned off.
    pub balance: Option<BalanceConfig>,

    pub demo: DemoConfig,
    /// The endpoints for Phoenix Channels clients, at least one.
    pub sockets: Vec<SocketMount>,
    /// Which channel serves which topics. The first rule that matches a topic applies.
    pub channels: Vec<ChannelRule>,
    /// The channel rules of the kind `app`, which apply to custom code.
    pub custom_channels: Vec<ChannelRule>,
    /// The scripts that guard channel rules, by the pattern of the rule.
    pub channel_guards: BTreeMap<String, Arc<str>>,
    /// Whether the operator has written channel rules, beside the built-in ones.
    pub has_channel_rules: bool,
    pub presence: PresenceConfig,

    /// The feeds that each node runs for itself.
    pub feeds: Vec<FeedConfig>,
    /// Those of them that publish order books, by name.
    pub feed_books: BTreeMap<String, BookOptions>,
    /// The feeds of the kind `websocket`, by name. One node of the cluster runs each of them.
    pub venues: BTreeMap<String, Arc<Venue>>,

    pub market: MarketConfig,
    pub delivery: DeliveryConfig,
    /// `market.attract_max`: up to how many symbols a node takes over those whose quotes arrive at it.
    pub attract_max: usize,
    /// `market.delay` and `market.exchange_delay`
    pub delays: Delays,
    /// `market.fields` and `market.signed`
    pub field_names: FieldNames,
    /// `market.instruments`
    pub instruments_file: Option<PathBuf>,
    /// The content of that file.
    pub instruments: Arc<Instruments>,
    pub trades: TradesConfig,
    pub books: BooksConfig,
    /// `books.join`
    pub books_join: Access,
    pub bars: BarsSettings,
    /// `bars.price`: the series of bars that each symbol gets.
    pub bar_prices: BarPrices,

    pub store: StoreSettings,
    /// The default place for the files of this node, even if its store is a database.
    pub data_directory: Option<PathBuf>,
    pub runtime: RuntimeConfig,
    pub log: LogConfig,
    pub otel: OtelConfig,
    /// `otel.tls`
    pub otel_tls: ClientTls,

    /// What the operator should see at the start: insecure settings, and environment variables that are ignored.
    pub warnings: Vec<String>,
    /// Settings that are valid, but with which the other nodes cannot reach this one. `tickwire config check` reports
    /// them as errors. A node starts with them and logs them, because it can still serve its own clients.
    pub defects: Vec<Problem>,
    /// All settings with their values and sources, table by table.
    pub entries: Vec<Entry>,

    pub(crate) extensions: Vec<Arc<dyn AnySettings>>,
    pub(crate) kept_sections: KeptSections,
}

impl Config {
    /// Whether `[auth.jwt]` has a key that verifies tokens.
    pub fn has_token_keys(&self) -> bool {
        crate::read::has_token_keys(&self.auth.jwt)
    }

    /// Whether devices can connect, with MQTT, CoAP or a custom listener.
    pub fn has_devices(&self) -> bool {
        self.has_mqtt || self.listen.coap.or(self.listen.coaps).is_some() || !self.listen.custom.is_empty()
    }

    /// Whether a script guards logins or channels.
    pub fn has_guards(&self) -> bool {
        self.permissions_script.is_some() || !self.channel_guards.is_empty()
    }
}
