//! The rules for shared states and documents, without I/O.
//!
//! A [`Log`] is one topic on one node. The topic's *leader* orders its changes, and the other nodes follow it. The
//! content of a log is a [`Fold`]: [`Records`] keeps JSON values by key, and [`SharedDocument`] a Yjs document with its
//! cursors. An [`EventSchedule`] orders the events and replies for the clients of a node.

mod change;
mod document;
mod fold;
mod log;
mod mutation;
mod numbering;
mod recent;
mod record;
mod records;
mod schedule;

pub use change::{Action, Change, ChangeError, ChangeRequest, Key, KeyRule, Limits, Operation, Patch, Writer};
pub use document::{
    DocumentChange, DocumentPart, DocumentRefusal, Edit, RecordedEdit, SharedDocument, UnsavedDocument, WholeDocument,
};
pub use fold::{Accepted, Fold};
pub use log::{Answer, Clock, Confirmation, Log, Output, Placement, Request, Submission, Ticket, Update};
pub use mutation::StateMutation;
pub use numbering::Numbering;
pub use recent::ChangeId;
pub use record::{Content, Field, Json, Record, Version};
pub use records::{Records, RecordsPart, Refusal};
pub use schedule::EventSchedule;
