//! The parts that all feeds of a node share, and their exchange with other nodes.

use std::{future::ready, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use parking_lot::Mutex;
use tickwire_faults::mutated;
use tickwire_market::{Clock, Market};
use tickwire_pubsub::{
    NodeId,
    requests::{Handlers, PeerClient},
};
use tokio::sync::Notify;

use crate::{
    SourceMutation,
    assignment::{Announcement, Assignment},
    bookmarks::{Bookmark, Bookmarks},
    wire::{FeedNews, SyncLog},
};

/// How often the members of the cluster are compared with the partitions and the announcements.
pub(crate) const TICK: Duration = Duration::from_millis(100);

const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);

/// A log that is not synced in this time counts as absent. Then a full disk on one node does not stop the readers on
/// the others.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) market: Market,
    pub(crate) peers: PeerClient,
    pub(crate) clock: Clock,
    pub(crate) assignment: Mutex<Assignment>,
    pub(crate) bookmarks: Mutex<Bookmarks>,
    /// Wakes the task that sends the announcement.
    pub(crate) announcement_changed: Notify,
}

impl Node {
    pub(crate) fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        let node = Arc::clone(self);
        handlers.serve(move |from, news: FeedNews| {
            let announcement = node.take_bookmarks(news);
            let mut assignment = node.assignment.lock();
            assignment.heard(from, announcement);
            ready(node.news(assignment.own()))
        });
        let node = Arc::clone(self);
        handlers.serve(move |_, SyncLog| {
            let node = Arc::clone(&node);
            async move { node.has_lossless_log() && tokio::time::timeout(SYNC_TIMEOUT, node.sync_log()).await.is_ok() }
        });
        // Without feeds, nothing else wakes the task that forgets dead nodes.
        let node = Arc::clone(self);
        handlers.on_view_changed(move |_| node.announcement_changed.notify_one());
    }

    fn news(&self, announcement: &Announcement) -> FeedNews {
        FeedNews { announcement: announcement.clone(), bookmarks: self.bookmarks.lock().all() }
    }

    fn take_bookmarks(&self, news: FeedNews) -> Announcement {
        if !mutated(SourceMutation::BookmarksNotShared) {
            self.bookmarks.lock().merge(news.bookmarks);
        }
        news.announcement
    }

    /// Keeps a bookmark. The other nodes get it at once if it changes where they would start.
    pub(crate) fn note(&self, bookmark: Bookmark) {
        let before = self.bookmarks.lock().get(bookmark.partition).unwrap_or_default();
        self.bookmarks.lock().merge([bookmark]);
        if before.restarts != bookmark.restarts {
            self.assignment.lock().repeat();
            self.announcement_changed.notify_one();
        }
    }

    /// Whether this node has a tick log that never drops a tick.
    pub(crate) fn has_lossless_log(&self) -> bool {
        self.market.recorder().is_some_and(|recorder| recorder.is_lossless())
    }

    /// Resolves when the log of this node has all earlier ticks on its disk.
    pub(crate) async fn sync_log(&self) {
        if let Some(recorder) = self.market.recorder() {
            recorder.wait_synced(recorder.recorded()).await;
        }
    }

    /// Whether another node has all its earlier ticks on a disk. `None` if there is no answer.
    pub(crate) async fn is_logged_at(&self, node: &NodeId) -> Option<bool> {
        self.peers.ask(node, &SyncLog, SYNC_TIMEOUT * 2).await.ok()
    }

    /// Sends the announcement of this node to the nodes that do not have it. Never returns.
    pub(crate) async fn announce(&self) {
        let mut answers = FuturesUnordered::new();
        loop {
            let view = self.peers.view();
            let (due, own) = {
                let mut assignment = self.assignment.lock();
                (assignment.due(&view), assignment.own().clone())
            };
            let version = own.version;
            for node in due {
                let answer = self.peers.ask(&node, &self.news(&own), ANNOUNCE_TIMEOUT);
                answers.push(async move {
                    let answer = answer.await.map(|news| self.take_bookmarks(news));
                    if answer.is_err() {
                        tokio::time::sleep(TICK).await;
                    }
                    self.assignment.lock().answered(&node, version, answer);
                });
            }
            tokio::select! {
                biased;
                Some(()) = answers.next() => {}
                () = self.announcement_changed.notified() => {}
                () = tokio::time::sleep(TICK), if version > 0 && !self.peers.is_single_node() => {}
            }
        }
    }
}
