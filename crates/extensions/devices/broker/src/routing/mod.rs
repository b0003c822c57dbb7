//! The way of a message from its publisher to the sessions of all nodes.

mod commands;
mod groups;
mod publication;
mod retention;
mod route;
mod users;

pub(crate) use self::{
    commands::{Command, Devices},
    groups::{Group, GroupChoice, GroupKeys, GroupRole},
    publication::{Origin, Sending},
    retention::RecentlyRetained,
    route::Routed,
};
pub use self::{
    commands::{CommandOutcome, is_device_name, time_left},
    publication::{Published, Refusal},
    users::UserDelivery,
};
