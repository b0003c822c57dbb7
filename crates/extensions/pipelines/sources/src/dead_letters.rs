//! Stores records that can never be accepted.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::{Map, Value};
use tickwire_connectors::{BrokerError, Connection, ErrorKind, OutgoingRecord, Partition, Record, to_hex};
use tickwire_store::{DiskSpace, SizeLimit};

use crate::{DeadLetterPlace, decode::Fault};

/// The part of a value that is sent if the message broker refuses the whole one. The offset leads to the rest.
const SHORTENED_BYTES: usize = 256;

/// The most indexes of bad quotes that a dead letter lists.
const PLACES_MAX: usize = 32;

/// A bad record and the reason.
#[derive(Debug)]
pub(crate) struct DeadLetter {
    pub(crate) record: Record,
    pub(crate) fault: Fault,
}

/// A letter was not stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    #[error("cannot send dead letters to {topic:?}: {cause}")]
    Topic { topic: String, cause: BrokerError },
    #[error("cannot write dead letters to {}: {cause}", path.display())]
    File { path: PathBuf, cause: io::Error },
}

/// The dead letters of a feed.
#[derive(Debug)]
pub(crate) enum DeadLetters {
    Topic(String),
    /// The lock keeps the lines of two partitions apart.
    File {
        path: Arc<Mutex<PathBuf>>,
        limit: SizeLimit,
    },
    Nowhere,
}

impl DeadLetters {
    pub(crate) fn new(place: &DeadLetterPlace, feed: &str) -> Self {
        let name = feed.replace(|letter: char| !letter.is_alphanumeric() && letter != '-', "_");
        match place {
            DeadLetterPlace::Topic(topic) => Self::Topic(topic.clone()),
            DeadLetterPlace::Directory { path, limit } => {
                Self::File { path: Arc::new(Mutex::new(path.join(name + ".ndjson"))), limit: *limit }
            }
            DeadLetterPlace::Log => Self::Nowhere,
        }
    }

