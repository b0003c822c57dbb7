//! A topic of a hub shard. The newest messages are stored once; each reader only has a position.

use std::sync::Arc;

use super::throttle::UpdateThrottle;
use crate::{Broadcast, Cursor, Delivery, Epoch, Role, Stamp, Subscription, Topic, Track};

/// The newest messages of a topic, and its readers.
///
/// When a reader reads, it gets the newest message of each role that it has not seen. So nothing has to be stored or replaced per reader.
pub(super) struct LocalTopic {
    pub(super) name: Topic,
    pub(super) readers: Vec<TopicReader>,
    /// `None` until [`PubSub::subscribe`](crate::PubSub::subscribe) has returned.
    pub(super) subscription: Option<Subscription>,
    track: Track,
    epoch: Epoch,
    /// Rises by one with each epoch. Compared with the numbers of readers and messages.
    epoch_number: u32,
    /// Rises with every accepted message.
    version: u64,
    snapshot: Option<NewestMessage>,
    update: Option<NewestMessage>,
    status: Option<NewestMessage>,
    /// The status with which the value has become stale. Readers get it before the updates that have followed it.
    first_stale: Option<Box<NewestMessage>>,
}

/// The position of a reader in a topic.
#[derive(Debug)]
pub(super) struct TopicReader {
    pub(super) reader_id: u32,
    /// The reader's slot for this topic.
    pub(super) slot: u32,
    /// Whether the topic is in the reader's list of topics with unread messages.
    pub(super) is_queued: bool,
    is_started: bool,
    /// Whether the reader got `stale` while its update waited for a tick.
    is_told_stale: bool,
    /// The epoch of the reader's snapshot, or of the last message that it got.
    epoch_number: u32,
    /// The reader has seen all messages up to this version.
    seen_version: u64,
    cursor: Cursor,
}

/// The newest message of a role.
#[derive(Clone)]
struct NewestMessage {
    message: Arc<Broadcast>,
    stamp: Stamp,
    /// Its number in the [`Track`].
    number: u64,
    epoch_number: u32,
    version: u64,
}

impl LocalTopic {
    pub(super) fn new(name: Topic) -> Self {
        Self {
            name,
            readers: Vec::new(),
            subscription: None,
            track: Track::default(),
            epoch: Epoch::default(),
            epoch_number: 0,
            version: 0,
            snapshot: None,
            update: None,
            status: None,
            first_stale: None,
        }
    }

    /// Adds a reader and returns its index. Messages wait until the reader is [started](Self::start).
    pub(super) fn add(&mut self, reader_id: u32, slot: u32) -> usize {
        let (epoch_number, seen_version, cursor) = (self.epoch_number, self.version, Cursor::default());
        self.readers.push(TopicReader {
            reader_id,
            slot,
            is_queued: false,
            is_started: false,
            is_told_stale: false,
            epoch_number,
            seen_version,
            cursor,
        });
        self.readers.len() - 1
    }

    /// Starts a reader whose snapshot was taken at `floor`. Returns whether it has unread messages already.
    pub(super) fn start(&mut self, index: usize, floor: Option<Stamp>) -> bool {
        let cursor = self.track.join(floor);
        if let Some(floor) = floor
            && floor.epoch > self.epoch
        {
            // The snapshot is of a later epoch than all received messages.
            self.enter_epoch(floor.epoch);
        }
        let is_current = floor.is_some_and(|floor| floor.epoch == self.epoch);
        let epoch_number = self.epoch_number;
        let Some(joined) = self.readers.get_mut(index) else { return false };
        joined.is_started = true;
        joined.cursor = cursor;
        if is_current {
            joined.epoch_number = epoch_number;
        }
        let joined = &self.readers[index];
        let roles = [Role::Snapshot, Role::Update, Role::Status];
        let has_unread = roles.into_iter().any(|role| self.has_unread(role, joined));
        self.readers[index].is_queued = has_unread;
        has_unread
    }

