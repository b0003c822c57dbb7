//! Decides which folders of nodes are absent, have lost data, or are no longer needed. Pure.
//!
//! Each node with a folder saves a [`FolderRegister`] there, and merges those of its peers into it. All times are microseconds since the Unix epoch.

use std::collections::{BTreeMap, BTreeSet};

use tickwire_faults::mutated;

tickwire_faults::mutations! {
    /// A deliberate bug in the rules of folders. The simulator must find each of them.
    FolderMutation:

    /// Folders are compared only by the marks of their last start.
    IdentityIgnored,
    /// A copy of a folder counts as the folder itself.
    RestoreUnnoticed,
    /// A node that has retired is missed like any other.
    RetiredStillMissed,
    /// A node that learns of a retirement late keeps the loss that it has concluded before.
    RetiredCountsAsLost,
    /// A retirement also clears the earlier losses of the node.
    RetirementHidesLoss,
    /// A node that was declared gone is never missed again, although it has returned.
    ForgottenForEver,
    /// A folder takes the history of another one without a new mark.
    AdoptionUnmarked,
}

/// How often a running node marks its folder.
pub const MARK_INTERVAL_US: u64 = 60_000_000;

/// The times at which a node has marked its folder. They only rise.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FolderMarks {
    /// The last mark. 0 if there is none.
    pub newest: u64,
    /// The first mark of the node's last start.
    pub first: u64,
    /// The last mark that this start has found in the folder.
    pub found: u64,
    /// The very first mark: the identity of the folder.
    pub created: u64,
}

/// What is known of the folders that the nodes of one name have had.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FolderRecord {
    /// Of the latest folder.
    pub marks: FolderMarks,
    /// When the node was last seen without marks. Only records that version 0.4.0 has saved have this.
    pub seen: u64,
    /// For each time at which the node returned without some data: the newest mark that it lacked.
    pub losses: BTreeMap<u64, u64>,
    /// The marks at which other folders had everything of this one.
    pub retirements: BTreeSet<u64>,
    /// An operator has given up all that is missing from before this time.
    pub forgotten: u64,
}

/// The records by the names of their nodes.
pub type FolderRecords = BTreeMap<String, FolderRecord>;

impl FolderRecord {
    /// When the folder was last known to be in use.
    #[must_use]
    pub fn last_used(&self) -> u64 {
        self.marks.newest.max(self.seen)
    }

    /// Whether the folder can have history that no other one has.
    #[must_use]
    pub fn is_needed(&self) -> bool {
        self.closed() < self.last_used() && !(self.forgotten > 0 && mutated(FolderMutation::ForgottenForEver))
    }

    fn closed(&self) -> u64 {
        let retired = self.retirements.last().filter(|_| !mutated(FolderMutation::RetiredStillMissed));
        self.forgotten.max(retired.copied().unwrap_or_default())
    }

    fn merge(&mut self, other: &Self) {
        let older = self.marks.min(other.marks);
        self.marks = self.marks.max(other.marks);
        let noticed = self.marks.lacks_since(older).map(|returned| (returned, older.newest));
        for (returned, lacked) in other.losses.clone().into_iter().chain(noticed) {
            let known = self.losses.entry(returned).or_default();
            *known = lacked.max(*known);
        }
        self.seen = self.seen.max(other.seen);
        self.retirements.extend(&other.retirements);
        self.forgotten = self.forgotten.max(other.forgotten);
        self.losses.retain(|returned, lacked| {
            let is_between = |retired: &u64| retired < returned || mutated(FolderMutation::RetirementHidesLoss);
            let had_retired = self.retirements.range(*lacked..).any(is_between);
            self.forgotten < *lacked && (!had_retired || mutated(FolderMutation::RetiredCountsAsLost))
        });
    }
}

impl FolderMarks {
    /// When the node began to use a folder without the newest of these earlier marks.
    fn lacks_since(self, older: Self) -> Option<u64> {
        if older.newest == 0 {
            return None;
        }
        if older.created != self.created && !mutated(FolderMutation::IdentityIgnored) {
            return Some(if older.newest < self.created { self.created } else { self.first });
        }
        let is_skipped = self.found < older.newest && older.newest < self.first;
        (is_skipped && !mutated(FolderMutation::RestoreUnnoticed)).then_some(self.first)
    }
}

/// What one node knows of all folders. It must be saved before a peer learns of a new mark.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FolderRegister {
    name: String,
    /// The marks that are in this folder. Peers can know later ones.
    own: FolderMarks,
    is_started: bool,
    is_retired: bool,
    records: FolderRecords,
}

