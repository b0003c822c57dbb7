//! The rules between nodes.
//!
//! The [`directory`] knows where sessions and subscriptions are. [`handover`] moves a session to the node of its newest connection, and its former
//! holder keeps [`forwarding`] messages until a barrier shows that nothing more is on its way there. Messages for nodes that are away wait in [`missed`], and
//! [`catch_up`] gets them.

mod announcements;
mod catch_up;
mod directory;
mod drain;
mod forwarding;
mod handover;
mod links;
mod missed;
mod requests;
pub(crate) mod wire;

pub(crate) use self::{
    directory::DirectoryKey,
    handover::{Gathered, Settled},
    links::{ANSWER_TIMEOUT, Cluster},
    requests::{Answer, Request, WireMessage},
};
