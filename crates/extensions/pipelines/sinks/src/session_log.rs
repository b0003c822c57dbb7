//! Records the start and the end of each session on disk, and repeats the records in the server log.
//!
//! The records are blocks of JSON in a log of segments. A checkpoint beside it lists the sessions that were open at one
//! position. A starting node ends the sessions that are still open, with the time at which their node was last [alive].

mod alive;
mod requests;

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write as _},
    net::IpAddr,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant, SystemTime},
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tickwire_store::segments::{Block, BlockRead, BlockReader, LogError, Removal, Retention, SegmentWriter};

use self::requests::{IDLE_US, Periods};
use crate::{atomic_file::write_atomically, log::unsent::Unsent};

const CHECKPOINT_NAME: &str = "open-sessions.json";
const CHECKPOINT_EVERY: Duration = Duration::from_mins(1);

/// While this many records wait for the disk, new sessions are not recorded. The end of a recorded session is always
/// accepted.
const WAITING_MAX: usize = 100_000;

/// Where the records are kept, and for how long.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionLogConfig {
    /// A directory that only this node uses.
    pub path: PathBuf,
    /// Records that a sink has not sent do not expire.
    pub retention: Retention,
}

/// Who is connected, and how.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionClient {
    /// The `sub` of the token.
    pub user: String,
    /// A digest of the token's login, if logins are counted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<u64>,
    /// The groups that the token grants.
    pub entitlements: Vec<Box<str>>,
    /// Such as `websocket`.
    pub protocol: String,
    /// The address of the client, if its protocol provides it.
    pub address: Option<IpAddr>,
    /// The name of the node.
    pub node: String,
}

/// The start of a session, or its end with the same details.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SessionRecord {
    pub(crate) id: u64,
    pub(crate) client: SessionClient,
    pub(crate) start_us: i64,
    pub(crate) end_us: Option<i64>,
    pub(crate) reason: Option<String>,
}

/// The session records of one node.
#[derive(Debug)]
pub struct SessionLog {
    pub(crate) directory: PathBuf,
    pub(crate) id: u64,
    pub(crate) unsent: Unsent,
    /// The position after the last synced record.
    end: AtomicU64,
    /// It is locked before `memory`.
    periods: Mutex<Periods>,
    memory: Mutex<Memory>,
    /// `None` after [`close`](Self::close). It is locked before `memory`.
    disk: Mutex<Option<Disk>>,
}

#[derive(Debug, Default)]
struct Memory {
    open: BTreeMap<u64, SessionRecord>,
    waiting: Vec<SessionRecord>,
    unwritten_at_close: usize,
}

#[derive(Debug)]
struct Disk {
    writer: SegmentWriter,
    /// The records of a failed write, which are in the server log already.
    unwritten: Vec<Block>,
    checkpoint: Checkpoint,
    checkpoint_due: Instant,
}

/// The sessions that the records before a position leave open.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Checkpoint {
    position: u64,
    open: BTreeMap<u64, SessionRecord>,
    /// The latest time in these records. Checkpoints of 0.6.0 lack it.
    #[serde(default)]
    newest_us: i64,
}

impl SessionLog {
    /// Opens and locks the directory, and ends the sessions that a crash has left open.
    ///
    /// # Errors
    /// If the directory is in use, or cannot be read.
    pub fn open(config: &SessionLogConfig) -> Result<Self, LogError> {
        // Opening the log can change the times of its files.
        let last_alive = alive::LastAlive::read(&config.path);
        let (writer, _) = SegmentWriter::open(&config.path, config.retention)?;
        let checkpoint = Checkpoint::recover(&config.path, &writer)?;
        let starts = checkpoint.open.values().map(|record| record.start_us);
        let alive_us = last_alive.after(starts.fold(checkpoint.newest_us, i64::max));

        let waiting = checkpoint.open.values().map(|record| record.clone().ended(alive_us, "node_crashed")).collect();
        Ok(Self {
            directory: config.path.clone(),
            id: writer.id(),
            unsent: Unsent::of_cursors(&config.path).map_err(LogError::at(&config.path))?,
            end: AtomicU64::new(writer.end()),
            periods: Mutex::default(),
            memory: Mutex::new(Memory { waiting, ..Memory::default() }),
            disk: Mutex::new(Some(Disk { writer, unwritten: Vec::new(), checkpoint, checkpoint_due: Instant::now() })),
        })
    }

    /// Records a start, and returns the id of the session. `None` if too many records wait for the disk.
    pub fn start_session(&self, client: SessionClient) -> Option<u64> {
        let id = fastrand::u64(..);
        let record = SessionRecord { id, client, start_us: unix_us(SystemTime::now()), end_us: None, reason: None };
        let mut memory = self.memory.lock();
        if memory.waiting.len() >= WAITING_MAX {
            return None;
        }
        memory.open.insert(id, record.clone());
        memory.waiting.push(record);
        Some(id)
    }