    /// Takes a message. Returns `false` if the message is stale and must be dropped.
    pub(super) fn receive(&mut self, role: Role, stamp: Stamp, message: &Arc<Broadcast>) -> bool {
        let number = match role {
            Role::Update => {
                let Some(number) = self.track.receive_merged(stamp, message.covers) else { return false };
                self.enter_epoch(stamp.epoch);
                number
            }
            Role::Snapshot => {
                let Some(number) = self.restart(stamp) else { return false };
                (self.update, self.status) = (None, None);
                self.first_stale = None;
                number
            }
            Role::Status if self.track.follows(stamp.epoch) => self.track.newest(),
            Role::Status => return false,
        };
        self.version += 1;
        // A status may belong to an epoch whose snapshot has not arrived yet.
        let epoch_number = self.epoch_number + u32::from(stamp.epoch > self.epoch);
        let newest = NewestMessage { message: Arc::clone(message), stamp, number, epoch_number, version: self.version };
        match role {
            Role::Update => self.update = Some(newest),
            Role::Snapshot => self.snapshot = Some(newest),
            Role::Status => {
                let first = self.first_stale.take().filter(|first| first.stamp.epoch == stamp.epoch);
                self.first_stale = message.is_stale_status().then(|| first.unwrap_or_else(|| Box::new(newest.clone())));
                self.status = Some(newest);
            }
        }
        true
    }

    /// Notes the epoch of an accepted message or of a join.
    fn enter_epoch(&mut self, epoch: Epoch) {
        if epoch != self.epoch {
            // A status of a skipped epoch has the number that this one gets now.
            self.status.take_if(|status| self.epoch < status.stamp.epoch && status.stamp.epoch < epoch);
            self.epoch = epoch;
            self.epoch_number += 1;
        }
    }

    /// The number of a snapshot, or `None` if it is stale. A reader may already have a snapshot of this epoch from its join; the other readers still
    /// need this one.
    fn restart(&mut self, stamp: Stamp) -> Option<u64> {
        if let Some(number) = self.track.restart(stamp) {
            self.enter_epoch(stamp.epoch);
            return Some(number);
        }
        let had = |newest: &NewestMessage| newest.stamp.epoch == stamp.epoch;
        let is_late = stamp.epoch == self.epoch
            && !self.snapshot.as_ref().is_some_and(had)
            && !self.update.as_ref().is_some_and(had);
        is_late.then(|| self.track.newest())
    }

    /// Whether a reader has not seen the newest message of a role.
    fn has_unread(&self, role: Role, reader: &TopicReader) -> bool {
        let newest = match role {
            Role::Update => &self.update,
            Role::Snapshot => &self.snapshot,
            Role::Status => &self.status,
        };
        newest.as_ref().is_some_and(|newest| newest.is_unread_by(role, reader))
    }

    /// Calls `notify` for the readers that have to read the new message and do not have this topic in their list yet. A value that has
    /// just become stale concerns the others too, because they may sleep until a tick.
    pub(super) fn notify_readers(&mut self, role: Role, mut notify: impl FnMut(&TopicReader)) {
        let newest = match role {
            Role::Update => &self.update,
            Role::Snapshot => &self.snapshot,
            Role::Status => &self.status,
        };
        let Some(newest) = newest else { return };
        let is_urgent = self.first_stale.as_ref().is_some_and(|stale| stale.version == newest.version);
        for reader in self.readers.iter_mut().filter(|reader| !reader.is_queued || is_urgent) {
            if newest.is_unread_by(role, reader) {
                notify(reader);
                reader.is_queued = true;
            }
        }
    }

    /// Takes a status that is older than a stamp for each reader that has not read it. Only for topics without updates.
    pub(super) fn take_status_before(&mut self, stamp: Stamp, mut take: impl FnMut(&TopicReader, &Arc<Broadcast>)) {
        let Some(status) = self.status.as_ref().filter(|status| status.stamp < stamp) else { return };
        for reader in self.readers.iter_mut().filter(|reader| status.is_unread_by(Role::Status, reader)) {
            reader.seen_version = status.version;
            take(reader, &status.message);
        }
    }

