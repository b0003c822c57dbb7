//! Items that only the crates of Tickwire use. They may change in any release.

pub use crate::throttle::{Throttle, ThrottleByCode};
pub use crate::units::{is_ambiguous_size, parse_duration, parse_size, show_duration, show_size};
