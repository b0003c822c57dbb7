//! Items that only the crates of Tickwire use. They may change in any release.

pub use tickwire_channels::json::canonical as canonical_json;
pub use tickwire_pubsub::unstable::align_ticks;

pub use crate::storage::stored_data::{ExportSummary, check_export_syntax, verify_export};
