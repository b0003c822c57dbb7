//! The mutation that is active on this thread.

use std::cell::Cell;

use crate::{AttractionMutation, MeshMutation, Mutation};

thread_local! {
    static ACTIVE: Cell<Option<Mutation>> = const { Cell::new(None) };
    static ACTIVE_IN_MESH: Cell<Option<MeshMutation>> = const { Cell::new(None) };
    static ACTIVE_IN_ATTRACTION: Cell<Option<AttractionMutation>> = const { Cell::new(None) };
}

/// Keeps a mutation active on this thread until it is dropped.
#[derive(Debug)]
#[must_use = "dropping it ends the mutation"]
pub struct ActiveMutation(());

/// Activates a mutation for all nodes that run on this thread.
pub fn mutate(mutation: Mutation) -> ActiveMutation {
    ACTIVE.set(Some(mutation));
    ActiveMutation(())
}

/// Activates a mutation of the mesh for all nodes that run on this thread.
pub fn mutate_mesh(mutation: MeshMutation) -> ActiveMutation {
    ACTIVE_IN_MESH.set(Some(mutation));
    ActiveMutation(())
}

/// Activates a mutation of the rules for attracted symbols on this thread.
pub fn mutate_attraction(mutation: AttractionMutation) -> ActiveMutation {
    ACTIVE_IN_ATTRACTION.set(Some(mutation));
    ActiveMutation(())
}

impl Drop for ActiveMutation {
    fn drop(&mut self) {
        ACTIVE.set(None);
        ACTIVE_IN_MESH.set(None);
        ACTIVE_IN_ATTRACTION.set(None);
    }
}

/// Whether a mutation is active on this thread.
#[must_use]
pub fn mutated(mutation: Mutation) -> bool {
    ACTIVE.get() == Some(mutation)
}

/// Whether a mutation of the mesh is active on this thread.
#[must_use]
pub fn mesh_mutated(mutation: MeshMutation) -> bool {
    ACTIVE_IN_MESH.get() == Some(mutation)
}

/// Whether this mutation of the rules for attracted symbols is active on this thread.
#[must_use]
pub fn attraction_mutated(mutation: AttractionMutation) -> bool {
    ACTIVE_IN_ATTRACTION.get() == Some(mutation)
}
