//! The protocol between the brokers of a cluster.
//!
//! The [`directory`] knows where sessions and subscriptions are. [`handover`] moves a session to the node of its newest
//! connection, and its former holder keeps [`forwarding`] messages until none is in flight to it. Messages for
//! unreachable nodes wait in [`missed`], and [`catch_up`] fetches them.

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
