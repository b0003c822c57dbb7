//! Views of order books: `book:SYMBOL[@DEPTH[@STEP]]`.
//!
//! Each node asks the owners for the views that its own clients follow, and publishes the changed ones. So the work
//! depends on the number of views, not on the number of deltas. `views` decides what to ask and to publish, and
//! `polling` runs it.

mod name;
mod polling;
mod topic_type;
mod views;
mod wire;

pub use self::{
    name::{DEFAULT_DEPTH, DEPTHS, ViewName, parse_step},
    topic_type::BookTopicType,
};

/// The name of the messages.
const EVENT: &str = "book";
