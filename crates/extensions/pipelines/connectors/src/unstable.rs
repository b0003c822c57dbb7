//! Items that only the crates of Tickwire use. They may change in any release.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use crate::{BrokerError, ConnectionSettings, Connector, connection::SettingsConnector};

/// The header with the number of times that a quorum queue has taken a message back.
pub const DELIVERY_COUNT: &str = "x-delivery-count";

/// The settings of a connection besides [`ConnectionSettings`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConnectionOptions {
    /// Replaces the mechanism of Kafka.
    pub oauth: Option<OAuth>,
    /// The file with the JWT and the seed of a user of NATS.
    pub creds_file: Option<PathBuf>,
    /// For records that are sent to Kafka.
    pub compression: Compression,
    /// Whether a queue of RabbitMQ first delivers few messages. The reader must then commit before it gets more.
    pub starts_slowly: bool,
    /// Whether a sink has at most one row of each symbol in flight.
    pub sends_in_rounds: bool,
}

/// SASL with OAUTHBEARER.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OAuth {
    /// Where tokens come from.
    pub tokens: TokenSource,
    /// Names and values that the broker gets with each token.
    pub extensions: BTreeMap<String, String>,
}

/// Where tokens come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenSource {
    /// Another program renews this file.
    File(PathBuf),
    /// An identity provider, which takes the user and the password as the id and the secret of a client.
    Endpoint {
        /// It begins with `https://`.
        url: String,
        /// The rights to ask for.
        scope: Option<String>,
    },
}

/// The compression of batches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Compression {
    /// LZ4.
    #[default]
    Lz4,
    /// Gzip.
    Gzip,
    /// Snappy.
    Snappy,
    /// Batches are sent as they are.
    None,
}

/// [`connector`](crate::connector) with all settings.
pub(crate) fn connector(
    settings: &ConnectionSettings,
    options: &ConnectionOptions,
) -> Result<Arc<dyn Connector>, BrokerError> {
    settings.kind.check_built()?;
    Ok(Arc::new(SettingsConnector(settings.clone(), options.clone())))
}
