//! The protocols by which clients, devices, sites and feeds reach a node.

pub(crate) mod feeds;
pub(crate) mod grpc;
pub(crate) mod http;
pub(crate) mod listener;
pub(crate) mod phoenix;
pub(crate) mod problem;
mod publish;
