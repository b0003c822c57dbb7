//! Stored data without a running node, for `tickwire store`.

mod checks;
mod lines;

use std::{
    io,
    io::{BufRead, Write},
    sync::Arc,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tickwire_config::StoreSettings;
use tickwire_history::add_rows;
use tickwire_market::saved_to_json;
use tickwire_store::{Entry, KEY_BYTES_MAX, Store, StoreConfig, StoreError, StoreStamp, Warning};
use tokio::sync::mpsc;

pub use self::{
    checks::ExportSummary,
    lines::{check_export_syntax, verify_export},
};
use self::{checks::ExportWriter, lines::ExportLines};
use crate::persistence::{QUOTES, describe, is_readable};

/// How many entries are imported at once.
const BATCH: usize = 5_000;

/// A batch ends earlier when its values reach this size.
const BATCH_BYTES: usize = 16 << 20;

/// Release 0.7.0 wrote this in place of one stamp into exports with zero or negative prices.
const SIGNED_STAMP: &str = "negative prices need Tickwire 0.7.0";

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum StoredDataError {
    /// The configuration names no store.
    #[error("store.kind is \"none\": set it to the store of the nodes")]
    NoStore,
    /// The store cannot be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Some of the data is missing.
    #[error("the data is not complete: {0}")]
    Incomplete(Warning),
    /// One of several databases does not work.
    #[error("one of the databases does not work, and {0} entries were not stored: repeat the import")]
    Unsaved(usize),
    /// The export cannot be read or written.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A line is not from an export, or shows that the export is not whole.
    #[error("line {line}: {reason}")]
    Line {
        /// Its number, from 1.
        line: u64,
        /// What is wrong.
        reason: String,
    },
}

/// An open store.
#[derive(Debug)]
pub struct StoredData {
    store: Arc<dyn Store>,
    /// Where it is, for messages.
    place: String,
}

/// An entry in an export.
#[derive(Serialize, Deserialize)]
struct Line {
    /// Keys of rooms are not text. They are in `binary_key` instead.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    key: String,
    /// In Base64.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    binary_key: String,
    /// Clock, incarnation, node and sequence number.
    stamp: String,
    /// In Base64.
    value: String,
    /// The value of a symbol for readers. An import ignores it.
    #[serde(skip_serializing_if = "Option::is_none")]
    quote: Option<Box<RawValue>>,
    /// See [`checks`]. Exports of releases up to 0.5.0 lack it.
    check: Option<String>,
}

impl Line {
    fn new(Entry { key, stamp: StoreStamp { clock, incarnation, node, seq }, value }: Entry) -> Self {
        let (key_text, binary_key) = match std::str::from_utf8(&key) {
            Ok(text) => (text.to_owned(), String::new()),
            Err(_) => (String::new(), BASE64_STANDARD.encode(&key)),
        };
        Self {
            stamp: format!("{clock}.{incarnation}.{node}.{seq}"),
            quote: key.starts_with(QUOTES).then(|| saved_to_json(value.clone())).flatten().and_then(|json| {
                let text = String::from_utf8(json.to_vec()).ok()?;
                RawValue::from_string(text).ok()
            }),
            key: key_text,
            binary_key,
            value: BASE64_STANDARD.encode(&value),
            check: None,
        }
    }

    fn into_entry(self) -> Result<Entry, String> {
        let stamp = if self.stamp == SIGNED_STAMP { "0.0.0.0" } else { &self.stamp };
        let numbers: Vec<u64> = stamp.split('.').take(5).map_while(|number| number.parse().ok()).collect();
        let Ok([clock, incarnation, node, seq]) = <[u64; 4]>::try_from(numbers) else {
            return Err(format!(
                "stamp `{}` is not four numbers",
                self.stamp.chars().take(90).collect::<String>().escape_debug()
            ));
        };
        let value = BASE64_STANDARD.decode(&self.value).map_err(|error| format!("value: {error}"))?;
        let stamp = StoreStamp { clock, incarnation, node, seq };
        let key = match self.binary_key.is_empty() {
            true => self.key.into_bytes(),
            false => BASE64_STANDARD.decode(&self.binary_key).map_err(|error| format!("binary_key: {error}"))?,
        };
        if key.is_empty() {
            return Err("the key is missing".to_owned());
        }
        if key.len() > KEY_BYTES_MAX {
            return Err(StoreError::KeyTooLong(key.len()).to_string());
        }
        Ok(Entry { key: key.into(), stamp, value: value.into() })
    }
}

/// The next entries of an import. There are none at its end.
fn next_batch(lines: &mut ExportLines<impl BufRead>) -> Result<Vec<Entry>, StoredDataError> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while batch.len() < BATCH && bytes < BATCH_BYTES {
        let Some(entry) = lines.next().transpose()? else { break };
        bytes += entry.value.len();
        batch.push(entry);
    }
    Ok(batch)
}

