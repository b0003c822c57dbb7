//! The thread that encodes, writes and syncs ticks, and applies the retention.

use std::{
    io::ErrorKind,
    path::Path,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use tickwire_market::Tick;
use tickwire_store::segments::{Block, LogError, Removal, Repairs, SegmentWriter};
use tickwire_timing::Throttle;
use tokio::sync::watch;

use super::{
    LogId, LogRole, LogStatus, TickLogConfig, WhenFull,
    block::{BlockEncoder, TICKS_MAX},
    metrics::{self, Loss},
    queue::{Taken, TickQueue},
    unsent::Unsent,
};

/// The time between two syncs. A crash loses at most the ticks of this time and of one sync. Shorter turns give smaller
/// blocks, which compress worse.
const TURN: Duration = Duration::from_millis(100);

const RETENTION_INTERVAL: Duration = Duration::from_secs(1);

/// Limits the log lines about one problem. A nearly full disk takes every small block and refuses every large one.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Writer {
    segments: SegmentWriter,
    queue: Arc<TickQueue>,
    role: LogRole,
    when_full: WhenFull,
    unsent: Arc<Unsent>,
    /// The error of the last write.
    write_error: Option<String>,
    /// The sink whose unsent ticks keep the log above its size.
    awaited_sink: Option<String>,
    encoder: BlockEncoder,
    status: watch::Sender<LogStatus>,
    next_retention: Instant,
    write_logged: Throttle,
    queue_logged: Throttle,
    retention_logged: Throttle,
    /// Whether the log has reported a failed write, and not yet its end.
    is_failure_logged: bool,
}

impl Writer {
    pub(super) fn new(
        segments: SegmentWriter,
        queue: Arc<TickQueue>,
        unsent: Arc<Unsent>,
        config: &TickLogConfig,
        role: LogRole,
    ) -> (Self, watch::Receiver<LogStatus>) {
        let (status, receiver) = watch::channel(LogStatus {
            id: LogId(segments.id()),
            first: segments.first_at_open(),
            end: segments.end(),
            synced: segments.next_position(),
            ..LogStatus::default()
        });
        let writer = Self {
            segments,
            queue,
            role,
            when_full: config.when_full,
            unsent,
            write_error: None,
            awaited_sink: None,
            encoder: BlockEncoder::default(),
            status,
            next_retention: Instant::now(),
            write_logged: Throttle::new(LOG_INTERVAL),
            queue_logged: Throttle::new(LOG_INTERVAL),
            retention_logged: Throttle::new(LOG_INTERVAL),
            is_failure_logged: false,
        };
        (writer, receiver)
    }

    /// Runs until the queue is closed and empty.
    pub(super) fn run(mut self) {
        let mut ticks = Vec::new();
        let mut deadline = Instant::now() + TURN;
        loop {
            self.remove_old_if_due();
            let Taken { overflow, is_closed } = self.queue.take(&mut ticks, deadline);
            deadline = Instant::now() + TURN;
            if self.role == LogRole::Main {
                metrics::queued(ticks.len());
            }
            if !ticks.is_empty() && !self.write(&ticks) {
                let lost = self.queue.next_position() - self.segments.next_position();
                return tracing::error!(
                    lost,
                    "the tick log closes without its last ticks, because it cannot be written"
                );
            }
            if overflow > 0 {
                self.drop_ticks(Loss::Queue, overflow);
                if self.queue_logged.pass(Instant::now()).is_some() {
                    tracing::warn!(overflow, "the disk of the tick log is too slow, so ticks were dropped");
                }
            }
            if is_closed {
                return;
            }
            // The memory of a burst is given back.
            let needed = 4 * ticks.len();
            ticks.clear();
            ticks.shrink_to(needed.max(TICKS_MAX));
        }
    }

    /// Writes or drops ticks. Returns `false` if the log was closed while it waited for the disk.
    fn write(&mut self, ticks: &[Tick]) -> bool {
        if ticks.iter().any(Tick::has_sign) {
            self.segments.require_signs();
        }

        let blocks: Vec<_> = ticks.chunks(TICKS_MAX).map(|ticks| self.encoder.encode(ticks)).collect();
        while !self.append(&blocks, ticks.len() as u64) {
            if self.when_full == WhenFull::Drop {
                self.drop_ticks(Loss::Disk, ticks.len() as u64);
                break;
            }
            if !self.queue.pause(Instant::now() + TURN) {
                return false;
            }
            self.remove_old_if_due();
        }
        true
    }

