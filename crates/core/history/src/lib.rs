//! The rules by which the nodes of a cluster save, load, read and expire bars. The server and the simulator both run them.
//!
//! docs/design/bars.md#a-save-adds-to-the-stored-bars explains why the rules are safe.
#![allow(clippy::missing_errors_doc, reason = "every error is that of a store or of another node")]

mod acquisition;
pub mod charts;
mod expired;
pub mod keys;
pub mod metrics;
mod reading;
mod recent_rows;
mod retention;
mod saving;
mod union;
mod unread;
mod wire;

pub use self::{
    acquisition::{Acquisition, Extent, Host},
    reading::{StoredHistory, query_for_stores, read_history},
    recent_rows::Row,
    retention::{Lifetime, SavedSymbols, Search, expire},
    saving::SeriesSaves,
    union::{BarChanges, add_rows, as_archived, save_changes},
    wire::ReadRecentRows,
};
