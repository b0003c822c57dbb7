//! The tick log: every quote and trade that this node has accepted, on its disk.
//!
//! The market gives ticks to the [`TickLog`], which queues them. The thread in `writer` encodes them as [`block`]s, and
//! appends these to the segments of `tickwire-store`. A [`LogReader`] gets only ticks that are synced, so a position
//! that it has seen is never used for another tick after a crash.

pub mod block;
mod columns;
mod config;
mod directory;
#[cfg(test)]
pub(crate) mod fixtures;
mod metrics;
mod queue;
mod reader;
pub(crate) mod runs;
#[cfg(test)]
mod tests;
pub(crate) mod unsent;
mod writer;

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
    thread::JoinHandle,
};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tickwire_market::{Tick, TickRecorder};
use tickwire_pubsub::Pressure;
pub use tickwire_store::segments::{GapCause, LogError, Unreadable};
use tickwire_store::segments::{Retention, SegmentWriter};
use tokio::sync::watch;

pub use self::{
    config::{TickLogConfig, WhenFull},
    directory::LogDirectory,
    reader::{Gap, LogRead, LogReader},
};
use self::{queue::TickQueue, runs::Runs, unsent::Unsent, writer::Writer};

const CURSORS_DIRECTORY: &str = "cursors";

/// The number of a tick in its log, from 0.
pub type Position = u64;

/// The random number that tells a log from all others. Positions have a meaning only together with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct LogId(pub u64);

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Besides its main log, a node can inherit logs with the delayed ticks of nodes that drain. Its gauges describe only
/// the main log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LogRole {
    Main,
    Inherited,
}

/// The state of a log, for operators.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogStatus {
    /// The id of the log.
    pub id: LogId,
    /// The oldest position that retention has left.
    pub first: Position,
    /// The position after the last synced tick.
    pub end: Position,
    /// The ticks before this position are synced or dropped.
    pub synced: Position,
    /// The size of all segments.
    pub bytes: u64,
    /// The number of ticks that were dropped since the start of the node.
    pub dropped: u64,
    /// The error of the last write if it has failed, or the sink whose unsent ticks fill the log.
    pub error: Option<String>,
}

/// The open log of a node. Clones are cheap, and the last one closes the log.
#[derive(Debug, Clone)]
pub struct TickLog(Arc<OpenLog>);

#[derive(Debug)]
struct OpenLog {
    config: TickLogConfig,
    queue: Arc<TickQueue>,
    runs: Runs,
    unsent: Arc<Unsent>,
    status: watch::Receiver<LogStatus>,
    writer: Mutex<Option<JoinHandle<()>>>,
}

impl TickLog {
    /// Opens or creates a log and starts its thread. This blocks on the file system. With [`WhenFull::Wait`], the log
    /// raises `pressure`.
    ///
    /// # Errors
    /// If the directory is in use, cannot be written, or has a log of a later format.
    pub fn open(config: TickLogConfig, pressure: Arc<Pressure>) -> Result<Self, LogError> {
        metrics::describe();
        Self::open_as(config, pressure, LogRole::Main)
    }

    /// Opens a log with the same limits for the ticks of another node.
    pub fn open_beside(&self, path: PathBuf) -> Result<Self, LogError> {
        let config = TickLogConfig { path, when_full: WhenFull::Drop, ..self.0.config.clone() };
        Self::open_as(config, Arc::default(), LogRole::Inherited)
    }

    fn open_as(config: TickLogConfig, pressure: Arc<Pressure>, role: LogRole) -> Result<Self, LogError> {
        let (segments, repairs) =
            SegmentWriter::open(&config.path, Retention { age: config.keep, bytes: config.bytes })?;
        let cursors = config.path.join(CURSORS_DIRECTORY);
        let runs = if segments.end() > 0 || cursors.exists() {
            Runs::begin(&config.path, segments.first_at_open()..segments.end())?
        } else {
            tracing::info!(folder = %config.path.display(), "a new tick log begins");
            Runs::default()
        };
        std::fs::create_dir_all(&cursors).map_err(LogError::at(&cursors))?;
        writer::report_repairs(&config.path, repairs);
        let queue = Arc::new(TickQueue::new(segments.next_position(), config.when_full, pressure));
        let unsent = Arc::new(Unsent::of_cursors(&cursors).map_err(LogError::at(&cursors))?);
        let (writer, status) = Writer::new(segments, Arc::clone(&queue), Arc::clone(&unsent), &config, role);
        let thread = std::thread::Builder::new().name("tick-log".to_owned()).spawn(move || writer.run());
        let writer = Mutex::new(Some(thread.map_err(LogError::at(&config.path))?));
        Ok(Self(Arc::new(OpenLog { config, queue, runs, unsent, status, writer })))
    }

