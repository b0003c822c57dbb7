//! The settings of a feed from a message broker.

use std::{num::NonZeroU32, path::PathBuf};

use tickwire_connectors::{ConnectionSettings, Start};
use tickwire_store::SizeLimit;

use crate::{Fields, Filter};

/// One feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceConfig {
    /// The name in logs and metrics.
    pub name: String,
    /// How to reach the message broker.
    pub connection: ConnectionSettings,
    /// Topics of Kafka, streams of NATS, or queues of RabbitMQ.
    pub topics: Vec<String>,
    /// Offsets are committed under this name.
    pub group: String,
    /// The format of the records.
    pub format: Format,
    /// When a record is done.
    pub ack: Ack,
    /// Where to start in a partition without a committed offset.
    pub start: Start,
    /// Where bad records go.
    pub dead_letters: DeadLetterPlace,
    /// The most quotes per second on this node. It changes without a new connection.
    pub rate: Option<NonZeroU32>,
    /// Selects the records to read.
    pub filter: Filter,
}

impl SourceConfig {
    /// The default of [`group`](Self::group).
    pub const GROUP: &str = "tickwire";

    /// A feed of JSON with the default settings.
    #[must_use]
    pub fn new(name: String, connection: ConnectionSettings, topics: Vec<String>) -> Self {
        Self {
            name,
            connection,
            topics,
            group: Self::GROUP.to_owned(),
            format: Format::Json(Fields::default()),
            ack: Ack::Stamped,
            start: Start::Newest,
            dead_letters: DeadLetterPlace::Log,
            rate: None,
            filter: Filter::default(),
        }
    }

    /// Whether a feed that runs with these settings can continue with other ones.
    pub(crate) fn can_become(&self, other: &Self) -> bool {
        Self { rate: other.rate, ..self.clone() } == *other
    }
}

/// The format of the value of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Format {
    /// An object, or an array of objects.
    Json(Fields),
    /// One object in each line.
    Ndjson(Fields),
    /// Rows of a table.
    Csv {
        /// The header, if the records have none.
        columns: Option<String>,
    },
    /// The message `PublishRequest`.
    Protobuf,
}

/// When a record may be acknowledged to the message broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ack {
    /// When the owners of its symbols have it in memory.
    Stamped,
    /// When a tick log has it on disk.
    Logged,
}

/// The place for records that can never be accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeadLetterPlace {
    /// A topic of the same message broker.
    Topic(String),
    /// A file with the name of the feed.
    Directory {
        /// Its directory, which is created with the first letter.
        path: PathBuf,
        /// Its largest size.
        limit: SizeLimit,
    },
    /// They are only counted and reported in the node's log.
    Log,
}
