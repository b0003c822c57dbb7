//! Partitions and their records.

use std::fmt::Write as _;

use bytes::Bytes;

/// The header with the number of times that a quorum queue has taken a message back.
pub const DELIVERY_COUNT: &str = "x-delivery-count";

/// A part of a topic whose records have an order. A stream of NATS and a queue of RabbitMQ have one partition.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Partition {
    /// The topic of Kafka, the stream of NATS, or the queue of RabbitMQ.
    pub topic: String,
    /// The number within the topic, from 0.
    pub index: u32,
    /// Identifies the message broker's cluster and the topic. It is the same on all nodes, and changes when a topic of
    /// Kafka or NATS is created again.
    pub topic_id: String,
    /// Whether a record always has the same offset. The queues of RabbitMQ that are not streams give each reader other
    /// numbers.
    pub has_offsets: bool,
}

/// The first record that a reader gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// The record with this offset. If it has been removed, the oldest record. If the message broker has lost its end,
    /// the next record that arrives.
    Offset(u64),
    /// The first record at or after this time, in microseconds since 1970.
    Time(i64),
    /// The oldest record.
    Oldest,
    /// The next record that arrives.
    Newest,
}

/// A record that was read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Record {
    /// Grows within a partition, and may skip numbers.
    pub offset: u64,
    /// The key of Kafka, or the last token of the subject of NATS or of the routing key of RabbitMQ.
    pub key: Option<Bytes>,
    /// Whether that token may only be the end of a symbol with a dot, as in `quotes.BRK.B`.
    pub is_key_doubtful: bool,
    /// The payload. It is empty for a tombstone.
    pub value: Bytes,
    /// The headers that have text or bytes as their value.
    pub headers: Vec<(String, Bytes)>,
    /// Microseconds since 1970. With RabbitMQ, only if the producer or an interceptor of the message broker sets it.
    pub timestamp_us: Option<i64>,
    /// `message_id` of RabbitMQ, or `Nats-Msg-Id`.
    pub id: Option<String>,
    /// The number of records directly before it that the message broker has removed while the partition was open. A
    /// reader of Kafka fails instead.
    pub removed_before: u64,
}

/// The result of one read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batch {
    /// At least one record, in the order of the offsets.
    pub records: Vec<Record>,
    /// The offset to commit when all records are done.
    pub next: u64,
}

/// A record to send.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OutgoingRecord {
    /// Chooses the partition of Kafka. With NATS and RabbitMQ, it replaces `{symbol}` in the topic.
    pub key: Option<Bytes>,
    /// The payload.
    pub value: Bytes,
    /// Names are ASCII without spaces and colons.
    pub headers: Vec<(String, String)>,
    /// Microseconds since 1970. Without it, and with NATS, a record has the time of sending.
    pub timestamp_us: Option<i64>,
    /// `message_id` of RabbitMQ, or `Nats-Msg-Id`, by which NATS drops duplicates. Kafka does not get it.
    pub id: Option<String>,
}

/// Binary content of a record in hexadecimal digits, for files of text.
#[must_use]
pub fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::with_capacity(2 * bytes.len()), |mut digits, byte| {
        let _ = write!(digits, "{byte:02x}");
        digits
    })
}
