//! The way in which all doors read topics.

pub(crate) mod followed;
pub(crate) mod streams;
