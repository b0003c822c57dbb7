//! Items that only the crates of Tickwire use. They may change in any release.

pub use crate::{encoding::BATCH_ENCODING, shortcut::deliver_on_runtime};
