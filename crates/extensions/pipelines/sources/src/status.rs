//! The state of a feed, for operators.

use std::time::Duration;

use tickwire_connectors::BrokerKind;

/// The state of a feed on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceState {
    /// It waits for the message broker.
    Connecting,
    /// It reads its partitions.
    Reading,
    /// It is connected, and other nodes read all partitions.
    Standby,
    /// It is connected, but cannot read a topic or a partition. It keeps trying.
    Failing,
    /// A partition waits because a dead letter cannot be stored.
    Blocked,
}

impl SourceState {
    /// The word for operators.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Connecting => "connecting",
            Self::Reading => "reading",
            Self::Standby => "standby",
            Self::Failing => "failing",
            Self::Blocked => "blocked",
        }
    }
}

/// A feed on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceStatus {
    /// The configured name.
    pub name: String,
    /// The message broker.
    pub kind: BrokerKind,
    /// What it does.
    pub state: SourceState,
    /// How often it has lost its connection.
    pub reconnects: u64,
    /// The records that became dead letters since the start of the feed.
    pub bad_records: u64,
    /// The records that the message broker has removed before this node read them.
    pub expired: u64,
    /// The newest error or bad record, also if it is over.
    pub last_error: Option<String>,
    /// The partitions that this node reads, in the order of topics and numbers.
    pub partitions: Vec<PartitionStatus>,
}

impl SourceStatus {
    /// The lag of the slowest partition.
    #[must_use]
    pub fn lag(&self) -> Duration {
        self.partitions.iter().map(|partition| partition.lag).max().unwrap_or_default()
    }
}

/// A partition that this node reads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartitionStatus {
    /// The topic, stream or queue.
    pub topic: String,
    /// The number within the topic.
    pub index: u32,
    /// The offset after the last record that the market has got.
    pub position: Option<u64>,
    /// The offset at which another node would continue.
    pub committed: Option<u64>,
    /// The offsets from the position to the end, if the message broker knows them.
    pub lag_records: Option<u64>,
    /// The age of the records that are read now. Zero if none wait.
    pub lag: Duration,
    /// The size of the records that wait for a tick log.
    pub unacknowledged_bytes: usize,
    /// Whether it waits because a dead letter cannot be stored.
    pub is_blocked: bool,
    /// Whether the last attempt to read it or to commit has failed.
    pub is_failing: bool,
}
