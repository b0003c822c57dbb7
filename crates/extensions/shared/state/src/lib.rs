//! State that several clients change at the same time, without I/O.
//!
//! A [`Log`] is one topic on one node. The home node gives changes their order, and the other nodes follow it. Its content is a [`Fold`]:
//! [`Records`] keeps JSON values by key, and [`SharedDocument`] a document of Yjs with its cursors. An [`EventSchedule`] puts the events
//! and replies for the clients of a node in order.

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
mod unstable;
pub use change::{Action, Change, ChangeError, ChangeRequest, Key, KeyRule, Limits, Operation, Patch, Writer};
pub use document::{
    DocumentChange, DocumentPart, DocumentRefusal, Edit, Recorded, SharedDocument, UnsavedDocument, Whole,
};
pub use fold::{Accepted, Fold};
pub use log::{Answer, Clock, Confirmation, Log, Output, Placement, Request, Submission, Ticket, Update};
pub use mutation::StateMutation;
pub use numbering::Numbering;
pub use recent::ChangeId;
pub use record::{Content, Field, Json, Record, Version};
pub use records::{Records, RecordsPart, Refusal};
pub use schedule::EventSchedule;