    /// The id of the log.
    #[must_use]
    pub fn id(&self) -> LogId {
        self.0.status.borrow().id
    }

    /// The oldest position that retention has left.
    #[must_use]
    pub fn first(&self) -> Position {
        self.0.status.borrow().first
    }

    /// The position after the last synced tick. Readers stop there.
    #[must_use]
    pub fn end(&self) -> Position {
        self.0.status.borrow().end
    }

    /// The current state.
    #[must_use]
    pub fn status(&self) -> LogStatus {
        self.0.status.borrow().clone()
    }

    /// The directory of the log. No other node uses it.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.0.config.path
    }

    /// The directory in which readers keep their positions.
    #[must_use]
    pub fn cursors_directory(&self) -> PathBuf {
        self.directory().join(CURSORS_DIRECTORY)
    }

    /// The id of the node's run that wrote a position. The two together identify a tick, even in a log that was
    /// restored from a backup.
    #[must_use]
    pub fn run_of(&self, position: Position) -> Option<LogId> {
        self.0.runs.of(position)
    }

    pub(crate) fn unsent(&self) -> &Unsent {
        &self.0.unsent
    }

    /// The position of the first tick that was accepted at or after a time. This blocks on the file system.
    pub fn position_at(&self, time_us: i64) -> Result<Position, LogError> {
        let mut range = self.first()..self.end();
        while !range.is_empty() {
            let middle = range.start.midpoint(range.end);
            let mut reader = self.reader(middle).with_all_ticks();
            let is_earlier = loop {
                match reader.read(1, range.end)? {
                    LogRead::Ticks { ticks, .. } => break ticks.iter().all(|tick| tick.accepted_us < time_us),
                    LogRead::Gap(_) => {}
                    LogRead::End => break false,
                }
            };
            range = if is_earlier { reader.position()..range.end } else { range.start..middle };
        }
        Ok(range.start)
    }

    /// Creates a reader that starts at a position.
    #[must_use]
    pub fn reader(&self, from: Position) -> LogReader {
        LogReader::new(self.directory(), self.0.status.clone(), from)
    }

    /// Syncs the recorded ticks without the usual pause, and waits for it.
    pub async fn flush(&self) {
        let position = self.recorded();
        self.0.queue.hurry();
        self.wait_synced(position).await;
    }

    /// Syncs the recorded ticks, ends the thread and unlocks the directory. This blocks on the file system.
    pub fn close(&self) {
        self.0.close();
    }
}

impl TickRecorder for TickLog {
    fn record(&self, ticks: Vec<Tick>) {
        self.0.queue.push(ticks);
    }

    fn recorded(&self) -> u64 {
        self.0.queue.next_position()
    }

    fn synced(&self) -> u64 {
        self.0.status.borrow().synced
    }

    fn wait_synced(&self, position: u64) -> BoxFuture<'static, ()> {
        Box::pin(wait_for(self.0.status.clone(), move |status| status.synced >= position))
    }

    fn is_lossless(&self) -> bool {
        self.0.config.when_full == WhenFull::Wait
    }
}

impl OpenLog {
    fn close(&self) {
        self.queue.close();
        let writer = self.writer.lock().take();
        if writer.is_some_and(|writer| writer.join().is_err()) {
            tracing::error!("the thread of the tick log has panicked");
        }
    }
}

impl Drop for OpenLog {
    fn drop(&mut self) {
        self.close();
    }
}

/// Never resolves if the log closes first, because the caller would mistake that for success.
async fn wait_for(mut status: watch::Receiver<LogStatus>, is_reached: impl FnMut(&LogStatus) -> bool) {
    if status.wait_for(is_reached).await.is_err() {
        std::future::pending::<()>().await;
    }
}
