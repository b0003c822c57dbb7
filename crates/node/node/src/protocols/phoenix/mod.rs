//! The parts of Phoenix sockets that belong to no single kind of topic.

pub mod demo;
pub mod reading;
pub mod renewal;
pub mod versions;
pub mod watchlist;
