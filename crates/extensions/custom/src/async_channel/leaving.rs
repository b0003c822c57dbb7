//! Channels that handle the last events of a client that has left.

use std::{sync::Arc, time::Duration};

use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_pubsub::Topic;
use tickwire_runtime::telemetry;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::ChannelTask;
use crate::{Client, error::GONE, function::Function};

/// After this time, the task is dropped at its next `.await`.
const LEAVE_TIMEOUT: Duration = Duration::from_mins(1);

/// Signals the end of each such channel, by socket and topic. A new join waits for that, so that new events do not
/// overtake old ones.
#[derive(Default)]
pub(crate) struct LeavingChannels(Mutex<HashMap<(usize, Topic), CancellationToken>>);

impl LeavingChannels {
    /// Waits for the previous channel of this socket and topic.
    pub(crate) async fn wait_for(&self, client: &Client) {
        let ended = self.0.lock().get(&key(client)).cloned();
        if let Some(ended) = ended {
            ended.cancelled().await;
        }
    }
}

impl ChannelTask {
    /// Watches the task after its client has left.
    pub(crate) fn finish(self, client: Client, function: Arc<Function>) {
        let Self { handle, has_events } = self;
        let code = Arc::clone(&client.code);
        client.remember_sender();
        if has_events {
            code.leaving.0.lock().insert(key(&client), CancellationToken::new());
        }
        code.node_runtime.spawn("app channel", async move {
            let is_late = tokio::time::timeout(LEAVE_TIMEOUT, AbortOnDropHandle::new(handle)).await.is_err();
            if is_late {
                function.failed(
                    &format!("dropped, because it was still busy {LEAVE_TIMEOUT:?} after its client had left").into(),
                );
            }
            for _ in 0..client.mailbox.clear() {
                telemetry::refused(GONE, "event refused", &"its own channel has ended while it waited");
            }
            if has_events && let Some(ended) = client.code.leaving.0.lock().remove(&key(&client)) {
                ended.cancel();
            }
        });
    }
}

/// Identifies the socket by its memory address, which is not reused while the client holds its weak reference.
fn key(client: &Client) -> (usize, Topic) {
    (client.socket.as_ptr().addr(), client.handle.topic().clone())
}
