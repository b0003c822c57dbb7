//! Matches the responses on one link to the requests that wait for them.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_edge_rules::Call;
use tickwire_pubsub::{
    RequestError,
    requests::{Request, encode_request},
};
use tokio::sync::oneshot;

/// The most requests that are under way in one direction.
pub(super) const CALLS_MAX: usize = 1_024;

/// The number of a call whose answer nobody awaits.
pub(super) const UNANSWERED: u64 = 0;

pub(super) fn unanswered(request: &impl Request) -> Call {
    Call { number: UNANSWERED, is_for_trades: false, body: encode_request(request) }
}

#[derive(Debug, Default)]
pub(super) struct Calls(Mutex<Waiting>);

#[derive(Debug, Default)]
struct Waiting {
    last: u64,
    by_number: HashMap<u64, oneshot::Sender<Bytes>>,
}

/// Forgets a request when nobody waits for it any more.
struct Pending(Arc<Calls>, u64);

impl Drop for Pending {
    fn drop(&mut self) {
        self.0.0.lock().by_number.remove(&self.1);
    }
}

impl Calls {
    /// Sends a request at once. `send` gets its number, and returns whether the link has taken it.
    pub(super) fn ask(
        self: &Arc<Self>,
        deadline: Duration,
        send: impl FnOnce(u64) -> bool,
    ) -> BoxFuture<'static, Result<Bytes, RequestError>> {
        let (sender, answer) = oneshot::channel();
        let (number, has_room) = {
            let mut waiting = self.0.lock();
            waiting.last += 1;
            let number = waiting.last;
            waiting.by_number.insert(number, sender);
            (number, waiting.by_number.len() <= CALLS_MAX)
        };
        let pending = Pending(Arc::clone(self), number);
        if !has_room || !send(number) {
            return Box::pin(std::future::ready(Err(RequestError::Full)));
        }
        Box::pin(async move {
            let _pending = pending;
            let answer = tokio::time::timeout(deadline, answer).await.map_err(|_| RequestError::Timeout)?;
            answer.map_err(|_| RequestError::Unreachable)
        })
    }

    pub(super) fn answered(&self, answer: Call) {
        if let Some(sender) = self.0.lock().by_number.remove(&answer.number) {
            // The caller may have given up.
            let _ = sender.send(answer.body);
        }
    }

    /// The link has ended.
    pub(super) fn fail_all(&self) {
        self.0.lock().by_number.clear();
    }
}
