//! The rules of delayed data. The ticks of live symbols wait in the tick log until their delay has passed, and are then
//! published for the delayed copies of these symbols.
//!
//! - For each delay, a [`DelayReader`] reads the log a little ahead. [`CopyRecords`] turns the ticks into records for
//!   the copies, and a [`DelayQueue`] decides when each is due.
//! - [`AbsentLogs`] tells which copies may lack ticks, because a node has left with its log.
//! - [`WaitingTicks`] and [`Inheritance`] move the waiting ticks of a draining node to another node.

mod absences;
mod handover;
mod queue;
mod reader;
mod records;

pub use self::{
    absences::{AbsentLogs, LogState},
    handover::{Inheritance, WaitingTicks},
    queue::{DelayQueue, DelayedTick, TickPlace},
    reader::DelayReader,
    records::{CopyRecords, LoggedTick, Losses},
};

tickwire_faults::mutations! {
    /// A deliberate bug in how nodes repeat their ticks for delayed symbols. The simulator must find each of them.
    DelayMutation:

    /// A tick is due by the time of its publisher.
    DueByPublisherTime,
    /// The new owner of a symbol does not wait for the ticks in the log of the former one.
    FormerLogOvertaken,
    /// A node that has not read its log far enough says that it has no earlier ticks.
    UnreadTicksIgnored,
    /// The saved position is that of the reader, which is ahead of the published ticks.
    CursorFollowsReader,
    /// Bars get no gap although a node is away with their ticks.
    AbsenceUnmarked,
}