/// All entries as lines of JSON, for a backup while a node uses the store.
pub fn export_stream(store: Arc<dyn Store>) -> impl Stream<Item = Result<Vec<u8>, StoredDataError>> {
    let (lines, received) = mpsc::channel(1);
    let read = async move {
        let past = PastFaults::of(&*store).await;
        let mut writer = ExportWriter::default();
        let mut chunks = store.scan(b"");
        while let Some(chunk) = chunks.try_next().await.transpose() {
            let is_failed = chunk.is_err();
            let chunk = chunk.map(|entries| writer.add(entries.into_iter().map(Line::new)));
            // The client may have left.
            if lines.send(chunk.map_err(Into::into)).await.is_err() || is_failed {
                return;
            }
        }
        let complete = check_complete(&*store, past).await;
        let _ = lines.send(Ok(writer.finish(complete.is_ok()))).await;
        // An error breaks the download off, so that nobody takes it for complete.
        if let Err(error) = complete {
            tracing::warn!(%error, "an export of the store is not complete");
            let _ = lines.send(Err(error)).await;
        }
    };
    let received = stream::unfold(received, async |mut received| received.recv().await.map(|lines| (lines, received)));
    stream::select(received, stream::once(read).filter_map(async |()| None))
}

/// The faults of a store that were over before a scan began.
#[derive(Default)]
struct PastFaults {
    /// The warning about the damaged rows that this process has met, if none of them is left. New damage changes it.
    repaired: Option<Warning>,
    returned_databases: u64,
}

impl PastFaults {
    async fn of(store: &dyn Store) -> Self {
        let met = store.damaged_rows();
        let is_repaired = met > 0 && store.check().await.is_ok_and(|findings| findings.is_empty());
        Self {
            repaired: is_repaired.then_some(Warning::DamagedRows(met)),
            returned_databases: store.status().await.map_or(0, |status| status.returned_databases),
        }
    }
}

/// Fails if a scan has left entries out: one of several databases did not work, or what was read is damaged.
async fn check_complete(store: &dyn Store, past: PastFaults) -> Result<(), StoredDataError> {
    let status = store.status().await?;
    if status.returned_databases > past.returned_databases {
        let problem = "it has returned since, so try again".to_owned();
        return Err(StoredDataError::Incomplete(Warning::AbsentDatabase(problem)));
    }

    let cause = status.warnings.into_iter().find(|warning| match warning {
        warning if past.repaired.as_ref() == Some(warning) => false,
        Warning::DamagedFile(path) => path.ends_with("state.redb"),
        warning => matches!(warning, Warning::AbsentDatabase(_) | Warning::DamagedRows(_)),
    });
    cause.map_or(Ok(()), |warning| Err(StoredDataError::Incomplete(warning)))
}

