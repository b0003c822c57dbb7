//! Items for the other crates of Tickwire. They may change in any version.

pub use crate::traffic::Traffic;