    /// Records an end, unless the session has one.
    pub fn end_session(&self, id: u64, reason: &str) {
        self.end_at(id, unix_us(SystemTime::now()), reason);
    }

    /// Notes a single request, and returns the id of its period of use. `None` if there is no room for a new one.
    pub fn note_request(&self, client: SessionClient) -> Option<u64> {
        self.periods.lock().note(client, unix_us(SystemTime::now()), |client| self.start_session(client))
    }

    fn end_periods(&self, idle_since_us: i64, reason: &str) {
        let idle = self.periods.lock().take_idle(idle_since_us);
        idle.into_iter().for_each(|period| self.end_at(period.record, period.last_request_us, reason));
    }

    fn end_at(&self, id: u64, end_us: i64, reason: &str) {
        let mut memory = self.memory.lock();
        let ended = memory.open.remove(&id).map(|record| record.ended(end_us, reason));
        memory.waiting.extend(ended);
    }

    pub(crate) fn end(&self) -> u64 {
        self.end.load(Ordering::Acquire)
    }

    /// Writes and syncs the waiting records, and notes that the node is alive. This blocks.
    ///
    /// # Errors
    /// If the disk fails. The next call writes the same records.
    pub fn write(&self) -> Result<(), LogError> {
        let mut disk = self.disk.lock();
        let Some(disk) = disk.as_mut() else { return Ok(()) };
        let written = self.write_records(disk);
        if written.is_err() {
            // On a full disk, only removing old records can make room. That is safe, because the checkpoint is far more
            // recent than they are.
            self.remove_old(disk)?;
        }

        if written.is_ok() && disk.checkpoint.open.is_empty() {
            return written;
        }
        written.and(alive::write(&self.directory, unix_us(SystemTime::now())))
    }

    fn write_records(&self, disk: &mut Disk) -> Result<(), LogError> {
        self.append(disk)?;
        let records = std::mem::take(&mut self.memory.lock().waiting);
        disk.unwritten = records.iter().map(|record| Block { records: 1, payload: to_json(record) }).collect();
        let appended = self.append(disk);
        for record in records {
            record.log();
            disk.checkpoint.apply(record);
        }
        appended?;
        let path = self.directory.join(CHECKPOINT_NAME);
        if disk.checkpoint_due <= Instant::now() {
            disk.checkpoint_due = Instant::now() + CHECKPOINT_EVERY;
            self.end_periods(unix_us(SystemTime::now()) - IDLE_US, "idle_timeout");
            write_atomically(&path, |mut file| file.write_all(&to_json(&disk.checkpoint)))?;
            self.remove_old(disk)?;
        }
        Ok(())
    }

    fn remove_old(&self, disk: &mut Disk) -> Result<(), LogError> {
        let needed = self.unsent.slowest().map(|(_, next)| next);
        disk.writer.remove_old(Removal { needed, ..Removal::default() }, SystemTime::now()).map(drop)
    }

    fn append(&self, disk: &mut Disk) -> Result<(), LogError> {
        if !disk.unwritten.is_empty() {
            disk.writer.append(&disk.unwritten, SystemTime::now())?;
            disk.unwritten.clear();
            disk.checkpoint.position = disk.writer.end();
            self.end.store(disk.writer.end(), Ordering::Release);
        }
        Ok(())
    }

    /// Ends the remaining sessions, writes their records and unlocks the directory. Sinks can still read it. This
    /// blocks.
    ///
    /// # Errors
    /// If the disk fails. The next start then ends these sessions.
    pub fn close(&self) -> Result<(), LogError> {
        self.end_periods(i64::MAX, "shutdown");
        let open: Vec<_> = self.memory.lock().open.keys().copied().collect();
        open.into_iter().for_each(|id| self.end_session(id, "shutdown"));

        let written = self.write();
        if let Some(disk) = self.disk.lock().take() {
            let mut memory = self.memory.lock();
            memory.unwritten_at_close = disk.unwritten.len();
            // The server log is the only place that is left for them.
            memory.waiting.iter().for_each(SessionRecord::log);
        }
        written
    }

    /// The number of records that are not on the disk after [`close`](Self::close).
    pub fn unwritten(&self) -> usize {
        let memory = self.memory.lock();
        memory.unwritten_at_close + memory.waiting.len()
    }
}

