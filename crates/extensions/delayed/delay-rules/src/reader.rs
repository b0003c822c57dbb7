//! Reads the ticks that have one delay from the log, and saves how far they are published. All calls block on the file
//! system.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use parking_lot::Mutex;
use tickwire_market::Delays;
use tickwire_sinks::{
    log::{LogError, LogRead, LogReader, Position, TickLog, Unreadable},
    sink::cursor::{Cursor, SavedCursor},
};

use super::{CopyRecords, DelayQueue, DelayedTick, LoggedTick, Losses};

/// The directory of the cursors. Unlike those of sinks, they never keep old ticks in the log. The ticks of copies are
/// logged too, so a full log that waited for these cursors could never become smaller.
const DIRECTORY: &str = "delays";

/// The extension of the file with the holes that a cursor has not reached yet.
const HOLES: &str = "holes";

/// While the node runs, that file lists this hole, because a crash can cut off the end of the log.
const AT_END: Position = Position::MAX;

/// One call reads at most this many positions, so that a long backlog of other ticks holds nothing up.
const POSITIONS_MAX: u64 = 65_536;

/// The cursor of one delay.
#[derive(Debug)]
pub struct DelayReader {
    log: TickLog,
    records: CopyRecords,
    delay: Duration,
    reader: LogReader,
    path: PathBuf,
    saved: Option<Position>,
    /// The latest time at which one of the ticks that were read was accepted.
    read_us: i64,
    /// The positions before which ticks are missing, because the log has dropped them or the node has crashed.
    holes: Vec<Position>,
}

impl DelayReader {
    /// Opens a reader for each delay. Call it before the log gets new ticks. A delay without a cursor continues at the
    /// oldest cursor of any other delay. If there is none, it begins with the first tick that is not due yet.
    ///
    /// # Errors
    /// If the directory of the log cannot be used.
    pub fn open_all(log: &TickLog, delays: &Delays, now_us: i64) -> Result<Vec<Self>, LogError> {
        let directory = log.directory().join(DIRECTORY);
        let listed =
            fs::create_dir_all(&directory).and_then(|()| fs::read_dir(&directory)).map_err(LogError::at(&directory))?;
        let files: Vec<_> = listed.flatten().map(|entry| entry.path()).collect();
        let (marks, cursors): (Vec<_>, Vec<_>) = files.iter().partition(|it| it.extension() == Some(HOLES.as_ref()));

        let saved: BTreeMap<_, _> =
            cursors.iter().filter_map(|&path| Some((path, saved_position(log, path)?))).collect();
        let oldest = saved.values().min();
        let has_lost_cursor = saved.len() < cursors.len();
        let all_holes = marks.into_iter().flat_map(|path| saved_holes(path)).chain(has_lost_cursor.then_some(AT_END));
        let all_holes: BTreeSet<_> = all_holes.map(|hole| hole.min(log.end())).collect();

        let open = |delay: Duration| {
            let path = directory.join(format!("{}.cursor", delay.as_secs()));
            let not_due = || log.position_at(now_us - delay.as_secs().cast_signed() * 1_000_000);
            let start = saved.get(&path).or(oldest).copied().map_or_else(not_due, Ok)?;
            let mut reader = log.reader(start).with_all_ticks();
            reader.set_unreadable(Unreadable::Skip);
            let holes: Vec<_> = all_holes.iter().copied().filter(|hole| *hole >= start).collect();
            // A node must start on a full disk. `advance` reports it.
            let _ =
                save_holes(&path, holes.iter().chain(&[AT_END])).and_then(|()| Cursor::at(log.id(), start).save(&path));
            Ok(Self {
                log: log.clone(),
                records: CopyRecords::new(delays.clone(), delay),
                delay,
                reader,
                path,
                saved: None,
                read_us: i64::MIN,
                holes,
            })
        };

        let readers: Vec<_> = delays.lengths().into_iter().map(open).collect::<Result<_, LogError>>()?;
        for path in files.iter().filter(|path| readers.iter().all(|it| it.path.file_stem() != path.file_stem())) {
            fs::remove_file(path).map_err(LogError::at(path))?;
        }
        Ok(readers)
    }

    /// Its delay.
    #[must_use]
    pub fn delay(&self) -> Duration {
        self.delay
    }

    /// The position of the next tick to read.
    #[must_use]
    pub fn position(&self) -> Position {
        self.reader.position()
    }

    /// Fills the queue, and saves its cursor.
    ///
    /// # Errors
    /// If the disk fails. The call can be repeated.
    pub fn advance(&mut self, queue: &Mutex<DelayQueue>, losses: &mut Losses) -> Result<(), LogError> {
        let until = self.position() + POSITIONS_MAX;
        loop {
            let room = queue.lock().room();
            let read = if room > 0 { self.reader.read(room, until)? } else { LogRead::End };
            let is_last = read == LogRead::End;
            let ticks = self.delayed_ticks(read, losses);
            queue.lock().extend(ticks, self.position(), (self.position() < self.log.end()).then_some(self.read_us));
            if is_last {
                break;
            }
        }
        let cursor = queue.lock().cursor();
        losses.has_reached_hole = self.holes.extract_if(.., |hole| *hole <= cursor).count() > 0;
        self.save(cursor)
    }

    /// Continues at a position, because another node has got the ticks before it. Returns whether some were missing.
    pub fn skip_to(&mut self, position: Position) -> bool {
        self.reader = self.log.reader(position).with_all_ticks();
        self.reader.set_unreadable(Unreadable::Skip);
        self.records.skip();
        self.holes.extract_if(.., |hole| *hole <= position).count() > 0
    }

    /// Saves the cursor for the last time, and notes that the node has not crashed.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn close(&mut self, cursor: Position) -> Result<(), LogError> {
        self.save(cursor)?;
        save_holes(&self.path, self.holes.iter()).map_err(LogError::at(&self.path))
    }

    /// The file is not synced, because the copies recognise the ticks that an older cursor repeats.
    fn save(&mut self, cursor: Position) -> Result<(), LogError> {
        if self.saved != Some(cursor) {
            Cursor::at(self.log.id(), cursor).save(&self.path).map_err(LogError::at(&self.path))?;
            self.saved = Some(cursor);
        }
        Ok(())
    }

    fn delayed_ticks(&mut self, read: LogRead, losses: &mut Losses) -> Vec<DelayedTick> {
        match read {
            LogRead::Ticks { first, ticks } => {
                self.read_us = ticks.iter().map(|tick| tick.accepted_us).fold(self.read_us, i64::max);
                let delayed = |(position, tick)| {
                    let run = self.log.run_of(position).unwrap_or_else(|| self.log.id());
                    self.records.read(LoggedTick { run, position, tick }, losses)
                };
                (first..).zip(ticks).filter_map(delayed).collect()
            }
            LogRead::Gap(gap) => {
                losses.missing += gap.ticks();
                self.holes.push(gap.start);
                self.records.skip();
                Vec::new()
            }
            LogRead::End => Vec::new(),
        }
    }
}

fn saved_position(log: &TickLog, path: &Path) -> Option<Position> {
    match Cursor::load(path) {
        Ok(SavedCursor::Valid(cursor)) if cursor.log == log.id() => Some(cursor.next.min(log.end())),
        _ => None,
    }
}

fn save_holes<'a>(cursor: &Path, holes: impl Iterator<Item = &'a Position>) -> std::io::Result<()> {
    fs::write(cursor.with_extension(HOLES), serde_json::to_vec(&Vec::from_iter(holes))?)
}

fn saved_holes(path: &Path) -> Vec<Position> {
    fs::read(path).ok().and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_else(|| vec![AT_END])
}
