//! Clients of Kafka, NATS JetStream and RabbitMQ, for both directions. They know only bytes.
//!
//! A [`Connector`] opens a [`Connection`], which reads partitions and sends records. No call repeats its work for long:
//! each fails within [`CALL_TIMEOUT`], and the caller decides how to continue. After an error, drop the connection with
//! its readers, pause, and connect again.

#[cfg(any(feature = "kafka", feature = "nats", feature = "rabbitmq"))]
mod clients;
mod connection;
mod error;
pub mod memory;
mod record;
mod settings;
pub use connection::{CALL_TIMEOUT, Connection, Connector, OpenPartition, Progress, Reader, check, connector};
pub use error::{BrokerError, ErrorKind};
pub use record::{Batch, DELIVERY_COUNT, OutgoingRecord, Partition, Record, Start, to_hex};
pub use settings::{BrokerKind, Compression, ConnectionSettings, Credentials, Mechanism, OAuth, TokenSource};
