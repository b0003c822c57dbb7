//! Writes an outbox to its socket.

use std::{
    borrow::Cow,
    io::{self, IoSlice, Write},
    time::Instant,
};

use bytes::Bytes;
use smallvec::SmallVec;
use tickwire_pubsub::{Broadcast, Class, Cursor, Role};

use super::{Bursts, Entry, Join, Outbox, burst::PendingBursts};
use crate::{encoding::Encoding, lag_histogram::LagTally};

/// The maximum number of frames per system call. With more, the copying would take nearly all the time, so larger calls save little.
const FRAMES_PER_WRITE: usize = 64;

/// Counters of a turn, reported once at its end.
#[derive(Default)]
pub(crate) struct Tally {
    pub(crate) deliveries: u64,
    pub(crate) conflated: u64,
    /// The number of system calls, and the bytes that the sockets accepted.
    pub(crate) calls: u64,
    pub(crate) bytes: u64,
    pub(crate) lag: LagTally,
}

/// A writer that accepts a number of bytes and then blocks.
struct LimitedWriter(usize);

impl Write for LimitedWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0 == 0 {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let taken = bytes.len().min(self.0);
        self.0 -= taken;
        Ok(taken)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let all = slices.iter().map(|slice| slice.len()).sum::<usize>();
        if self.0 == 0 && all > 0 {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let taken = all.min(self.0);
        self.0 -= taken;
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The bytes of an entry.
type Piece<'a> = Cow<'a, Bytes>;

/// The state of a join's cursor before a write, to restore it if the write fails.
struct CursorUpdate {
    slot: u32,
    before: Cursor,
    n: u64,
}

impl Outbox {
    /// Writes until the outbox is empty or the socket refuses data; see [`is_blocked`](Self::is_blocked). Returns whether the socket accepted
    /// any data.
    ///
    /// # Errors
    /// If the connection is broken.
    pub(crate) fn write(
        &mut self,
        socket: &mut impl Write,
        bursts: &mut Bursts,
        tally: &mut Tally,
    ) -> io::Result<bool> {
        let mut progress = self.write_pending_bursts(socket, bursts, tally)?;
        progress |= self.write_entries(socket, tally)?;
        if !self.entries.is_empty() {
            return Ok(progress);
        }
        // A link may buffer data that it has accepted. It counts as blocked while it does.
        self.blocked = match socket.flush() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => true,
            flushed => flushed.map(|()| false)?,
        };
        self.shrink();
        Ok(progress)
    }

    /// Writes the pending bursts in one call if the queue is empty. Data that the socket does not accept is moved to the queue.
    fn write_pending_bursts(
        &mut self,
        socket: &mut impl Write,
        bursts: &mut Bursts,
        tally: &mut Tally,
    ) -> io::Result<bool> {
        let Some(pending_bursts) = self.pending_bursts else { return Ok(false) };
        let bytes = if self.entries.is_empty() {
            bursts.bytes(pending_bursts, self.encoding, self.takes_batch_frames)
        } else {
            None
        };
        let Some(bytes) = bytes else {
            self.flush_to_queue(bursts);
            return Ok(false);
        };
        let len = bytes.len();
        let result = socket.write(bytes);
        if matches!(result, Ok(taken) if taken == len) {
            self.pending_bursts = None;
            self.pending_bursts_written(pending_bursts, bursts);
            tally.bytes += len as u64;
            bursts.count_call(tally);
            return Ok(true);
        }
        self.flush_to_queue(bursts);
        let calls = tally.calls + 1;
        let outcome = match result {
            Ok(0) => Err(io::ErrorKind::WriteZero.into()),
            Ok(taken) => self.write_entries(&mut LimitedWriter(taken), tally),
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => Ok(false),
            Err(error) => Err(error),
        };
        // The second pass only determines which entries were written. It made no system call.
        tally.calls = calls;
        outcome
    }

    fn pending_bursts_written(&mut self, pending_bursts: PendingBursts, bursts: &mut Bursts) {
        bursts.count_written(pending_bursts, |burst, slot| {
            self.written += burst.len();
            self.merged += burst.merged();
            if burst.first_update().is_some()
                && let Some(Some(join)) = self.joins.get_mut(slot as usize)
            {
                let _ = join.cursor.write(burst.last_number());
            }
        });
    }

    /// Writes the queue until the socket refuses data.
    fn write_entries(&mut self, socket: &mut impl Write, tally: &mut Tally) -> io::Result<bool> {
        let mut progress = false;
        while !self.entries.is_empty() {
            match self.write_some(socket, tally) {
                Ok(()) => progress = true,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.blocked = true;
                    return Ok(progress);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(progress)
    }

    /// Makes one system call. Only data that the socket has accepted counts as written, because the rest may still be replaced.
    fn write_some(&mut self, socket: &mut impl Write, tally: &mut Tally) -> io::Result<()> {
        let mut cursor_updates: SmallVec<Option<CursorUpdate>, FRAMES_PER_WRITE> = SmallVec::new();
        let result = {
            let Self { encoding, entries, joins, rewrites, .. } = self;
            let mut pieces: SmallVec<Piece<'_>, FRAMES_PER_WRITE> = SmallVec::new();
            for entry in entries.iter().take(FRAMES_PER_WRITE) {
                let (mut piece, cursor_update) = piece_of(entry, encoding, joins);
                if let Entry::Latest { slot, .. } = entry
                    && let Some(rewrite) = rewrites.get(*slot)
                    && !piece.is_empty()
                {
                    piece = Piece::Owned(rewrite(&piece));
                }
                pieces.push(piece);
                cursor_updates.push(cursor_update);
            }
            let mut slices = [IoSlice::new(&[]); FRAMES_PER_WRITE];
            for (slice, piece) in slices.iter_mut().zip(&pieces) {
                *slice = IoSlice::new(piece);
            }
            let slices = &slices[..pieces.len()];
            tally.calls += 1;
            let written = match slices {
                [one] if !one.is_empty() => socket.write(one),
                all if all.iter().all(|slice| slice.is_empty()) => Ok(0),
                all => socket.write_vectored(all),
            };
            written.and_then(|written| {
                tally.bytes += written as u64;
                split_written(&pieces, written)
            })
        };
        let (whole, rest) = match result {
            Ok(taken) => taken,
            Err(error) => {
                self.restore_cursors(&cursor_updates, 0);
                return Err(error);
            }
        };
        self.restore_cursors(&cursor_updates, whole + usize::from(rest.is_some()));
        let now = Instant::now();
        for cursor_update in &cursor_updates[..whole] {
            self.pop_written(cursor_update.as_ref(), now, tally);
        }
        if let Some(rest) = rest {
            self.pop_written(cursor_updates[whole].as_ref(), now, tally);
            self.bytes += rest.len();
            self.front_number -= 1;
            self.entries.push_front(Entry::Remainder(rest));
        }
        Ok(())
    }

    /// Turns the changes of joins that end into frames, if a reply may follow them. Without them, the client would resume from the position in the reply,
    /// and never get them.
    pub(super) fn keep_changes(&mut self, slots: &[u32]) {
        let last_frame = self.entries.iter().rposition(|entry| matches!(entry, Entry::Frame(_))).unwrap_or(0);
        for entry in self.entries.range_mut(..last_frame) {
            if entry.changes().is_some_and(|(slot, _)| slots.contains(&slot)) {
                let frame = piece_of(entry, self.encoding, &mut self.joins).0.into_owned();
                self.bytes = self.bytes + frame.len() - entry.len(self.encoding);
                *entry = Entry::Lossless(frame);
            }
        }
    }

    fn restore_cursors(&mut self, cursor_updates: &[Option<CursorUpdate>], from: usize) {
        for cursor_update in cursor_updates[from..].iter().rev().flatten() {
            if let Some(Some(join)) = self.joins.get_mut(cursor_update.slot as usize) {
                join.cursor = cursor_update.before;
            }
        }
    }

    /// Removes the first entry after it was written, and counts it.
    fn pop_written(&mut self, cursor_update: Option<&CursorUpdate>, now: Instant, tally: &mut Tally) {
        let Some(entry) = self.entries.pop_front() else { return };
        let entry_number = self.front_number;
        self.front_number += 1;
        self.bytes -= entry.len(self.encoding);
        self.control_frames -= usize::from(matches!(entry, Entry::Control(_)));
        let deliveries = u64::from(matches!(entry, Entry::Latest { .. } | Entry::Lossless(_)));
        tally.deliveries += deliveries;
        self.written += deliveries;
        let Entry::Latest { message, slot, .. } = entry else { return };
        let Some(Some(join)) = self.joins.get_mut(slot as usize) else { return };
        for newest in [&mut join.details.newest_update, &mut join.details.newest_status] {
            if *newest == Some(entry_number) {
                *newest = None;
            }
        }
        if let Some(cursor_update) = cursor_update
            && message.class == Class::Latest(Role::Update)
        {
            tally.conflated += cursor_update.n - 1;
            self.merged += cursor_update.n - 1;
            count_lag(join, &message, cursor_update.n, now, tally);
        }
    }

    /// Releases the memory of a past burst, so that idle sockets need little memory.
    fn shrink(&mut self) {
        const KEPT: usize = 8;
        if self.entries.capacity() > KEPT {
            self.entries.shrink_to(KEPT / 2);
        }
    }
}

/// Returns the bytes of an entry, and updates its join as if they had been written.
fn piece_of<'a>(
    entry: &'a Entry,
    encoding: &Encoding,
    joins: &mut [Option<Join>],
) -> (Piece<'a>, Option<CursorUpdate>) {
    static NOTHING: Bytes = Bytes::new();
    let (message, slot, number) = match entry {
        Entry::Frame(frame) | Entry::Control(frame) | Entry::Lossless(frame) | Entry::Remainder(frame) => {
            return (Piece::Borrowed(frame), None);
        }
        Entry::Removed => return (Piece::Borrowed(&NOTHING), None),
        Entry::Latest { message, slot, number } => (message, *slot, *number),
    };
    let shared = Piece::Borrowed(encoding.frame(message).unwrap_or(&NOTHING));
    let Some(Some(join)) = joins.get_mut(slot as usize) else { return (shared, None) };
    let before = join.cursor;
    match message.class {
        // A merged message has contained it.
        Class::Latest(Role::Update)
            if message.merges.is_some() && message.stamp.is_some_and(|stamp| join.cursor.had(stamp.seq)) =>
        {
            (Piece::Borrowed(&NOTHING), None)
        }
        Class::Latest(Role::Update) => {
            let n = join.cursor.write(number);
            if n == 1 {
                return (shared, Some(CursorUpdate { slot, before, n }));
            }
            if let (Some(until), Some(stamp)) = (message.merged_until(n), message.stamp) {
                join.cursor.skip(until.seq - stamp.seq, until.seq);
            }
            let piece = encoding.merged_frame(message, n).map_or(shared, Piece::Owned);
            (piece, Some(CursorUpdate { slot, before, n }))
        }
        Class::Latest(Role::Snapshot) => {
            join.cursor.restart(number);
            (shared, Some(CursorUpdate { slot, before, n: 1 }))
        }
        Class::Latest(Role::Status) | Class::Lossless => (shared, None),
    }
}

/// Returns how many pieces were written completely, and the rest of a piece that was written in part.
fn split_written(pieces: &[Piece<'_>], mut written: usize) -> io::Result<(usize, Option<Bytes>)> {
    if written == 0 && pieces.iter().any(|piece| !piece.is_empty()) {
        return Err(io::ErrorKind::WriteZero.into());
    }
    for (index, piece) in pieces.iter().enumerate() {
        let len = piece.len();
        if written < len {
            return Ok((index, (written > 0).then(|| piece.slice(written..))));
        }
        written -= len;
    }
    Ok((pieces.len(), None))
}

/// Records the lag of an update. Merged updates count with the lag of the oldest one. Joins with an interval do not count, because they asked
/// for delayed updates.
fn count_lag(join: &mut Join, message: &Broadcast, n: u64, now: Instant, tally: &mut Tally) {
    let oldest = join.details.oldest_accepted_at.take();
    // The updates that still wait are newer than this one. Their exact times are not stored.
    join.details.oldest_accepted_at = join.details.newest_update.map(|_| message.accepted_at);
    if join.is_limited {
        return;
    }
    tally.lag.record(now.saturating_duration_since(message.accepted_at), 1);
    if n > 1 {
        let oldest_accepted_at = oldest.unwrap_or(message.accepted_at).min(message.accepted_at);
        tally.lag.record(now.saturating_duration_since(oldest_accepted_at), n - 1);
    }
}
