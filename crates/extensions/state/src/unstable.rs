//! Items that only the crates of Tickwire use. They may change in any release.

pub use crate::records::{check_change, unsaved_records};
