//! A client on a document. The rules are the same for all client libraries.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tickwire_market::Answer;
use tickwire_runtime::telemetry;
use tickwire_state::{DocumentChange, DocumentRefusal, Edit, Writer};
use tickwire_yjs::{DecodeError, Message, StateVector, SyncMessage, Update, UpdateError};

use super::DocGuard;
use crate::{replication::SubmitError, settings::DocConfig};

/// A client on a document. Its cursors end with it.
#[derive(Debug)]
pub(crate) struct DocSession {
    pub(crate) guard: DocGuard,
    pub(crate) rule: Arc<DocConfig>,
    pub(crate) writer: Arc<Writer>,
    pub(crate) has_cursors: bool,
    /// Whether an edit was refused because the document was full. Later edits build on it and would be invisible to
    /// others, so the server asks the client for everything that it lacks.
    pub(crate) lacks_edits: Arc<AtomicBool>,
}

/// The reaction to a message of a client.
pub(crate) enum Reaction {
    /// Messages for the client.
    Send(Vec<Vec<u8>>),
    /// Messages for the client that a compute thread has yet to produce.
    SendLater(BoxFuture<'static, Vec<Vec<u8>>>),
    /// The result of a change.
    Changed(Answer<Result<(), DocProblem>>),
    /// A read-only client has sent content that the server lacks. That is no error, because the libraries send their
    /// whole copy whenever they connect.
    Ignored,
}

/// Why a message was refused: a stable code and a description.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DocProblem {
    pub(crate) code: String,
    pub(crate) message: String,
}

impl DocProblem {
    fn new(code: &'static str, message: impl Into<String>) -> Self {
        let problem = Self { code: code.to_owned(), message: message.into() };
        telemetry::refused(code, "change of a document refused", &problem.message);
        problem
    }

    /// Whether the same request may succeed in a moment.
    pub(super) fn is_temporary(&self) -> bool {
        matches!(self.code.as_str(), "busy" | "home_timeout" | "too_many_documents")
    }
}

impl From<DecodeError> for DocProblem {
    fn from(error: DecodeError) -> Self {
        Self::new("invalid_message", error.to_string())
    }
}

impl From<UpdateError> for DocProblem {
    fn from(error: UpdateError) -> Self {
        Self::new(error.code(), error.to_string())
    }
}

impl From<SubmitError<DocumentRefusal>> for DocProblem {
    fn from(error: SubmitError<DocumentRefusal>) -> Self {
        match error {
            SubmitError::Refused(DocumentRefusal::Full, _) => {
                Self::new("document_full", "the document has reached its limit; deletions are still possible")
            }
            SubmitError::Refused(DocumentRefusal::Cursors(code, message), _) => {
                telemetry::refused("invalid_cursor", "cursors refused", &message);
                Self { code, message }
            }
            SubmitError::Busy => Self::new("busy", "too many changes are waiting; nothing was changed"),
            SubmitError::NotAtEdge => Self::new("not_at_edge", "an edge node has no documents"),
            SubmitError::Timeout | SubmitError::Unknown(..) => Self::new(
                "home_timeout",
                "the document's leader did not respond in time; the change may have been applied",
            ),
        }
    }
}

impl DocSession {
    /// Handles a message of `y-protocols`.
    pub(crate) fn handle(&mut self, message: Message<'_>, may_write: bool) -> Result<Reaction, DocProblem> {
        let edit = match message {
            Message::Sync(SyncMessage::Step1(known)) => return self.missing(known),
            Message::Sync(SyncMessage::Step2(update)) => {
                let update = Update::check(Bytes::copy_from_slice(update))?;
                // The libraries send all that they have, even if the user may only read.
                if update.is_empty() || (!may_write && self.knows(&update)) {
                    return Ok(Reaction::Changed(Answer::Ready(Ok(()))));
                }
                if !may_write {
                    telemetry::refused(
                        "read_only",
                        "document of a client ignored",
                        &"its token does not allow changes",
                    );
                    return Ok(Reaction::Ignored);
                }
                Edit::Offline(update)
            }
            Message::Sync(SyncMessage::Update(_)) if self.lacks_edits.load(Ordering::Relaxed) => {
                return Ok(Reaction::Send(vec![self.question()]));
            }
            Message::Sync(SyncMessage::Update(update)) => Edit::Update(Update::check(Bytes::copy_from_slice(update))?),
            Message::Awareness(update) => {
                if !self.guard.read(|state| state.log.content().has_news(&self.writer, update)) {
                    return Ok(Reaction::Changed(Answer::Ready(Ok(()))));
                }
                self.has_cursors = true;
                return Ok(Reaction::Changed(self.submit(Edit::Cursors(Bytes::copy_from_slice(update)))));
            }
            Message::QueryAwareness => return Ok(Reaction::Send(self.cursors().into_iter().collect())),
            Message::PermissionDenied(_) | Message::Unknown(_) => return Ok(Reaction::Send(Vec::new())),
        };
        if !may_write {
            return Err(DocProblem::new("read_only", "the token of the client does not allow changes"));
        }
        Ok(Reaction::Changed(self.submit(edit)))
    }

