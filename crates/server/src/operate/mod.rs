//! The admin port, and the views and commands of operators.

pub(crate) mod admin;
pub(crate) mod observe;
