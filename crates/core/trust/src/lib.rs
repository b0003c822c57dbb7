//! Reads certificate authorities and key files for the crates of Tickwire. It has no stable interface.

mod authorities;
mod files;
#[doc(hidden)]
pub mod unstable;
