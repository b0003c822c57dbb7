//! Passes long-polling requests to their sessions, and handles them there.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tickwire_faults::{Unit, point};
use tickwire_workers::catch_panic;
use tokio::sync::oneshot;

use super::{
    AdoptError, Command, PHOENIX, PollAnswer, PollId, PollMessage, PublishAnswer, Shared, Workers,
    phoenix::Turn,
    poll_link::{PollLink, PollReply, PollRequest},
};
use crate::{serializer::DecodeError, socket::SocketInfo};

/// Tells the session that a request does not wait any more, unless it was answered. It must be dropped after the receiver of the response.
struct WaitGuard<'a> {
    id: PollId,
    worker: &'a Shared,
    waits: bool,
}

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        if self.waits {
            self.worker.send_command(Command::Poll(self.id, PollRequest::WaitEnded));
        }
    }
}

impl Workers {
    /// Opens a session for a long-polling client. It ends when the client has not polled for 1.5 to 3 `window`s.
    ///
    /// # Errors
    /// If no worker can accept the session.
    pub fn open(&self, info: Arc<SocketInfo>, window: Duration) -> Result<PollId, AdoptError> {
        let mut opened = None;
        self.pool.open(PHOENIX, info, |index| {
            let id = PollId::random(index).ok_or(AdoptError::Broken)?;
            opened = Some(id);
            Ok(PollLink::new(id, window, Arc::clone(&self.workers[usize::from(index)]), Instant::now()))
        })?;
        opened.ok_or(AdoptError::Broken)
    }

    /// Returns the session's waiting messages, or the first ones that arrive within the window.
    ///
    /// No message is lost if this future is dropped.
    pub async fn poll(&self, id: PollId, window: Duration) -> PollAnswer {
        let deadline = tokio::time::Instant::now() + window;
        let Some(worker) = self.worker_of(id) else { return PollAnswer::Gone };
        let Some(permit) = worker.request_permit().await else { return PollAnswer::Gone };
        // Dropped after the receiver, because the session checks whether the receiver still exists.
        let mut guard = WaitGuard { id, worker, waits: false };
        let (reply, mut waiting) = oneshot::channel();
        if !worker.send_command(Command::Poll(id, PollRequest::Wait(reply, permit))) {
            return PollAnswer::Gone;
        }
        guard.waits = true;
        let reply = match tokio::time::timeout_at(deadline, &mut waiting).await {
            Ok(reply) => reply,
            Err(_) => {
                // A response may have arrived at the last moment.
                waiting.close();
                match waiting.try_recv() {
                    Ok(reply) => Ok(reply),
                    Err(_) => return PollAnswer::Nothing,
                }
            }
        };
        guard.waits = false;
        match reply {
            Ok(PollReply::Messages(batch)) => PollAnswer::Messages(batch.into_messages()),
            Ok(PollReply::Ended) => PollAnswer::Nothing,
            Ok(PollReply::Superseded) => {
                // With an immediate response, two requests of one client would replace each other in a loop.
                tokio::time::sleep_until(deadline).await;
                PollAnswer::Nothing
            }
            Ok(PollReply::Gone) | Err(_) => PollAnswer::Gone,
        }
    }

    /// Lets a session handle the client's messages in order. They are handled even if this future is dropped.
    pub async fn publish(&self, id: PollId, messages: Vec<PollMessage>) -> PublishAnswer {
        let Some(worker) = self.worker_of(id) else { return PublishAnswer::Gone };
        let Some(permit) = worker.request_permit().await else { return PublishAnswer::Gone };
        let (answer, answered) = oneshot::channel();
        worker.send_command(Command::Poll(id, PollRequest::Publish(messages, answer, permit)));
        answered.await.unwrap_or(PublishAnswer::Gone)
    }

    fn worker_of(&self, id: PollId) -> Option<&Arc<Shared>> {
        self.workers.get(usize::from(id.worker))
    }
}

impl Turn<'_> {
    pub(super) fn poll_request(&mut self, id: PollId, request: PollRequest) {
        let Some(&key) = self.phoenix.polls.get(&id) else { return refuse(request) };
        if !self.worker.is_open(key) {
            return refuse(request);
        }
        let now = self.worker.now();
        let Some(link) = self.worker.custom_link::<PollLink>(key) else { return };
        match request {
            PollRequest::Wait(reply, permit) => {
                drop(permit);
                link.wait(reply, now);
                self.worker.write_soon(key);
            }
            PollRequest::Publish(messages, answer, permit) => {
                drop(permit);
                let answered = catch_panic(|| self.publish(key, messages)).unwrap_or_else(|panic| {
                    self.worker.connection_crashed(key, &panic);
                    PublishAnswer::Gone
                });
                // An error means that the client has disconnected. Its messages were handled anyway.
                let _ = answer.send(answered);
            }
            PollRequest::WaitEnded => {
                link.wait_ended(now);
                self.worker.write_soon(key);
            }
            PollRequest::ReturnBatch(messages, number) => {
                link.take_back(messages, number);
                self.worker.write_soon(key);
            }
        }
    }

    fn publish(&mut self, key: usize, messages: Vec<PollMessage>) -> PublishAnswer {
        point(Unit::Poll, || self.socket(key).map_or(String::new(), |socket| socket.info.peer.to_string()));
        for message in messages {
            if !self.worker.is_open(key) || !self.worker.take_messages(key, 1) {
                return PublishAnswer::Gone;
            }
            let Some(format) = self.socket(key).map(|socket| socket.info.format) else { return PublishAnswer::Gone };
            let decoded = match message {
                PollMessage::Text(text) if simdutf8::basic::from_utf8(&text).is_err() => {
                    Err(DecodeError::Utf8 { field: "the text" })
                }
                PollMessage::Text(text) => format.decode_text(&text),
                PollMessage::Binary(data) => format.decode_binary(&data),
            };
            let malformed = decoded.is_err();
            self.handle_decoded(key, decoded);
            if malformed {
                return PublishAnswer::Malformed;
            }
        }
        PublishAnswer::Taken
    }
}

/// Answers a request whose session does not exist.
fn refuse(request: PollRequest) {
    // Send errors mean that the request has ended and needs no response.
    match request {
        PollRequest::Wait(reply, _) => drop(reply.send(PollReply::Gone)),
        PollRequest::Publish(_, answer, _) => drop(answer.send(PublishAnswer::Gone)),
        PollRequest::ReturnBatch(messages, _) => {
            tickwire_pubsub::metrics::dropped(crate::metrics::POLL_LOST, messages.len() as u64);
        }
        PollRequest::WaitEnded => {}
    }
}
