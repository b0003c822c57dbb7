//! Items that only the crates of Tickwire use. They may change in any release.

pub use crate::clear_links::EncryptionMutation;
pub use crate::delay::LinkMutation;
pub use crate::folders::{FolderMarks, FolderMutation, FolderRecord, FolderRecords, FolderRegister, MARK_INTERVAL_US};
