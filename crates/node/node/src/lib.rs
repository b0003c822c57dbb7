//! A running node: the parts that it consists of, the protocols through which clients reach them, the admin port, and
//! the interface through which extensions add to all three.

#![allow(missing_docs, missing_debug_implementations, reason = "only the crates of a node use these items")]

pub mod extension;
mod node;
pub mod operate;
pub mod protocols;

pub use self::node::{Core, CoreParts, Node, NodeParts};