impl FolderRegister {
    /// The register of a node that starts with these saved records.
    #[must_use]
    pub fn new(name: &str, records: FolderRecords) -> Self {
        let own = records.get(name).map(|record| record.marks).unwrap_or_default();
        Self { name: name.to_owned(), own, records, ..Self::default() }
    }

    /// For the folder, and for peers.
    #[must_use]
    pub fn records(&self) -> &FolderRecords {
        &self.records
    }

    /// The newest mark since the start of this node.
    #[must_use]
    pub fn own_mark(&self) -> Option<u64> {
        self.is_started.then_some(self.own.newest)
    }

    /// Makes a change of a running node, with a new mark if one is due. Call it often, also without a change.
    pub fn change(&mut self, now: u64, change: impl FnOnce(&mut Self, u64)) {
        self.mark(now);
        change(self, now);
        // A peer can know a later mark of this name, which must not be saved as one of this folder.
        self.mark(now);
    }

    /// Marks the folder at the start, from time to time, and when others take it for gone or for another one.
    fn mark(&mut self, now: u64) {
        let is_known = |record: &FolderRecord| record.marks == self.own && record.closed() < self.own.newest;
        let is_fresh = self.is_started && now.saturating_sub(self.own.newest) < MARK_INTERVAL_US;
        if !is_fresh || !self.records.get(&self.name).is_some_and(is_known) {
            self.add_mark(now);
        }
    }

    fn add_mark(&mut self, now: u64) {
        if self.is_retired {
            return;
        }
        let record = self.records.entry(self.name.clone()).or_default();
        let newest = now.max(record.last_used().max(record.closed()).saturating_add(1));
        if !std::mem::replace(&mut self.is_started, true) {
            self.own.found = self.own.newest;
            self.own.first = newest;
        }
        if self.own.created == 0 {
            self.own.created = newest;
        }
        self.own.newest = newest;
        record.marks = self.own;
    }

    /// Adds what a peer knows.
    pub fn merge(&mut self, records: &FolderRecords) {
        for (name, record) in records {
            self.add(name, record);
        }
    }

    fn add(&mut self, name: &str, record: &FolderRecord) {
        self.records.entry(name.to_owned()).or_default().merge(record);
    }

    /// Notes a node that a store of version 0.4.0 lists without marks.
    pub fn see_unmarked(&mut self, name: &str, seen: u64) {
        self.add(name, &FolderRecord { seen, ..FolderRecord::default() });
    }

    /// Notes that this folder contains that of another node, whose records these are: it was imported, or the node has a new name.
    pub fn inherit(&mut self, name: &str, records: &FolderRecords) {
        self.merge(records);
        let retirements = records.get(name).map(FolderRecord::last_used).into_iter().collect();
        self.add(name, &FolderRecord { retirements, ..FolderRecord::default() });
    }

    /// Notes that this folder has taken history of a node that retires. An earlier copy of it lacks that history.
    pub fn adopt(&mut self, now: u64) {
        if !mutated(FolderMutation::AdoptionUnmarked) {
            self.add_mark(now);
        }
    }

    /// Notes that other folders have everything of this one.
    pub fn retire(&mut self, now: u64) {
        self.add_mark(now);
        self.is_retired = true;
        self.records.entry(self.name.clone()).or_default().retirements.insert(self.own.newest);
    }

    /// Gives up what is missing of a node. If the node runs or returns, its folder counts again.
    pub fn forget(&mut self, name: &str, now: u64) {
        let forgotten = now.max(self.records.get(name).map_or(0, FolderRecord::last_used));
        self.add(name, &FolderRecord { forgotten, ..FolderRecord::default() });
    }

    /// Drops all that concerns only the time before `oldest`.
    pub fn expire(&mut self, oldest: u64) {
        self.records.retain(|name, record| {
            record.losses.retain(|_, lacked| *lacked >= oldest);
            record.retirements.retain(|retired| *retired >= oldest);
            *name == self.name || record.last_used().max(record.closed()) >= oldest
        });
    }

    /// The nodes that a complete answer needs, and when their folders were last used.
    pub fn needed(&self) -> impl Iterator<Item = (&str, u64)> {
        let needed = self.records.iter().filter(|(_, record)| record.is_needed());
        needed.map(|(name, record)| (name.as_str(), record.last_used()))
    }

    /// The nodes that have lost data, and the time before which it is missing.
    pub fn losses(&self) -> impl Iterator<Item = (&str, u64)> {
        self.records.iter().filter_map(|(name, record)| Some((name.as_str(), *record.losses.last_key_value()?.0)))
    }
}