    fn knows(&self, update: &Update) -> bool {
        self.guard.read(|state| state.log.content().document().unknown_part(update).is_none())
    }

    fn submit(&self, edit: Edit) -> Answer<Result<(), DocProblem>> {
        let is_edit = matches!(edit, Edit::Update(_) | Edit::Offline(_));
        let change = DocumentChange { edit, writer: Arc::clone(&self.writer), bytes_max: self.rule.bytes };
        let lacks_edits = Arc::clone(&self.lacks_edits);
        let done = move |result: Result<_, SubmitError<_>>| {
            if is_edit {
                let is_full = matches!(result, Err(SubmitError::Refused(DocumentRefusal::Full, _)));
                lacks_edits.store(is_full, Ordering::Relaxed);
            }
            result.map(drop).map_err(DocProblem::from)
        };
        match self.guard.topics().submit(self.guard.topic(), change, None) {
            Answer::Ready(result) => Answer::Ready(done(result)),
            Answer::Waiting(result) => Answer::Waiting(Box::pin(async move { done(result.await) })),
        }
    }

    /// A sync step 1, which asks the client for everything that the server lacks.
    pub(super) fn question(&self) -> Vec<u8> {
        let known = self.guard.read(|state| state.log.content().document().state_vector().encode());
        Message::Sync(SyncMessage::Step1(&known)).encode()
    }

    fn cursors(&self) -> Option<Vec<u8>> {
        let cursors = self.guard.read(|state| state.log.content().cursors());
        cursors.map(|cursors| Message::Awareness(&cursors).encode())
    }

    /// Responds to a client's sync step 1 with what the client lacks, and sends the server's own step 1.
    fn missing(&self, known: &[u8]) -> Result<Reaction, DocProblem> {
        let known = StateVector::decode(known)?;
        let (updates, snapshot) = self.guard.read(|state| {
            let document = state.log.content().document();
            let updates = document.quick_answer(&known);
            let snapshot = updates.is_none().then(|| document.snapshot());
            (updates, snapshot)
        });
        let rest: Vec<_> = [self.question()].into_iter().chain(self.cursors()).collect();
        let Some(snapshot) = snapshot else {
            return Ok(Reaction::Send(answer(&updates.unwrap_or_default()).chain(rest).collect()));
        };
        let busy = |_| DocProblem::new("busy", "too many documents are being computed; connect again in a moment");
        let missing = self.guard.topics().compute_threads().run(move || snapshot.missing(&known)).map_err(busy)?;
        Ok(Reaction::SendLater(Box::pin(async move {
            let missing = missing.await.unwrap_or_default();
            answer(&[missing]).chain(rest).collect()
        })))
    }
}

/// Sends the first update as the sync step 2 that the client waits for, and the others as ordinary updates.
fn answer(updates: &[Bytes]) -> impl Iterator<Item = Vec<u8>> {
    let nothing = Bytes::from_static(&[0, 0]);
    let (first, later) = updates.split_first().unwrap_or((&nothing, &[]));
    let first = Message::Sync(SyncMessage::Step2(first)).encode();
    let later: Vec<_> = later.iter().map(|update| Message::Sync(SyncMessage::Update(update)).encode()).collect();
    [first].into_iter().chain(later)
}

impl Drop for DocSession {
    fn drop(&mut self) {
        if self.has_cursors {
            // Nobody waits for the result.
            drop(self.submit(Edit::Leave(Bytes::new())));
        }
    }
}