impl StoredData {
    /// Opens the store of the configuration. An embedded store must not be in use by a node.
    ///
    /// # Errors
    /// If there is none, or it cannot be opened.
    pub async fn open(settings: StoreSettings) -> Result<Self, StoredDataError> {
        let place = settings.place.ok_or(StoredDataError::NoStore)?;
        Ok(Self { place: place.to_string(), store: tickwire_store::open(place).await? })
    }

    /// Opens the store for reading. An embedded one stays as it is, even if its file is damaged.
    ///
    /// # Errors
    /// If there is none, or it cannot be opened.
    pub async fn open_for_reading(mut settings: StoreSettings) -> Result<Self, StoredDataError> {
        if let Some(StoreConfig::Embedded(embedded)) = &mut settings.place {
            embedded.is_read_only = true;
        }
        Self::open(settings).await
    }

    /// The size, the format and the warnings.
    ///
    /// # Errors
    /// If the store does not answer.
    pub async fn status(&self) -> Result<serde_json::Value, StoredDataError> {
        let mut status = describe(&*self.store).await?;
        status["place"] = self.place.clone().into();
        Ok(status)
    }

    /// Does the work of [`check`](Self::check). `is_damaged` examines the rows of extensions.
    pub async fn check(&self, is_damaged: fn(&Entry) -> bool) -> Result<(u64, Vec<String>), StoredDataError> {
        let (mut entries, mut findings) = (0, self.store.check().await?);
        let mut chunks = self.store.scan(b"");
        while let Some(chunk) = chunks.try_next().await? {
            entries += chunk.len() as u64;
            let keys =
                chunk.into_iter().filter(|entry| !is_readable(entry) || is_damaged(entry)).map(|entry| entry.key);
            findings.extend(keys.map(|key| format!("{} is unreadable", String::from_utf8_lossy(&key).escape_debug())));
        }
        match check_complete(&*self.store, PastFaults::default()).await {
            // The findings name the damage.
            Ok(()) | Err(StoredDataError::Incomplete(Warning::DamagedFile(_) | Warning::DamagedRows(_))) => {
                Ok((entries, findings))
            }
            Err(error) => Err(error),
        }
    }

    /// Writes all entries as lines of JSON. Returns their number.
    ///
    /// # Errors
    /// If the store cannot be read, or the output cannot be written.
    pub async fn export(&self, out: &mut (impl Write + Send)) -> Result<u64, StoredDataError> {
        let mut writer = ExportWriter::default();
        let (mut entries, mut chunks) = (0, self.store.scan(b""));
        while let Some(chunk) = chunks.try_next().await? {
            entries += chunk.len() as u64;
            out.write_all(&writer.add(chunk.into_iter().map(Line::new)))?;
        }
        let complete = check_complete(&*self.store, PastFaults::default()).await;
        out.write_all(&writer.finish(complete.is_ok()))?;
        complete.map(|()| entries)
    }

    /// Adds the entries of an export. Newer values in the store stay, and bars are united. Returns how many were stored, and how many were outdated.
    /// Call [`verify_export`] first, because this function also accepts a part of an export.
    ///
    /// # Errors
    /// If a line is malformed, or the store cannot be written. The lines before may be stored.
    pub async fn import(&self, lines: impl BufRead + Send) -> Result<(u64, u64), StoredDataError> {
        let mut lines = ExportLines::new(lines);
        let mut stored = 0;
        let mut outdated = 0;
        loop {
            let batch = next_batch(&mut lines)?;
            if batch.is_empty() {
                return Ok((stored, outdated));
            }
            let committed = add_rows(&*self.store, batch).await?;
            if !committed.unsaved.is_empty() {
                return Err(StoredDataError::Unsaved(committed.unsaved.len()));
            }
            stored += committed.stored as u64;
            outdated += committed.outdated as u64;
        }
    }

    /// Gives free space back to the system.
    ///
    /// # Errors
    /// If the store does not work.
    pub async fn compact(&self) -> Result<(), StoredDataError> {
        Ok(self.store.compact().await?)
    }
}
