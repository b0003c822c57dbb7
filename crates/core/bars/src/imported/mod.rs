//! Imported bars, a layer that hides the live bars with the same starts. Pure.
//!
//! An import never changes a live bar: folders and nodes can have parts and older versions of it, and their union would undo the change.

mod grid;
mod import;
mod longer;
mod recent;
mod series;
#[cfg(test)]
mod tests;
mod wire;

pub use grid::Grid;
pub use import::{BarImport, ImportCounts, ImportLevel};
pub use longer::merged;
pub use recent::RecentImports;
pub use series::{ImportedRow, ImportedSeries};

tickwire_faults::mutations! {
    /// A deliberate bug in the copies of imported bars. The simulator must find each of them.
    ImportMutation:

    /// A reader takes the copy of a row that arrives last.
    LastCopyWins,
    /// An owner whose clock is behind does not raise the version of a row.
    VersionFromClock,
}
