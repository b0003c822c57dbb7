//! Turns the changes of a document into `y-protocols` messages for the clients of this node.

use std::{sync::Arc, time::Instant};

use tickwire_pubsub::{Broadcast, EpochClock, OriginId, Payload};
use tickwire_state::{Edit, Log, RecordedEdit, SharedDocument};
use tickwire_yjs::{Message, StateVector, SyncMessage};

use super::EVENT;
use crate::replication::{ClientUpdates, SharedTopic};

/// The position up to which the clients of this node have been sent everything.
#[derive(Debug)]
pub struct SentEdits {
    sent: u64,
    /// This node. It is needed so that a client does not get its own changes back.
    node: (u64, u64),
}

impl ClientUpdates<SharedDocument> for SentEdits {
    fn new(epochs: &EpochClock) -> Self {
        let epoch = epochs.open(0);
        Self { sent: 0, node: (epoch.node, epoch.incarnation) }
    }

    fn take(
        &mut self,
        topic: &Arc<SharedTopic<SharedDocument>>,
        log: &Log<SharedDocument>,
        has_clients: bool,
        now: Instant,
    ) -> Result<Vec<Arc<Broadcast>>, Instant> {
        let before = std::mem::replace(&mut self.sent, log.position().seq);
        if self.sent == before || !has_clients {
            return Ok(Vec::new());
        }
        let message =
            |bytes: Vec<u8>| Broadcast::lossless(topic.name.clone(), EVENT.into(), Payload::Binary(bytes.into()), now);
        let document = log.content();
        let Some(changes) = document.changes_after(before) else {
            // After a merge, any client may lack any part, so all get the whole document. Yjs ignores what it already
            // has.
            return Ok(whole(document).into_iter().map(|bytes| Arc::new(message(bytes))).collect());
        };
        let message = |RecordedEdit { edit, writer, .. }: &RecordedEdit| {
            let bytes = match edit {
                Edit::Update(update) | Edit::Offline(update) => {
                    Message::Sync(SyncMessage::Update(update.bytes())).encode()
                }
                Edit::Cursors(update) | Edit::Leave(update) => Message::Awareness(update).encode(),
            };
            let message = message(bytes);
            let is_own = writer.node == self.node;
            Arc::new(if is_own { message.except(OriginId(writer.channel)) } else { message })
        };
        Ok(changes.map(message).collect())
    }
}

/// The document and its cursors as messages for a client.
fn whole(document: &SharedDocument) -> Vec<Vec<u8>> {
    let updates = document.document().quick_answer(&StateVector::default());
    let updates = updates.unwrap_or_else(|| vec![document.document().snapshot().missing(&StateVector::default())]);
    let mut messages: Vec<_> =
        updates.iter().map(|update| Message::Sync(SyncMessage::Update(update)).encode()).collect();
    messages.extend(document.cursors().map(|cursors| Message::Awareness(&cursors).encode()));
    messages
}
