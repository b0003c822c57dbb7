//! The protocols by which clients, devices, edge nodes and feeds reach a node.

pub mod feeds;
pub mod grpc;
pub mod http;
pub mod listener;
pub mod phoenix;
pub mod problem;
mod publish;
