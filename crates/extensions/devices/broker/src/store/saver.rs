//! Collects changed rows, and saves them in batches.
//!
//! A message with QoS 1 or 2 is acknowledged once each session that queues it has either saved or delivered it. Most
//! clients are faster than the store, so most messages are never written.

use std::{
    collections::VecDeque,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::{BoxFuture, Either, Shared, select};
use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;
use smallvec::SmallVec;
use tickwire_faults::mutated;

use super::{
    Row, RowChange, Storage, StorageError, StoreKind,
    adoption::Searches,
    rows::RowKey,
    wire::{self, Now},
};
use crate::{
    Broker, BrokerMutation, Event, Host, Message, Queued,
    broker::millis,
    clients::ClientSession,
    wait::{Pending, WaitGuard, Wakeup},
};

/// How long changes are gathered. In this time most clients acknowledge a message, which then needs no row.
const GATHER_TIME: Duration = Duration::from_millis(2);
/// How long changes are collected if no acknowledgement waits for them.
const LAZY_GATHER_TIME: Duration = Duration::from_millis(100);
/// The most rows in one transaction.
const BATCH: usize = 5_000;
/// How long the store may take for a transaction. Then messages are acknowledged without it, until it works again.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);
/// The most rows that may wait to be deleted. Further ones stay in the store, so their messages are delivered again
/// after the next crash.
const DELETED_MAX: usize = 1_000_000;
/// The pause after an error.
const RETRY: Duration = Duration::from_secs(1);
/// How long the last changes may take when the node stops.
const LAST_SAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The new content of a row. It is encoded when it is saved.
#[derive(Debug)]
pub(super) enum Content {
    Session(Arc<ClientSession>),
    /// The row of a session that is on its way to another node, with its clock.
    LeavingSession(u64, Bytes),
    /// With its packet identifier, if it was sent.
    Message(Queued, Option<u16>),
    Retained(Arc<Message>),
    /// The row is deleted, unless its clock is later than this.
    Deleted(u64),
}

#[derive(Debug)]
struct UnsavedRow {
    content: Content,
    /// The clock of an ended session whose row must be deleted first. The clocks of nodes differ, so the new session's
    /// row could otherwise lose against it.
    ended_clock: Option<u64>,
    /// Whether the store may have the row already.
    may_exist: bool,
    /// The acknowledgements that wait for the row.
    waiting: SmallVec<Arc<WaitGuard>, 1>,
}

impl UnsavedRow {
    fn deleted(clock: u64, may_exist: bool) -> Self {
        Self { content: Content::Deleted(clock), ended_clock: None, may_exist, waiting: SmallVec::new() }
    }

    /// The deletion of a session that must still happen if a later change replaces this one.
    fn lasting_deletion(&self, key: RowKey) -> Option<u64> {
        match (key, &self.content) {
            (RowKey::Session(_), Content::Deleted(clock)) if !mutated(BrokerMutation::DeletionReplaced) => {
                self.ended_clock.max(Some(*clock))
            }
            _ => self.ended_clock,
        }
    }
}

/// The rows that are not saved yet.
#[derive(Debug, Default)]
struct UnsavedRows {
    rows: HashMap<RowKey, UnsavedRow>,
    /// Rows that a message waits for. They are saved first. Some may be gone.
    awaited: VecDeque<RowKey>,
    /// The rows of sessions that were handed to another node since the last transaction began. They must not be
    /// retried.
    left: HashSet<RowKey>,
}

/// Saves rows in the store.
#[derive(Debug)]
pub(crate) struct Saver {
    pub(super) kind: StoreKind,
    pub(super) searches: Searches,
    host: Arc<dyn Host>,
    /// Whether messages wait for the store.
    is_working: AtomicBool,
    store: Mutex<Option<Arc<dyn Storage>>>,
    rows: Mutex<UnsavedRows>,
    changed: Wakeup,
    /// Something has changed that a message waits for.
    awaited: Wakeup,
}

impl Saver {
    pub(crate) fn new(kind: StoreKind, host: Arc<dyn Host>) -> Self {
        Self {
            kind,
            searches: Searches::default(),
            host,
            is_working: AtomicBool::new(false),
            store: Mutex::default(),
            rows: Mutex::default(),
            changed: Wakeup::default(),
            awaited: Wakeup::default(),
        }
    }

    pub(super) fn open(&self, store: &Arc<dyn Storage>) {
        *self.store.lock() = Some(Arc::clone(store));
        self.is_working.store(true, Ordering::Relaxed);
        self.changed.wake();
    }

    /// The store, after it was opened.
    pub(super) fn store(&self) -> Option<Arc<dyn Storage>> {
        self.store.lock().clone()
    }

    /// The number of rows that are not saved yet.
    pub(crate) fn waiting(&self) -> usize {
        self.rows.lock().rows.len()
    }

    /// Changes a row. `may_exist` is false if the store cannot have it yet. Nothing waits for a store that does not
    /// work.
    pub(super) fn put(&self, key: RowKey, content: Content, may_exist: bool, pending: &mut Pending) {
        let wait = if self.is_working.load(Ordering::Relaxed) { pending.guard() } else { None };
        let is_awaited = wait.is_some();
        let mut guard = self.rows.lock();
        let UnsavedRows { rows, awaited, left } = &mut *guard;
        let row = rows
            .entry(key)
            .and_modify(|row| row.ended_clock = row.lasting_deletion(key))
            .or_insert_with(|| UnsavedRow::deleted(u64::MAX, may_exist));
        row.content = content;
        row.may_exist |= may_exist;
        row.waiting.extend(wait);
        awaited.extend(is_awaited.then_some(key));
        left.remove(&key);
        drop(guard);
        self.changed.wake();
        if is_awaited {
            self.awaited.wake();
        }
    }

    /// Deletes a row unless its clock is later than this.
    pub(super) fn delete(&self, key: RowKey, clock: u64) {
        let mut guard = self.rows.lock();
        let rows = &mut guard.rows;
        let removed = rows.remove(&key);
        if removed.as_ref().is_none_or(|row| row.may_exist) {
            if rows.len() < DELETED_MAX {
                let ended_clock = removed.as_ref().and_then(|row| row.lasting_deletion(key));
                rows.insert(key, UnsavedRow { ended_clock, ..UnsavedRow::deleted(clock, true) });
            } else {
                self.host.report(Event::DeletionDropped);
            }
        }
        drop(guard);
        self.changed.wake();
    }

    /// Does not save a row any more, because another node will. Returns the acknowledgements that wait for it.
    pub(super) fn leave(&self, key: RowKey) -> SmallVec<Arc<WaitGuard>, 1> {
        let mut rows = self.rows.lock();
        rows.left.insert(key);
        let waiting = rows.rows.remove(&key).map(|row| row.waiting).unwrap_or_default();
        drop(rows);
        // Wake the saver, because only its next batch clears `left`.
        self.changed.wake();
        waiting
    }

    /// The next rows to save, in the order of their keys.
    fn take(&self) -> Vec<(RowKey, UnsavedRow)> {
        let mut guard = self.rows.lock();
        let UnsavedRows { rows, awaited, left } = &mut *guard;
        *left = HashSet::new();
        let mut taken = Vec::with_capacity(rows.len().min(BATCH));
        if rows.len() <= BATCH {
            awaited.clear();
            taken.extend(std::mem::take(rows));
        }
        while taken.len() < BATCH
            && let Some(key) = awaited.pop_front()
        {
            taken.extend(rows.remove(&key).map(|row| (key, row)));
        }
        let room = BATCH - taken.len();
        taken.extend(rows.extract_if(|_, _| true).take(room));
        drop(guard);
        taken.sort_unstable_by_key(|(key, _)| *key);
        taken
    }

    /// The store does not work. Messages are acknowledged without it.
    fn stop_waiting(&self) {
        self.is_working.store(false, Ordering::Relaxed);
        let mut rows = self.rows.lock();
        rows.awaited.clear();
        let waiting: Vec<_> = rows.rows.values_mut().flat_map(|row| std::mem::take(&mut row.waiting)).collect();
        drop(rows);
        drop(waiting);
    }

    /// Saves these rows later, unless there are newer ones. Nothing waits for them.
    fn put_back(&self, rows: impl IntoIterator<Item = (RowKey, UnsavedRow)>) {
        let mut guard = self.rows.lock();
        let UnsavedRows { rows: known, left, .. } = &mut *guard;
        for (key, row) in rows.into_iter().filter(|(key, _)| !left.contains(key)) {
            let ended_clock = row.lasting_deletion(key);
            known
                .entry(key)
                .and_modify(|newer| {
                    newer.ended_clock = newer.ended_clock.max(ended_clock);
                    newer.may_exist |= ended_clock.is_some();
                })
                .or_insert(UnsavedRow { may_exist: true, waiting: SmallVec::new(), ..row });
        }
    }
}

impl Broker {
    /// Saves everything until `stop` resolves, and once more then.
    pub(crate) async fn run_saver(&self, saver: &Saver, stop: Shared<BoxFuture<'static, ()>>) {
        while let Either::Right(_) = select(stop.clone(), pin!(saver.changed.woken())).await {
            let gathered = async {
                self.within(LAZY_GATHER_TIME, saver.awaited.woken()).await;
                self.host.sleep(GATHER_TIME).await;
            };
            select(stop.clone(), pin!(gathered)).await;
            if let Err(error) = self.save_all(saver).await {
                tracing::warn!(%error, "sessions and messages of MQTT clients wait to be saved");
                saver.changed.wake();
                select(stop.clone(), self.host.sleep(RETRY)).await;
            }
        }
        let mut unsaved = Vec::new();
        let rest = async { while matches!(self.save_some(saver, &mut unsaved).await, Ok(true)) {} };
        let is_late = self.within(LAST_SAVE_TIMEOUT, rest).await.is_none();
        let rows = saver.waiting() + unsaved.len();
        if is_late || rows > 0 {
            tracing::error!(rows, "the last changes of MQTT sessions could not be saved");
        }
    }

    async fn save_all(&self, saver: &Saver) -> Result<(), StorageError> {
        let mut unsaved = Vec::new();
        let retry_at = self.now() + millis(RETRY);
        let result = loop {
            match self.save_some(saver, &mut unsaved).await {
                // The other databases still work.
                Ok(true) if unsaved.is_empty() || self.now() < retry_at => {}
                Ok(_) if unsaved.is_empty() => break Ok(()),
                Ok(_) => break Err("one of the databases does not work".into()),
                Err(error) => break Err(error),
            }
        };
        saver.put_back(unsaved);
        result
    }

    /// Saves some rows. Returns whether there were any. Those of databases that do not work are added to `unsaved`.
    async fn save_some(&self, saver: &Saver, unsaved: &mut Vec<(RowKey, UnsavedRow)>) -> Result<bool, StorageError> {
        let Some(store) = saver.store() else { return Ok(false) };
        let mut rows = saver.take();
        if rows.is_empty() {
            return Ok(false);
        }
        let now = Now::of(&*self.host);
        let changes = rows.iter().flat_map(|(key, row)| {
            let deletion = row.ended_clock.map(|clock| RowChange::Delete { key: key.to_bytes(), clock });
            deletion.into_iter().chain(self.change(*key, &row.content, now))
        });
        let mut commit = store.commit(changes.collect());
        let committed = match self.within(COMMIT_TIMEOUT, &mut commit).await {
            Some(committed) => committed,
            None => {
                rows.iter_mut().for_each(|(_, row)| row.waiting.clear());
                saver.stop_waiting();
                commit.await
            }
        };
        match committed {
            Ok(failed) => {
                let before = unsaved.len();
                unsaved.extend(rows.extract_if(.., |(key, _)| !failed.is_empty() && failed.contains(&key.to_bytes())));
                saver.is_working.store(unsaved.len() == before, Ordering::Relaxed);
                unsaved.iter_mut().skip(before).for_each(|(_, row)| row.waiting.clear());
                Ok(true)
            }
            Err(error) => {
                saver.put_back(rows);
                saver.stop_waiting();
                Err(error)
            }
        }
    }

    /// The change that saves a row. `None` if its session has ended in the meantime.
    fn change(&self, key: RowKey, content: &Content, now: Now) -> Option<RowChange> {
        let key = key.to_bytes();
        let now_us = now.unix_us.unsigned_abs();
        let (clock, seq, value) = match content {
            Content::Deleted(clock) => return Some(RowChange::Delete { key, clock: *clock }),
            Content::Retained(message) => (message.published_us.unsigned_abs(), 0, wire::encode_retained(message, now)),
            Content::Message(queued, packet_id) => (now_us, 0, wire::encode_message(queued, *packet_id, now)),
            Content::LeavingSession(clock, value) => (*clock, now_us, value.clone()),
            Content::Session(session) => {
                let (clock, value) = self.session_row(session, &session.state.lock())?;
                (clock, now_us, value)
            }
        };
        Some(RowChange::Put { row: Row { key, clock, value }, seq })
    }
}
