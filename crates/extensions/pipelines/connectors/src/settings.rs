//! How to reach a message broker. The settings name files, and hold no secret. Each attempt to connect reads the files,
//! so they can be replaced at any time.

use std::{
    collections::BTreeMap,
    fmt::{self, Display, Formatter},
    path::PathBuf,
};

use tickwire_trust::ClientTls;

use crate::{BrokerError, ErrorKind};

/// The product at the other end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum BrokerKind {
    /// Apache Kafka, and message brokers with its protocol.
    Kafka,
    /// NATS with JetStream.
    Nats,
    /// RabbitMQ, through AMQP 0-9-1.
    RabbitMq,
}

impl BrokerKind {
    /// The kind with this [name](Self::name).
    pub fn named(name: &str) -> Option<Self> {
        [Self::Kafka, Self::Nats, Self::RabbitMq].into_iter().find(|kind| kind.name() == name)
    }

    /// The value of the setting `kind`, which is also the name of the cargo feature.
    pub fn name(self) -> &'static str {
        match self {
            Self::Kafka => "kafka",
            Self::Nats => "nats",
            Self::RabbitMq => "rabbitmq",
        }
    }

    /// Fails if this build has no client for the message broker. The error names the option that adds it.
    pub fn check_built(self) -> Result<(), BrokerError> {
        let built = [cfg!(feature = "kafka"), cfg!(feature = "nats"), cfg!(feature = "rabbitmq")];
        if built[self as usize] { Ok(()) } else { Err(self.not_built()) }
    }

    pub(crate) fn not_built(self) -> BrokerError {
        let cure = format!("use a released binary, or build with: cargo build --features {}", self.name());
        BrokerError::new(ErrorKind::Unsupported, format!("this build has no client for {self}; {cure}"))
    }
}

impl Display for BrokerKind {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Kafka => "Kafka",
            Self::Nats => "NATS",
            Self::RabbitMq => "RabbitMQ",
        })
    }
}

/// The settings of a connection, which feeds and sinks share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectionSettings {
    /// The product at the other end.
    pub kind: BrokerKind,
    /// `host:port` of one or more servers.
    pub servers: Vec<String>,
    /// `None` connects without a password.
    pub credentials: Option<Credentials>,
    /// `None` connects without TLS.
    pub tls: Option<ClientTls>,
    /// The virtual host of RabbitMQ.
    pub virtual_host: String,
    /// For Kafka: logs in with tokens instead of the [`Mechanism`] of the credentials.
    pub oauth: Option<OAuth>,
    /// For NATS: the file with the JWT and the seed of a user.
    pub creds_file: Option<PathBuf>,
    /// For the records that are sent to Kafka.
    pub compression: Compression,
    /// Whether a queue of RabbitMQ first delivers few messages. The reader must then commit before it gets more.
    pub starts_slowly: bool,
}

impl ConnectionSettings {
    /// Settings without a password and without TLS.
    pub fn new(kind: BrokerKind, servers: Vec<String>) -> Self {
        Self {
            kind,
            servers,
            credentials: None,
            tls: None,
            virtual_host: "/".to_owned(),
            oauth: None,
            creds_file: None,
            compression: Compression::default(),
            starts_slowly: true,
        }
    }
}

/// A user and its password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The name of the user.
    pub username: String,
    /// The file with the password. A newline at its end is ignored.
    pub password_file: PathBuf,
    /// Only Kafka uses it.
    pub mechanism: Mechanism,
}

/// The SASL mechanism of Kafka.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mechanism {
    /// Sends the password as it is.
    Plain,
    /// SCRAM-SHA-256.
    ScramSha256,
    /// SCRAM-SHA-512.
    ScramSha512,
}

/// SASL with OAUTHBEARER.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OAuth {
    /// Where tokens come from.
    pub tokens: TokenSource,
    /// Names and values that the message broker gets with each token.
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
        /// The permissions to ask for.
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

#[test]
fn missing_client_names_its_cargo_option() {
    assert!(BrokerKind::RabbitMq.not_built().message.ends_with("cargo build --features rabbitmq"));
}
