//! Reads the rows of quotes, trades and named fields from the tick log.

use std::sync::Arc;

use tickwire_market::{Tick, TickKind};

use super::{
    PointTime, SinkConfig, SinkStart, What,
    batch::{BATCH_BYTES, Batch, BatchBuilder, RowKey, RowSource},
    cursor::Cursor,
    delivery::SUSPECTS_MAX,
    failure::{Failure, FailureCode},
    log_position::{LogBounds, LogPosition, cursor_path},
    rows::{FieldRow, KeyedRow, TickRow},
    status::Progress,
};
use crate::log::{Gap, LogError, LogRead, LogReader, Position, TickLog, Unreadable};

/// The size of a batch is checked after this many ticks.
const STEP_TICKS: usize = 1_024;

/// A batch covers at most this many ticks, so that a sink for a few symbols also saves its cursor and can stop.
const BATCH_TICKS: u64 = 1_000_000;

/// After so many failed reads, blocks that the disk cannot read count as damaged. The pauses between them add up to
/// about half a minute.
pub(super) const READ_ATTEMPTS: u32 = 10;

/// The part of the log that a sink has not sent yet.
pub(super) struct TickRows {
    config: Arc<SinkConfig>,
    progress: Arc<Progress>,
    log: TickLog,
    reader: LogReader,
    position: LogPosition,
    /// The few refused rows between the cursor and the reader. The next batch begins with them, so that it has them
    /// together with a good row, however far away that is. While the sink catches up, this also keeps the buffers of
    /// the last batch.
    unconfirmed: BatchBuilder,
    /// The gaps before this position are counted.
    gaps_counted: Position,
    /// The number of failed reads in a row.
    read_failures: u32,
}

impl TickRows {
    /// Continues at the saved cursor. `newest` is the end of the log at the time when the sink was started.
    pub(super) fn open(
        config: Arc<SinkConfig>,
        progress: Arc<Progress>,
        log: TickLog,
        newest: Position,
    ) -> Result<Self, Failure> {
        let start = if config.start == SinkStart::Newest { newest } else { log.first() };
        let bounds = LogBounds { name: "tick log", id: log.id(), first: log.first(), end: log.end(), start };
        let path = cursor_path(&log.cursors_directory(), &config.name);
        let position = LogPosition::open(path, &bounds, Arc::clone(&progress))?;
        log.unsent().set_position(&config.name, position.cursor().next);

        Ok(Self {
            reader: log.reader(position.cursor().next).with_all_ticks(),
            unconfirmed: BatchBuilder::default(),
            gaps_counted: 0,
            read_failures: 0,
            config,
            progress,
            log,
            position,
        })
    }

    fn is_wanted(&self, tick: &Tick) -> bool {
        let what = match tick.kind {
            _ if tick.is_without_prices() => What::Fields,
            TickKind::Quote { .. } => What::Quotes,
            TickKind::Trade(_) => What::Trades,
        };
        what == self.config.what && self.config.includes(&tick.symbol, tick.is_copy())
    }

    fn append(&self, builder: &mut BatchBuilder, first: Position, ticks: &[Tick]) {
        let format = &self.config.format;
        for (position, tick) in (first..).zip(ticks).filter(|(_, tick)| self.is_wanted(tick)) {
            let run = self.log.run_of(position).unwrap_or_else(|| self.log.id());
            let key = RowKey { symbol: tick.symbol.clone(), run, position };
            match self.config.time {
                time if self.config.what == What::Fields => {
                    let row = tick.logged_fields().map(|field| FieldRow { tick, field, time, serial: position });
                    row.into_iter().for_each(|row| builder.push(format, key.clone(), &row));
                }
                PointTime::Accepted => builder.push(format, key, &TickRow { tick, serial: position }),
                PointTime::Published => builder.push(format, key, &KeyedRow(tick)),
            }
        }
    }

    /// Counts each missing tick only once, although a part of the log is read again after a receiver has refused all
    /// rows.
    fn count_gap(&mut self, gap: Gap) {
        let uncounted = gap.end.saturating_sub(gap.start.max(self.gaps_counted));
        self.gaps_counted = self.gaps_counted.max(gap.end);
        self.progress.count_lost(gap.cause.as_str(), uncounted);
    }
}

impl RowSource for TickRows {
    fn read(&mut self) -> Result<Batch, Failure> {
        let Cursor { next, batch_end, .. } = self.position.cursor();
        let mut builder = std::mem::take(&mut self.unconfirmed);
        let is_continued = builder.rows() > 0;
        if !is_continued && self.reader.position() != next {
            self.reader = self.log.reader(next).with_all_ticks();
        }
        self.reader.set_unreadable(if self.read_failures < READ_ATTEMPTS {
            Unreadable::Fail
        } else {
            Unreadable::Skip
        });
        let log_end = self.log.end();
        // A batch that was in flight must get the same rows again. Its size only counts if a reload has added symbols.
        let (until, bytes_max) = if batch_end > next { (batch_end, 2 * BATCH_BYTES) } else { (log_end, BATCH_BYTES) };
        let rows_max = builder.rows() + self.config.batch_rows;
        let mut ticks_read = 0;
        while builder.rows() < rows_max && builder.bytes() < bytes_max && ticks_read < BATCH_TICKS {
            match self.reader.read(STEP_TICKS.min(rows_max - builder.rows()), until) {
                Ok(LogRead::Ticks { first, ticks }) => {
                    if let Some(oldest) = ticks.first().filter(|_| ticks_read == 0 && !is_continued) {
                        self.progress.set_oldest(Some(oldest.accepted_us));
                    }
                    ticks_read += ticks.len() as u64;
                    self.append(&mut builder, first, &ticks);
                }
                Ok(LogRead::Gap(gap)) => self.count_gap(gap),
                Ok(LogRead::End) => break,
                // The intact rows are sent, and the next batch runs into the error again.
                Err(_) if builder.rows() > 0 && batch_end == next => break,
                Err(error) => {
                    self.read_failures = self.read_failures.saturating_add(1);
                    return Err(Failure::new(FailureCode::Disk, format!("cannot read the tick log: {error}")));
                }
            }
        }
        self.read_failures = 0;
        self.position.begin_batch(self.reader.position(), builder.rows());
        Ok(builder.finish(self.config.name.as_str().into(), self.reader.position() < log_end))
    }

    fn confirm(&mut self, batch: &Batch, rows: usize) {
        if (1..SUSPECTS_MAX).contains(&(batch.rows() - rows)) {
            self.unconfirmed = batch.rest(rows);
        }

        self.position.confirm(batch, rows);
        self.log.unsent().set_position(&self.config.name, self.position.cursor().next);
    }

    fn recycle(&mut self, batch: Batch) {
        if batch.has_more && self.unconfirmed.rows() == 0 {
            self.unconfirmed = batch.into_empty_builder();
        }
    }
}

/// Moves the cursor of a sink that is not running to a time. Returns the number of ticks after it.
pub(super) fn move_cursor(log: &TickLog, sink: &str, time_us: i64) -> Result<u64, LogError> {
    let next = log.position_at(time_us)?;
    let path = cursor_path(&log.cursors_directory(), sink);
    Cursor::at(log.id(), next).save(&path).map_err(LogError::at(&path))?;
    log.unsent().set_position(sink, next);
    Ok(log.end() - next)
}