    fn append(&mut self, blocks: &[Block], ticks: u64) -> bool {
        let mut written = self.segments.append(blocks, SystemTime::now());
        while written.as_ref().is_err_and(is_disk_full) && self.remove_old(true) {
            written = self.segments.append(blocks, SystemTime::now());
        }
        self.write_error = written.as_ref().err().map(ToString::to_string);
        self.show_problem();
        match &written {
            Ok(bytes) => {
                metrics::written(ticks, *bytes);
                if std::mem::take(&mut self.is_failure_logged) {
                    tracing::info!(dropped = self.status.borrow().dropped, "the tick log can be written again");
                }
            }
            Err(error) if self.write_logged.pass(Instant::now()).is_some() => {
                self.is_failure_logged = true;
                match self.when_full {
                    WhenFull::Drop => tracing::error!(%error, "cannot write the tick log; ticks are dropped"),
                    WhenFull::Wait => tracing::error!(%error, "cannot write the tick log; quotes are refused as busy"),
                }
            }
            Err(_) => {}
        }
        self.status.send_modify(|status| {
            status.end = self.segments.end();
            status.synced = self.segments.next_position();
            status.bytes += written.as_ref().copied().unwrap_or_default();
        });
        written.is_ok()
    }

    fn show_problem(&self) {
        let full = |sink| format!("ticks that the sink {sink} has not sent fill tick_log.bytes or the disk");
        let problem = self.write_error.clone().or_else(|| self.awaited_sink.as_ref().map(full));
        self.queue.set_failing(problem.is_some());
        if self.role == LogRole::Main {
            metrics::failing(problem.is_some());
        }
        self.status.send_if_modified(|status| std::mem::replace(&mut status.error, problem) != status.error);
    }

    fn drop_ticks(&mut self, reason: Loss, ticks: u64) {
        self.segments.skip(ticks);
        metrics::lost(reason, ticks);
        self.status.send_modify(|status| {
            status.synced = self.segments.next_position();
            status.dropped += ticks;
        });
    }

    fn remove_old_if_due(&mut self) {
        if Instant::now() < self.next_retention {
            return;
        }
        self.next_retention = Instant::now() + RETENTION_INTERVAL;
        self.remove_old(false);
    }

    /// Returns whether a segment was removed.
    fn remove_old(&mut self, is_disk_full: bool) -> bool {
        let slowest = self.unsent.slowest().filter(|(_, next)| *next < self.segments.end());
        let keeps_excess = self.when_full == WhenFull::Wait;
        let removal = Removal { needed: slowest.as_ref().map(|(_, next)| *next), keeps_excess, is_disk_full };
        let retained = match self.segments.remove_old(removal, SystemTime::now()) {
            Ok(retained) => retained,
            Err(error) => {
                if self.retention_logged.pass(Instant::now()).is_some() {
                    tracing::warn!(%error, "cannot remove old segments of the tick log");
                }
                return false;
            }
        };
        if self.role == LogRole::Main {
            metrics::retained(&retained);
        }
        // No task waits for these two fields, so none is woken.
        self.status.send_if_modified(|status| {
            status.first = retained.first;
            status.bytes = retained.bytes;
            false
        });
        self.awaited_sink =
            slowest.filter(|_| keeps_excess && retained.bytes > retained.bytes_max).map(|(sink, _)| sink);
        self.show_problem();
        if let Some(sink) = self.awaited_sink.as_ref().filter(|_| self.retention_logged.pass(Instant::now()).is_some())
        {
            tracing::error!(sink, "unsent ticks fill the tick log; quotes are refused as busy");
        }
        let has_removed = retained.removed_by_age + retained.removed_by_size > 0;
        if is_disk_full && has_removed && self.retention_logged.pass(Instant::now()).is_some() {
            tracing::warn!("the disk has less room than tick_log.bytes, so old ticks are removed early");
        }
        has_removed
    }
}

fn is_disk_full(error: &LogError) -> bool {
    matches!(error, LogError::Io { cause, .. } if matches!(cause.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded))
}

pub(super) fn report_repairs(directory: &Path, Repairs { cut_bytes, lost_records }: Repairs) {
    metrics::cut(cut_bytes);
    metrics::lost(Loss::Damaged, lost_records);
    let directory = directory.display();
    if cut_bytes > 0 {
        tracing::warn!(folder = %directory,  cut_bytes, "the tick log ended with an incomplete block, which was cut off");
    }
    if lost_records > 0 {
        tracing::error!(folder = %directory,  lost = lost_records, "synced ticks are missing at the end of the tick log");
    }
}
