//! The rows of a sink of sessions. They come from the session log, from a cursor in its directory.

use std::sync::Arc;

use tickwire_market::Symbol;
use tickwire_store::segments::{BlockReader, LogError, LogExtent};

use super::{
    SinkConfig,
    batch::{BATCH_BYTES, Batch, BatchBuilder, RowKey, RowSource},
    cursor::Cursor,
    failure::{Failure, FailureCode},
    format::{Column, Row, RowWriter},
    log_position::{LogBounds, LogPosition, cursor_path},
    status::Progress,
};
use crate::{
    log::LogId,
    session_log::{SessionLog, SessionRecord, read_record},
};

/// The records that a sink has not sent yet.
pub(super) struct SessionRows {
    config: Arc<SinkConfig>,
    progress: Arc<Progress>,
    log: Arc<SessionLog>,
    /// The reader of the last batch, and its position. It cannot go back.
    reader: Option<(BlockReader, u64)>,
    position: LogPosition,
}

impl SessionRows {
    /// Continues at the saved cursor, or else with the oldest record.
    pub(super) fn open(
        config: Arc<SinkConfig>,
        progress: Arc<Progress>,
        log: Arc<SessionLog>,
    ) -> Result<Self, Failure> {
        let extent = LogExtent::of(&log.directory).map_err(disk_failure)?;
        let first = extent.segments.first().copied().unwrap_or(extent.end);
        let bounds = LogBounds { name: "session log", id: LogId(log.id), first, end: log.end(), start: first };

        let position = LogPosition::open(cursor_path(&log.directory, &config.name), &bounds, Arc::clone(&progress))?;
        log.unsent.set_position(&config.name, position.cursor().next);
        Ok(Self { config, progress, log, reader: None, position })
    }
}

impl RowSource for SessionRows {
    fn read(&mut self) -> Result<Batch, Failure> {
        let Cursor { mut next, batch_end, .. } = self.position.cursor();
        let continued = self.reader.take().filter(|(_, position)| *position == next);
        let mut reader =
            continued.map_or_else(|| BlockReader::new(&self.log.directory, self.log.id), |(reader, _)| reader);
        // A batch that was in flight must get the same rows again.
        let until = if batch_end > next { batch_end } else { self.log.end() };
        let mut builder = BatchBuilder::default();
        while next < until && builder.rows() < self.config.batch_rows && builder.bytes() < BATCH_BYTES {
            let position = next;
            match read_record(&mut reader, &mut next, until).map_err(disk_failure)? {
                Ok(record) => {
                    if builder.rows() == 0 {
                        self.progress.set_oldest(Some(record.end_us.unwrap_or(record.start_us)));
                    }
                    // With the id as their key, a message broker keeps the start and the end in order.
                    let symbol = Symbol::new(&record.id_text()).expect("16 hexadecimal digits are a valid symbol");
                    builder.push(&self.config.format, RowKey { symbol, run: LogId(record.id), position }, &record);
                }
                Err(cause) => self.progress.count_lost(cause, next - position),
            }
        }
        self.reader = Some((reader, next));
        self.position.begin_batch(next, builder.rows());
        Ok(builder.finish(self.config.name.as_str().into(), next < self.log.end()))
    }

    fn confirm(&mut self, batch: &Batch, rows: usize) {
        self.position.confirm(batch, rows);
        self.log.unsent.set_position(&self.config.name, self.position.cursor().next);
    }
}

/// Sessions are sent only as JSON, so the columns have no field numbers.
impl Row for SessionRecord {
    fn write(&self, writer: &mut impl RowWriter) {
        let column = |name| Column(name, 0);
        writer.label(column("id"), &self.id_text());
        writer.label(column("event"), if self.end_us.is_some() { "end" } else { "start" });
        writer.text(column("user"), &self.client.user);
        if let Some(login) = self.login_text() {
            writer.text(column("login"), &login);
        }
        writer.text(column("entitlements"), &self.client.entitlements.join(","));
        writer.text(column("protocol"), &self.client.protocol);
        if let Some(address) = self.client.address {
            writer.text(column("address"), &address.to_string());
        }
        writer.text(column("node"), &self.client.node);
        writer.time(column("start_us"), self.start_us);
        if let Some((end_us, reason)) = self.end_us.zip(self.reason.as_ref()) {
            writer.time(column("end_us"), end_us);
            writer.text(column("reason"), reason);
        }
    }

    fn time_ns(&self) -> i64 {
        self.end_us.unwrap_or(self.start_us).saturating_mul(1_000)
    }
}

fn disk_failure(error: LogError) -> Failure {
    Failure::new(FailureCode::Disk, error.to_string())
}
