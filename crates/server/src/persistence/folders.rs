//! Finds the nodes that return with an empty or an older folder.
//!
//! A node writes a mark into its folder at each start and every hour, and its peers copy the marks. A folder that lacks one of them has lost data.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tickwire_pubsub::{NodeId, requests::CallError, unstable::ticks_every};
use tickwire_store::{Store, StoreError};
use tokio_util::sync::CancellationToken;

use super::{
    Persistence,
    nodes::{SEEN_INTERVAL, SeenNodes, read_times, time_row, unix_seconds},
    wire::{FolderMarks, FolderReport, ReadFolder},
};

/// Followed by the name of a node: its newest mark, in seconds by its own clock.
const MARKS: &[u8] = b"folder/";

/// Followed by the name of a node: when it returned without some of its data.
const LOSSES: &[u8] = b"lost/";

const INTERVAL: Duration = Duration::from_millis(500);

/// How often the mark of a running peer is copied, in seconds.
const COPY_INTERVAL_S: u64 = 600;

#[derive(Debug, Default)]
pub(super) struct Folders {
    own: FolderMarks,
    marks: SeenNodes,
    losses: SeenNodes,
}

impl FolderMarks {
    /// Whether a mark from an earlier start of the node is not in its folder.
    fn lacks(self, mark: u64) -> bool {
        self.found < mark && mark < self.first
    }
}

impl Persistence {
    pub(super) async fn load_folders(&self, store: &dyn Store) -> Result<(), StoreError> {
        let marks = read_times(store, MARKS).await?;
        let losses = read_times(store, LOSSES).await?;
        self.state.lock().folders = Folders { marks, losses, own: FolderMarks::default() };
        Ok(())
    }

    /// The nodes that have lost bars from after this time, as long as these would have been kept.
    pub(crate) fn nodes_with_losses(&self, from_us: Option<i64>) -> Vec<String> {
        let from = from_us.and_then(|from| u64::try_from(from / 1_000_000).ok()).unwrap_or_default();
        let from = from.max(unix_seconds().saturating_sub(self.settings.keep.as_secs()));
        let state = self.state.lock();
        state.folders.losses.iter().filter(|(_, until)| **until >= from).map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn folder_report(&self, asker: &NodeId) -> FolderReport {
        let state = self.state.lock();
        let Folders { own, marks, losses } = &state.folders;
        let yours = marks.get(&*asker.name).copied().unwrap_or_default();
        FolderReport { marks: *own, yours, losses: Vec::from_iter(losses.clone()) }
    }

    /// Writes and copies the marks until cancelled.
    pub(crate) async fn watch_folders(self: Arc<Self>, cancel: CancellationToken) {
        if !self.has_folder() || self.peers.is_single_node() {
            return cancel.cancelled().await;
        }
        let mut ticks = ticks_every(INTERVAL);
        let mut copied = BTreeMap::new();
        while cancel.run_until_cancelled(ticks.tick()).await.is_some() {
            let Some(store) = self.store().filter(|_| self.state.lock().is_loaded) else { continue };
            // The task that saves the values reports a store that fails.
            if self.write_mark(&*store).await.is_ok() {
                let _ = self.copy_marks(&*store, &mut copied).await;
            }
        }
    }

    async fn write_mark(&self, store: &dyn Store) -> Result<(), StoreError> {
        let name = &*self.peers.local().name;
        let own = self.state.lock().folders.own;
        if unix_seconds() < own.newest + SEEN_INTERVAL.as_secs() {
            return Ok(());
        }
        let found = self.known_mark(name);
        let newest = unix_seconds().max(found + 1);
        store.commit(vec![time_row(MARKS, name, newest)]).await?;
        self.state.lock().folders.own =
            FolderMarks { found, first: if own.first == 0 { newest } else { own.first }, newest };
        Ok(())
    }

    fn known_mark(&self, name: &str) -> u64 {
        self.state.lock().folders.marks.get(name).copied().unwrap_or_default()
    }

    /// `copied` has the time at which each peer has answered.
    async fn copy_marks(&self, store: &dyn Store, copied: &mut BTreeMap<NodeId, u64>) -> Result<(), StoreError> {
        let now = unix_seconds();
        copied.retain(|_, at| at.abs_diff(now) < COPY_INTERVAL_S);
        let view = self.peers.view();
        let nodes = view.members().iter().map(|member| &member.node);
        let due: Vec<_> = nodes.filter(|node| node.name != view.local().name && !copied.contains_key(*node)).collect();
        let requests: Vec<_> = due.iter().map(|node| self.peers.ask(node, &ReadFolder, 2 * INTERVAL)).collect();
        for (node, answer) in due.into_iter().zip(join_all(requests).await) {
            match answer {
                Ok(report) if report.marks.first > 0 => self.apply_report(store, &node.name, report).await?,
                Err(CallError::NotUnderstood) => {}
                Ok(_) | Err(_) => continue,
            }
            copied.insert(node.clone(), now);
        }
        Ok(())
    }

    async fn apply_report(&self, store: &dyn Store, peer: &str, report: FolderReport) -> Result<(), StoreError> {
        let FolderReport { marks, yours, mut losses } = report;
        let own = self.state.lock().folders.own;
        for (node, has_lost) in
            [(peer, marks.lacks(self.known_mark(peer))), (&*self.peers.local().name, own.lacks(yours))]
        {
            if has_lost {
                tracing::warn!(peer = node, "a node has returned with an empty or older folder; some bars are missing");
                losses.push((node.to_owned(), unix_seconds()));
            }
        }
        losses.retain(|(node, at)| self.state.lock().folders.losses.get(node) < Some(at));
        let losses = SeenNodes::from_iter(losses);
        let mut rows: Vec<_> = losses.iter().map(|(node, at)| time_row(LOSSES, node, *at)).collect();
        rows.push(time_row(MARKS, peer, marks.newest));
        store.commit(rows).await?;
        let mut state = self.state.lock();
        state.folders.losses.extend(losses);
        state.folders.marks.insert(peer.to_owned(), marks.newest);
        Ok(())
    }
}

#[test]
fn only_marks_between_the_folder_and_the_start_are_lost() {
    let restored = FolderMarks { found: 10, first: 30, newest: 40 };
    assert_eq!([0, 10, 20, 30, 40].map(|mark| restored.lacks(mark)), [false, false, true, false, false]);
    assert!(!FolderMarks { found: 0, ..restored }.lacks(0), "a new node has lost nothing");
}
