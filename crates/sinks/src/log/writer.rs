//! The thread that encodes, writes and syncs ticks, and applies the retention.

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use tickwire_market::Tick;
use tickwire_store::segments::{Block, Repairs, SegmentWriter};
use tickwire_timing::RateLimit;
use tokio::sync::watch;

use super::{
    LogId, LogStatus, WhenFull,
    block::{BlockEncoder, TICKS_MAX},
    metrics::{self, Loss},
    queue::{Taken, TickQueue},
};

/// The time between two syncs. A crash loses at most the ticks of this time and of one sync. Shorter turns give smaller blocks, which compress worse.
const TURN: Duration = Duration::from_millis(100);

const RETENTION_INTERVAL: Duration = Duration::from_secs(1);

/// Limits the log lines about one problem. A nearly full disk takes every small block and refuses every large one.
const LOG_LINES: RateLimit = RateLimit::every(Duration::from_secs(60), 1);

pub(super) struct Writer {
    segments: SegmentWriter,
    queue: Arc<TickQueue>,
    when_full: WhenFull,
    encoder: BlockEncoder,
    status: watch::Sender<LogStatus>,
    next_retention: Instant,
    /// The states of [`LOG_LINES`].
    write_logged: Instant,
    queue_logged: Instant,
    retention_logged: Instant,
    /// Whether the log has reported a failed write, and not yet its end.
    is_failure_logged: bool,
}

impl Writer {
    pub(super) fn new(
        segments: SegmentWriter,
        queue: Arc<TickQueue>,
        when_full: WhenFull,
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
            when_full,
            encoder: BlockEncoder::default(),
            status,
            next_retention: Instant::now(),
            write_logged: Instant::now(),
            queue_logged: Instant::now(),
            retention_logged: Instant::now(),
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
            metrics::queued(ticks.len());
            if !ticks.is_empty() && !self.write(&ticks) {
                let lost = self.queue.next_position() - self.segments.next_position();
                return tracing::error!(
                    lost,
                    "the tick log closes without its last ticks, because it cannot be written"
                );
            }
            if overflow > 0 {
                self.drop_ticks(Loss::Queue, overflow);
                if may_log(&mut self.queue_logged) {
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
        let written = self.segments.append(blocks, SystemTime::now());
        self.queue.set_disk_failing(written.is_err());
        metrics::failing(written.is_err());
        match &written {
            Ok(bytes) => {
                metrics::written(ticks, *bytes);
                if std::mem::take(&mut self.is_failure_logged) {
                    tracing::info!(dropped = self.status.borrow().dropped, "the tick log can be written again");
                }
            }
            Err(error) if may_log(&mut self.write_logged) => {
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
            status.error = written.as_ref().err().map(ToString::to_string);
        });
        written.is_ok()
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
        match self.segments.remove_old(SystemTime::now()) {
            Ok(retained) => {
                metrics::retained(&retained);
                // Nobody waits for these two.
                self.status.send_if_modified(|status| {
                    status.first = retained.first;
                    status.bytes = retained.bytes;
                    false
                });
            }
            Err(error) if may_log(&mut self.retention_logged) => {
                tracing::warn!(%error, "cannot remove old segments of the tick log");
            }
            Err(_) => {}
        }
    }
}

fn may_log(logged_until: &mut Instant) -> bool {
    LOG_LINES.take(*logged_until, Instant::now(), 1).map(|until| *logged_until = until).is_ok()
}

pub(super) fn report_repairs(folder: &Path, Repairs { cut_bytes, lost_records }: Repairs) {
    metrics::cut(cut_bytes);
    metrics::lost(Loss::Damaged, lost_records);
    let folder = folder.display();
    if cut_bytes > 0 {
        tracing::warn!(%folder, cut_bytes, "the tick log ended with an incomplete block, which was cut off");
    }
    if lost_records > 0 {
        tracing::error!(%folder, lost = lost_records, "synced ticks are missing at the end of the tick log");
    }
}
