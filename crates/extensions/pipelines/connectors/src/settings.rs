//! How to reach a broker. The settings name files, and hold no secret. Each attempt to connect reads the files, so they can be replaced at any time.

use std::{
    fmt::{self, Display, Formatter},
    path::PathBuf,
};

use tickwire_trust::{ClientIdentity, ClientTls};

use crate::{BrokerError, ErrorKind};

/// The product at the other end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum BrokerKind {
    /// Apache Kafka, and brokers with its protocol.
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

    /// Fails if this build has no client for the broker. The error names the option that adds it.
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
    pub tls: Option<TlsSettings>,
    /// The virtual host of RabbitMQ.
    pub virtual_host: String,
}

impl ConnectionSettings {
    /// Settings without a password and without TLS.
    pub fn new(kind: BrokerKind, servers: Vec<String>) -> Self {
        Self { kind, servers, credentials: None, tls: None, virtual_host: "/".to_owned() }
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

/// The PEM files of a connection with TLS.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsSettings {
    /// The authorities that sign the broker's certificate. Without it, the system's authorities are used.
    pub ca: Option<PathBuf>,
    /// For brokers that ask for a certificate.
    pub client: Option<ClientCertificate>,
}

impl TlsSettings {
    /// The same files as every outbound connection takes them.
    #[must_use]
    pub fn files(&self) -> ClientTls {
        let identity = self.client.clone().map(|ClientCertificate { cert, key }| ClientIdentity { cert, key });
        ClientTls { ca: self.ca.clone(), identity }
    }
}

/// The certificate with which this node identifies itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCertificate {
    /// The chain of certificates.
    pub cert: PathBuf,
    /// The private key.
    pub key: PathBuf,
}
