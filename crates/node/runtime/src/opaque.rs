//! Hides the fields of a large type from the compiler's proofs of `Send` and `Sync`.
//!
//! For each task and handler, the compiler visits every type that can be reached from it, and it does so many times.
//! From a node, that is most of the program. The search ends at a trait object.

use std::{borrow::Borrow, fmt, ops::Deref};

/// A `T` that was proved to be `Send` and `Sync` once. Each access costs an indirect call.
pub struct Opaque<T>(Box<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> From<T> for Opaque<T> {
    fn from(value: T) -> Self {
        Self(Box::new(value))
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;

    fn deref(&self) -> &T {
        (*self.0).borrow()
    }
}

impl<T: fmt::Debug> fmt::Debug for Opaque<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        T::fmt(self, f)
    }
}
