//! Reads certificate authorities and key files, and sets up TLS for outbound connections. It has no stable interface.

mod authorities;
mod client;
mod files;
mod hosts;
mod unstable;
pub use self::unstable::*;
