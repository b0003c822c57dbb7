//! Several nodes in one process, linked by a simulated network. The tests of all subsystems use them.

mod life;
mod nodes;

pub(crate) use self::nodes::{ADMIN, Guest, PATIENCE, TestCluster, TestNode, eventually};