    /// Fails if the topic for the letters does not exist.
    pub(crate) async fn check(&self, connection: &dyn Connection) -> Result<(), BrokerError> {
        let Self::Topic(topic) = self else { return Ok(()) };
        match connection.check_destination(topic).await {
            Err(cause) if cause.kind == ErrorKind::NotFound => {
                Err(BrokerError::new(cause.kind, StoreError::Topic { topic: topic.clone(), cause }))
            }
            // Other errors are ignored, because sending can need fewer permissions than this check.
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Resolves when the letters would survive a crash.
    pub(crate) async fn store(
        &self,
        connection: &dyn Connection,
        partition: &Partition,
        letters: &[DeadLetter],
    ) -> Result<(), StoreError> {
        match self {
            Self::Topic(topic) => {
                let sent = send(connection, topic, letters.iter().map(|letter| letter.to_record(partition)).collect());
                sent.await.map_err(|cause| StoreError::Topic { topic: topic.clone(), cause })
            }
            Self::File { path, limit } => {
                let lines: String = letters.iter().map(|letter| format!("{}\n", letter.to_json(partition))).collect();
                let path = Arc::clone(path);
                let limit = *limit;
                let write = move || {
                    let path = path.lock();
                    append(&path, limit, lines.as_bytes())
                        .map_err(|cause| StoreError::File { path: path.clone(), cause })
                };
                let written = tokio::task::spawn_blocking(write).await;
                written.unwrap_or_else(|error| Err(StoreError::File { path: PathBuf::new(), cause: error.into() }))
            }
            Self::Nowhere => Ok(()),
        }
    }
}

impl DeadLetter {
    /// The origin of the record, and its fault.
    fn facts(&self, partition: &Partition) -> [(&'static str, Value); 6] {
        [
            ("code", self.fault.code.as_str().into()),
            ("error", self.fault.message.as_str().into()),
            ("topic", partition.topic.as_str().into()),
            ("partition", partition.index.into()),
            ("offset", self.record.offset.into()),
            ("places", self.fault.places.iter().copied().take(PLACES_MAX).collect()),
        ]
    }

    /// The original record with further headers.
    fn to_record(&self, partition: &Partition) -> OutgoingRecord {
        let Record { key, value, headers, timestamp_us, .. } = &self.record;
        let symbol = headers.iter().filter(|(name, _)| name.eq_ignore_ascii_case("symbol"));
        let symbol = symbol.map(|(name, value)| (name.clone(), String::from_utf8_lossy(value).into_owned()));
        let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let facts = self.facts(partition).map(|(name, value)| (format!("tickwire-{name}"), text(value)));
        // With the original time, the retention of the topic could remove the letter at once.
        let time = timestamp_us.map(|time| ("tickwire-timestamp-us".to_owned(), time.to_string()));
        let headers = symbol.chain(facts).chain(time).collect();
        OutgoingRecord { key: key.clone(), value: value.clone(), headers, timestamp_us: None, id: None }
    }

    fn to_json(&self, partition: &Partition) -> Value {
        let mut line: Map<_, _> =
            self.facts(partition).map(|(name, value)| (name.to_owned(), value)).into_iter().collect();
        line.extend(self.record.timestamp_us.map(|time| ("timestamp_us".to_owned(), time.into())));
        line.extend(self.record.key.as_ref().map(|key| text_or_hex("key", key)));
        line.extend([text_or_hex("value", &self.record.value)]);
        line.into()
    }
}

fn text_or_hex(name: &str, bytes: &Bytes) -> (String, Value) {
    match std::str::from_utf8(bytes) {
        Ok(text) => (name.to_owned(), text.into()),
        Err(_) => (format!("{name}_hex"), to_hex(bytes).into()),
    }
}

/// Whether a record is a dead letter. The subjects of a stream or the bindings of a queue can bring the letters of a
/// feed back to it.
pub(crate) fn is_dead_letter(record: &Record) -> bool {
    record.headers.iter().any(|(name, _)| name == "tickwire-code")
}

/// A record that is too large for the topic must not stop its partition, so it is shortened.
async fn send(connection: &dyn Connection, topic: &str, records: Vec<OutgoingRecord>) -> Result<(), BrokerError> {
    let is_refused =
        |sent: &Result<(), BrokerError>| sent.as_ref().is_err_and(|error| error.kind == ErrorKind::Refused);
    let sent = connection.send(topic, &records).await;
    if !is_refused(&sent) {
        return sent;
    }
    for mut record in records {
        let mut sent = connection.send(topic, std::slice::from_ref(&record)).await;
        if is_refused(&sent) {
            record.headers.retain(|(name, _)| name != "symbol");
            record.headers.push(("tickwire-original-bytes".to_owned(), record.value.len().to_string()));
            record.value.truncate(SHORTENED_BYTES);
            // A message broker can also refuse a record for its key.
            record.key = Some(Bytes::from_static(b"unknown"));
            sent = connection.send(topic, &[record]).await;
        }
        sent?;
    }
    Ok(())
}

/// Opens the file each time, so that an operator can move it away.
fn append(path: &Path, limit: SizeLimit, lines: &[u8]) -> io::Result<()> {
    let directory = path.parent().unwrap_or(path);
    fs::create_dir_all(directory)?;
    let mut file = OpenOptions::new().append(true).create(true).open(path)?;
    let size = file.metadata()?.len();
    if size >= limit.refused_bytes(size, DiskSpace::of(directory)) {
        let message = format!("the file has no room beyond its {size} bytes; move it away");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }

    // The next attempt must not continue half a line.
    file.write_all(lines).inspect_err(|_| drop(file.set_len(size)))?;
    file.sync_data()?;
    if size == 0 { fs::File::open(directory)?.sync_all() } else { Ok(()) }
}
