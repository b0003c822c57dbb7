//! Turns the updates and other messages for one link into packets.

use std::{
    sync::{Arc, atomic::AtomicUsize},
    time::{Duration, Instant},
};

use futures_util::{Stream, stream};
use parking_lot::Mutex;
use tickwire_edge_rules::{CorePacket, FrameSender, FromCore, Mark, Next};
use tickwire_pubsub::{Broadcast, Sink};
use tickwire_topics::reading::params::MAX_RATE_LONGEST;
use tokio::sync::Notify;

/// The updates that wait for one link.
#[derive(Debug)]
pub(super) struct Updates {
    pub(super) sender: Mutex<FrameSender>,
    pub(super) changed: Notify,
    pub(super) topics: AtomicUsize,
}

impl Sink for Updates {
    fn deliver(&self, batch: &[Arc<Broadcast>]) {
        let mut sender = self.sender.lock();
        let is_first = batch.iter().fold(false, |is_first, message| sender.queue.receive(message) | is_first);
        drop(sender);
        if is_first {
            self.changed.notify_one();
        }
    }
}

impl Updates {
    pub(super) fn new(interval: Duration) -> Self {
        Self {
            sender: Mutex::new(FrameSender::new(interval.min(MAX_RATE_LONGEST), Instant::now())),
            changed: Notify::new(),
            topics: AtomicUsize::new(0),
        }
    }

    pub(super) fn waiting(&self) -> usize {
        self.sender.lock().queue.waiting()
    }

    pub(super) fn sent(&self) -> u64 {
        self.sender.lock().sent
    }

    pub(super) fn has_overflowed(&self) -> bool {
        self.sender.lock().has_overflowed()
    }

    pub(super) fn confirm(&self, bytes: u64) {
        self.sender.lock().confirm(bytes, Instant::now());
        self.changed.notify_one();
    }

    /// The packets of a message that leaves now.
    pub(super) fn packets(&self, message: FromCore) -> Vec<CorePacket> {
        let is_heartbeat = matches!(message, FromCore::Heartbeat(_));
        let mark = is_heartbeat.then(|| self.sender.lock().mark(Instant::now()));
        marked(mark, message)
    }

    /// This is polled only when the connection can send more.
    pub(super) fn frames(self: Arc<Self>) -> impl Stream<Item = Vec<CorePacket>> + Send {
        stream::unfold(self, async |updates| Some((updates.next_frames().await, updates)))
    }

    async fn next_frames(&self) -> Vec<CorePacket> {
        loop {
            let next = self.sender.lock().take(Instant::now());
            match next {
                Ok(Next::Send(mark, frames)) => return marked(mark, FromCore::Frames(frames)),
                Ok(Next::Wait(Some(due))) => _ = tokio::time::timeout_at(due.into(), self.changed.notified()).await,
                Ok(Next::Wait(None)) | Err(_) => self.changed.notified().await,
            }
        }
    }
}

fn marked(mark: Option<Mark>, message: FromCore) -> Vec<CorePacket> {
    mark.map(FromCore::Mark).into_iter().chain([message]).flat_map(FromCore::into_packets).collect()
}
