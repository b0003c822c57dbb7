//! The rows of a state in a store, and the way in which a node saves them.

use std::{collections::BTreeMap, sync::Arc};

use tickwire_state::{Confirmation, Fold as _, Key, Log, Record, Records, RecordsPart, Update, Version};

/// The rows of the topic. As in a real store, a row is not replaced by an older one, and a deleted row leaves nothing behind.
#[derive(Default)]
pub(super) struct Store {
    records: BTreeMap<Key, Arc<Record>>,
    position: Option<Update<Records>>,
}

impl Store {
    /// Saves the changed records and the position.
    pub(super) fn commit(&mut self, mut saved: Update<Records>) {
        let stamp = |record: &Record| -> (Version, u64) { (record.version, record.seq) };
        for (key, record) in std::mem::take(&mut saved.part.records) {
            if self.records.get(&key).is_some_and(|known| stamp(known) > stamp(&record)) {
                continue;
            }
            match record.is_live() {
                true => self.records.insert(key, record),
                false => self.records.remove(&key),
            };
        }
        let stamp = |position: &Update<Records>| (position.last_at_us, position.last.seq);
        if self.position.as_ref().is_none_or(|known| stamp(known) <= stamp(&saved)) {
            self.position = Some(saved);
        }
    }

    /// Leaves only what version 0.3.0 saves.
    pub(super) fn remove_ids(&mut self) {
        self.position.iter_mut().for_each(|position| position.recent.clear());
    }

    pub(super) fn read(&self) -> Option<Update<Records>> {
        let Update { last, past, recent, last_at_us, .. } = self.position.as_ref()?;
        let mut records: Vec<_> = self.records.clone().into_iter().collect();
        records.sort_by_key(|(_, record)| record.seq);
        let part = RecordsPart { records, forgotten: u64::MAX };
        let past = past.clone();
        Some(Update { after: None, last: *last, past, part, recent: recent.clone(), last_at_us: *last_at_us })
    }
}

/// The saves of one node.
#[derive(Default)]
pub(super) struct Saver {
    saved_seq: u64,
    /// Changes that wait for the backups.
    unconfirmed: Option<Update<Records>>,
    /// Changes on their way to the store. They arrive late if the node is frozen, and never if it crashes.
    pub(super) sent: Vec<Update<Records>>,
}

impl Saver {
    /// Sends the changes that the store may have. In a shared store, only the leader saves a topic.
    pub(super) fn save(&mut self, log: &Log<Records>, is_shared: bool) {
        if is_shared && !log.is_leader() {
            self.saved_seq = 0;
            self.unconfirmed = None;
            return;
        }
        self.send_confirmed(log);
        let last = log.position().seq;
        if self.unconfirmed.is_none() && last != self.saved_seq {
            let part = log.content().since(self.saved_seq).unwrap_or_else(|| log.content().everything());
            self.unconfirmed = Some(Update { part, ..log.position_only() });
            self.saved_seq = last;
            self.send_confirmed(log);
        }
    }

    fn send_confirmed(&mut self, log: &Log<Records>) {
        let Some(changes) = self.unconfirmed.take() else { return };
        match log.confirmation(changes.last.seq) {
            Confirmation::Confirmed => self.sent.push(changes),
            Confirmation::Pending => self.unconfirmed = Some(changes),
            Confirmation::Withdrawn => self.saved_seq = 0,
        }
    }
}
