//! What only the crates of Tickwire share. It may change in any release.

pub use crate::relay::fill_status;
