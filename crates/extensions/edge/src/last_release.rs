//! What is sent only because 0.7.0 needs it.

/// Without an internal rule of this name, an edge node of 0.7.0 denies public topics to users who have logged in.
pub(crate) const ADDITIVE: &str = "additive";