    /// Notes that the topic was removed from the reader's list.
    pub(super) fn clear_queued(&mut self, index: usize) {
        if let Some(reader) = self.readers.get_mut(index) {
            reader.is_queued = false;
        }
    }

    /// Removes a reader. Returns the reader that has moved to its index.
    pub(super) fn remove(&mut self, index: usize) -> Option<&TopicReader> {
        self.readers.swap_remove(index);
        if self.readers.len() * 4 < self.readers.capacity() {
            self.readers.shrink_to(self.readers.len() * 2);
        }
        self.readers.get(index)
    }

    /// Takes the unread messages of a reader. `false`: an update is left, which must wait for a tick.
    pub(super) fn take(
        &mut self,
        index: usize,
        throttle: Option<&mut UpdateThrottle>,
        into: &mut Vec<Delivery>,
    ) -> bool {
        let Some(reader) = self.readers.get_mut(index).filter(|reader| reader.is_started) else { return true };
        if let Some(newest) = self.snapshot.as_ref().filter(|newest| newest.is_unread_by(Role::Snapshot, reader)) {
            reader.cursor.restart(newest.number);
            (reader.epoch_number, reader.seen_version) = (newest.epoch_number, newest.version);
            reader.is_told_stale = false;
            into.push(newest.delivery(1));
        }
        if let Some(newest) = self.update.as_ref().filter(|newest| newest.is_unread_by(Role::Update, reader)) {
            let is_unread = |stale: &&NewestMessage| {
                stale.stamp.epoch == newest.stamp.epoch && stale.is_unread_by(Role::Status, reader)
            };
            let stale = self.first_stale.as_deref().filter(is_unread);
            if throttle.is_some_and(|throttle| !throttle.try_send(reader.slot)) {
                if let Some(stale) = stale.filter(|_| !reader.is_told_stale) {
                    reader.is_told_stale = true;
                    into.push(stale.delivery(1));
                }
                return false;
            }
            let is_told_stale = std::mem::take(&mut reader.is_told_stale);
            if let Some(stale) = stale.filter(|stale| stale.version < newest.version && !is_told_stale) {
                reader.seen_version = stale.version;
                into.push(stale.delivery(1));
            }
            let n = reader.cursor.write(newest.number);
            if newest.epoch_number != reader.epoch_number {
                // The snapshot's position is of the previous epoch and does not apply to this one.
                reader.cursor.restart(newest.number);
                reader.epoch_number = newest.epoch_number;
            }
            if let Some(until) = newest.message.merged_until(n) {
                reader.cursor.skip(until.seq - newest.stamp.seq, until.seq);
            }
            into.push(newest.delivery(n));
        }
        if let Some(newest) = self.status.as_ref().filter(|newest| newest.is_unread_by(Role::Status, reader)) {
            into.push(newest.delivery(1));
        }
        reader.seen_version = self.version;
        true
    }
}

impl NewestMessage {
    fn delivery(&self, n: u64) -> Delivery {
        Delivery { message: Arc::clone(&self.message), n }
    }

    /// Whether a reader still has to receive this message.
    fn is_unread_by(&self, role: Role, reader: &TopicReader) -> bool {
        if !reader.is_started || self.version <= reader.seen_version {
            return false;
        }
        match role {
            Role::Snapshot => self.epoch_number > reader.epoch_number,
            Role::Update => {
                self.epoch_number > reader.epoch_number
                    || (self.epoch_number == reader.epoch_number && !reader.cursor.had(self.stamp.seq))
            }
            // A status with the same stamp as the snapshot may be newer than the snapshot.
            Role::Status => {
                self.epoch_number > reader.epoch_number
                    || (self.epoch_number == reader.epoch_number && !reader.cursor.had(self.stamp.seq + 1))
            }
        }
    }
}
