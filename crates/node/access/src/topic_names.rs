//! The names of the topics that the server serves itself. No `[[channel]]` rule applies to them.

pub use tickwire_rooms::INTERNAL_PREFIX;

/// Only clients that may read every ticker may read this topic.
pub const ALL_TICKERS: &str = "ticker:*";

/// The same for the tickers of delayed copies.
pub const ALL_COPIES: &str = "ticker:DELAYED.*";

/// With this suffix, a ranking has the delayed copies instead of the live symbols.
pub const OF_COPIES: &str = ":delayed";

/// The events of the cluster.
pub const CLUSTER_EVENTS: &str = "events:cluster";

/// The beginning of the topics of the shared states of custom code.
pub const CUSTOM_STATE_PREFIX: &str = "app-state:";

/// The state with the versions of all scripts. The internal prefix is doubled, because topics with a single one relay
/// the messages of rooms.
pub const SCRIPTS_STATE: &str = "\u{1}\u{1}logic";

/// The events of devices, for API keys with the scope `devices`.
pub const DEVICE_EVENTS: &str = "events:devices";

/// Devices read the topic `PREFIX:REST` as `$PREFIX/REST`. No device can publish on such a name.
pub const DEVICE_PREFIX: char = '$';

/// The beginning of the topics of watchlists. The `$` leaves `watchlist:*` to applications, which are likely to use it.
pub(crate) const WATCHLIST_PREFIX: &str = "$watchlist:";
