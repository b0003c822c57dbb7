//! The way of updates and other messages to the line of one link.

use std::{
    sync::{Arc, atomic::AtomicUsize},
    time::{Duration, Instant},
};

use futures_util::{Stream, stream};
use parking_lot::Mutex;
use tickwire_edge_rules::{CoreNotice, CorePacket, FrameSender, FromCore, Mark, Next, SendLimits};
use tickwire_pubsub::{Broadcast, Sink};
use tickwire_topics::reading::params::MAX_RATE_LONGEST;
use tokio::sync::Notify;

/// Waits for the line beside the updates.
#[derive(Debug)]
pub(super) enum ToSite {
    Message(FromCore),
    Limits(SendLimits),
}

impl From<FromCore> for ToSite {
    fn from(message: FromCore) -> Self {
        Self::Message(message)
    }
}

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
        let is_first = batch.iter().fold(false, |is_first, message| sender.outbox.receive(message) | is_first);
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
        self.sender.lock().outbox.waiting()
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
    pub(super) fn packets(&self, message: ToSite) -> Vec<CorePacket> {
        match message {
            ToSite::Message(heartbeat @ FromCore::Heartbeat(_)) => {
                marked(self.sender.lock().mark(Instant::now()), heartbeat)
            }
            ToSite::Message(message) => message.into_packets(),
            ToSite::Limits(limits) => vec![CoreNotice::Limits(limits).into_packet()],
        }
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
    let mut packets = message.into_packets();
    if let Some(mark) = mark {
        packets.insert(0, CoreNotice::Mark(mark).into_packet());
    }
    packets
}
