//! The admin port, and the views and commands of operators.

pub mod admin;
pub mod observe;