impl Checkpoint {
    /// Reads the saved checkpoint, and applies the later records. Without a usable file, it applies all records.
    fn recover(directory: &Path, writer: &SegmentWriter) -> Result<Self, LogError> {
        let path = directory.join(CHECKPOINT_NAME);
        let mut checkpoint = match fs::read(&path) {
            Ok(json) => serde_json::from_slice(&json).unwrap_or_else(|error| {
                tracing::warn!(path = %path.display(), %error, "the list of open sessions is damaged, and is rebuilt");
                Self::default()
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Self::default(),
            Err(error) => return Err(LogError::at(&path)(error)),
        };
        if checkpoint.newest_us == 0 {
            // A checkpoint of 0.6.0 lacks the newest time, so its last record is read again. Applying a record twice
            // changes nothing else.
            checkpoint.position = checkpoint.position.saturating_sub(1);
        }

        let mut reader = BlockReader::new(directory, writer.id());
        while checkpoint.position < writer.end() {
            match read_record(&mut reader, &mut checkpoint.position, writer.end())? {
                Ok(record) => checkpoint.apply(record),
                Err(cause) => tracing::warn!(cause, "session records are missing, so some sessions may get no end"),
            }
        }
        Ok(Self { position: writer.end(), ..checkpoint })
    }

    fn apply(&mut self, record: SessionRecord) {
        self.newest_us = self.newest_us.max(record.end_us.unwrap_or(record.start_us));
        match record.end_us {
            None => self.open.insert(record.id, record),
            Some(_) => self.open.remove(&record.id),
        };
    }
}

impl SessionRecord {
    pub(crate) fn id_text(&self) -> String {
        format!("{:016x}", self.id)
    }

    pub(crate) fn login_text(&self) -> Option<String> {
        self.client.login.map(|login| format!("{login:016x}"))
    }

    fn ended(self, end_us: i64, reason: &str) -> Self {
        Self { end_us: Some(end_us.max(self.start_us)), reason: Some(reason.to_owned()), ..self }
    }

    fn log(&self) {
        let SessionClient { user, entitlements, protocol, address, node, .. } = &self.client;
        tracing::info!(
            id = self.id_text(),
            user,
            login = self.login_text(),
            entitlements = entitlements.join(","),
            protocol,
            address = address.map(tracing::field::display),
            node,
            start_us = self.start_us,
            end_us = self.end_us,
            reason = self.reason,
            "session {}",
            if self.end_us.is_some() { "ended" } else { "started" }
        );
    }
}

/// Reads at a position and advances it. The inner error is the cause of a gap.
pub(crate) fn read_record(
    reader: &mut BlockReader,
    position: &mut u64,
    until: u64,
) -> Result<Result<SessionRecord, &'static str>, LogError> {
    Ok(match reader.read(*position..until)? {
        BlockRead::Block { first, block } => {
            *position = first + u64::from(block.records);
            serde_json::from_slice(&block.payload).map_err(|_| "damaged")
        }
        BlockRead::Gap { end, cause } => {
            *position = end;
            Err(cause.as_str())
        }
    })
}

fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("records have only texts and numbers")
}

fn unix_us(time: SystemTime) -> i64 {
    jiff::Timestamp::try_from(time).map_or(0, jiff::Timestamp::as_microsecond)
}

#[cfg(test)]
mod tests {
    use tickwire_store::SizeLimit;

    use super::*;

    fn open(directory: &Path) -> SessionLog {
        let retention = Retention { age: Duration::from_hours(1), bytes: SizeLimit::WhileRoom(1 << 30) };
        SessionLog::open(&SessionLogConfig { path: directory.to_owned(), retention }).unwrap()
    }

    pub(super) fn client(user: &str) -> SessionClient {
        SessionClient {
            user: user.into(),
            login: None,
            entitlements: Vec::new(),
            protocol: "sse".into(),
            address: None,
            node: "a".into(),
        }
    }

    fn start(log: &SessionLog, user: &str) -> Option<u64> {
        log.start_session(client(user))
    }

    fn records(log: &SessionLog) -> Vec<SessionRecord> {
        let mut reader = BlockReader::new(&log.directory, log.id);
        (0..log.end()).map(|mut at| read_record(&mut reader, &mut at, log.end()).unwrap().unwrap()).collect()
    }

    fn ends(log: &SessionLog) -> Vec<String> {
        let records = records(log).into_iter();
        let mut ends: Vec<_> = records.filter_map(|it| Some(format!("{} {}", it.client.user, it.reason?))).collect();
        ends.sort();
        ends
    }

    #[test]
    fn each_session_gets_one_end_after_repeated_crashes() {
        for is_checkpoint_damaged in [false, true] {
            let directory = tempfile::tempdir().unwrap();
            let log = open(directory.path());
            let ann = start(&log, "ann").unwrap();
            start(&log, "bob");
            log.write().unwrap();
            log.end_session(ann, "client_close");
            start(&log, "eve");
            log.write().unwrap();
            drop(log);
            if is_checkpoint_damaged {
                fs::write(directory.path().join(CHECKPOINT_NAME), "{").unwrap();
            }
            drop(open(directory.path()));
            open(directory.path()).write().unwrap();
            let log = open(directory.path());
            log.close().unwrap();
            assert_eq!(ends(&log), ["ann client_close", "bob node_crashed", "eve node_crashed"]);
        }
    }

