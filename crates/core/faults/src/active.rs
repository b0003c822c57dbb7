//! The mutation that is active on this thread.

use std::{any::TypeId, cell::Cell};

use crate::MutationKind;

thread_local! {
    static ACTIVE: Cell<Option<(TypeId, usize)>> = const { Cell::new(None) };
}

/// Keeps a mutation active on this thread until it is dropped.
#[derive(Debug)]
#[must_use = "dropping it ends the mutation"]
pub struct ActiveMutation(());

/// Activates a mutation for all nodes that run on this thread.
pub fn mutate<M: MutationKind>(mutation: M) -> ActiveMutation {
    ACTIVE.set(Some((TypeId::of::<M>(), mutation.index())));
    ActiveMutation(())
}

impl Drop for ActiveMutation {
    fn drop(&mut self) {
        ACTIVE.set(None);
    }
}

/// Whether a mutation is active on this thread.
#[must_use]
pub fn mutated<M: MutationKind>(mutation: M) -> bool {
    ACTIVE.get().is_some_and(|active| active == (TypeId::of::<M>(), mutation.index()))
}
