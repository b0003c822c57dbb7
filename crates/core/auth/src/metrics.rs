//! The names of the metrics that this crate emits.

use ::metrics::{Unit, describe_counter, describe_gauge};

/// Keys that verify tokens, by `source` (secret, file, url).
pub const TOKEN_KEYS: &str = "tickwire_token_keys";
/// Attempts to load keys that verify tokens, by `source` (file, url) and `outcome` (ok, error).
pub const TOKEN_KEY_LOADS: &str = "tickwire_token_key_loads_total";
/// When keys that verify tokens were last loaded successfully, by `source`.
pub const TOKEN_KEYS_LOADED: &str = "tickwire_token_keys_loaded_timestamp_seconds";

/// Describes the metrics to the exporter.
pub fn describe() {
    describe_gauge!(TOKEN_KEYS, Unit::Count, "Keys that verify tokens, by source");
    describe_counter!(TOKEN_KEY_LOADS, Unit::Count, "Readings of keys that verify tokens, by source and outcome");
    describe_gauge!(TOKEN_KEYS_LOADED, Unit::Seconds, "When keys that verify tokens were last read with success");
}