    #[test]
    fn restore_does_not_move_the_end_of_a_crashed_session() {
        for is_of_0_6_0 in [false, true] {
            let directory = tempfile::tempdir().unwrap();
            let log = open(directory.path());
            start(&log, "ann");
            log.end_session(start(&log, "bob").unwrap(), "client_close");
            log.write().unwrap();
            let before_last_write = unix_us(SystemTime::now());
            log.write().unwrap();
            let crashed = unix_us(SystemTime::now());
            drop(log);

            if is_of_0_6_0 {
                fs::remove_file(directory.path().join("alive")).unwrap();
            }
            for entry in fs::read_dir(directory.path()).unwrap() {
                let restored_at = SystemTime::now() + Duration::from_hours(24);
                fs::File::open(entry.unwrap().path()).unwrap().set_modified(restored_at).unwrap();
            }

            let log = open(directory.path());
            log.close().unwrap();
            let [.., bob, ann] = &records(&log)[..] else { panic!("records are missing") };
            if is_of_0_6_0 {
                assert_eq!(ann.end_us, bob.end_us);
            } else {
                assert!((before_last_write..=crashed).contains(&ann.end_us.unwrap()), "{ann:?}");
            }
        }
    }

    #[test]
    fn old_records_stay_until_each_sink_has_sent_them() {
        let directory = tempfile::tempdir().unwrap();
        let log = open(directory.path());
        start(&log, "ann");
        log.close().unwrap();

        fs::write(directory.path().join("audit.cursor"), "").unwrap();
        for entry in fs::read_dir(directory.path()).unwrap() {
            fs::File::open(entry.unwrap().path()).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        }
        let first_record = |log: &SessionLog| {
            log.close().unwrap();
            let record = read_record(&mut BlockReader::new(&log.directory, log.id), &mut 0, log.end()).unwrap();
            record.map(|record| record.client.user)
        };
        assert_eq!(first_record(&open(directory.path())), Ok("ann".to_owned()));

        let log = open(directory.path());
        log.unsent.set_position("audit", log.end());
        assert_eq!(first_record(&log), Err("expired"));
    }

    #[test]
    fn session_that_a_crash_of_0_6_0_left_open_ends_at_the_time_of_its_checkpoint() {
        let directory = tempfile::tempdir().unwrap();
        let log = open(directory.path());
        let ann = start(&log, "ann").unwrap();
        log.memory.lock().waiting[0].start_us -= 3_600_000_000;
        log.end_session(start(&log, "bob").unwrap(), "client_close");
        log.write().unwrap();
        drop(log);

        let path = directory.path().join(CHECKPOINT_NAME);
        let mut checkpoint: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        checkpoint.as_object_mut().unwrap().remove("newest_us");
        fs::write(&path, checkpoint.to_string()).unwrap();
        let crashed = SystemTime::now() + Duration::from_mins(16);
        fs::File::open(&path).unwrap().set_modified(crashed).unwrap();
        fs::remove_file(directory.path().join("alive")).unwrap();

        let log = open(directory.path());
        log.close().unwrap();
        let end = records(&log).pop().unwrap();
        assert_eq!((end.id, end.end_us), (ann, Some(unix_us(crashed))));
    }

    #[test]
    fn records_that_a_failing_disk_refuses_at_the_end_are_counted() {
        let directory = tempfile::tempdir().unwrap();
        let log = open(directory.path());
        start(&log, "ann");
        directory.close().unwrap();

        assert!(log.close().is_err());
        assert_eq!(log.unwritten(), 2);
    }

    #[test]
    fn idle_period_of_requests_ends_while_the_node_runs() {
        let directory = tempfile::tempdir().unwrap();
        let log = open(directory.path());
        log.periods.lock().note(client("ann"), unix_us(SystemTime::now()) - 2 * IDLE_US, |it| log.start_session(it));
        log.note_request(client("bob"));

        log.write().unwrap();
        log.close().unwrap();
        assert_eq!(ends(&log), ["ann idle_timeout", "bob shutdown"]);
    }

    #[test]
    fn full_queue_refuses_starts_and_accepts_ends() {
        let directory = tempfile::tempdir().unwrap();
        let log = open(directory.path());
        let ids: Vec<_> = (0..=WAITING_MAX).filter_map(|_| start(&log, "ann")).collect();
        assert_eq!(ids.len(), WAITING_MAX);
        log.end_session(ids[0], "client_close");
        assert_eq!(log.memory.lock().waiting.len(), WAITING_MAX + 1);
    }
}
