//! Documents of Yjs as bytes, without I/O.
//!
//! [`Update::check`] reads updates of clients. A [`Document`] keeps the bytes of all updates and compacts them, and
//! [`Awareness`] keeps the cursors. [`Message`] is a message of `y-websocket` and `y-phoenix-channel`, and
//! [`hocuspocus`] has the messages of `@hocuspocus/provider`.

mod awareness;
mod block;
mod content;
mod document;
mod error;
pub mod hocuspocus;
mod json;
mod merge;
mod message;
mod ranges;
mod read;
mod state_vector;
mod update;
mod write;

pub use awareness::{Awareness, AwarenessLimits};
pub use document::{Compacted, Document, Snapshot};
pub use error::{AwarenessError, DecodeError, UpdateError};
pub use message::{Message, SyncMessage};
pub use ranges::ClockRange;
pub use state_vector::StateVector;
pub use update::{ANY_DEPTH_MAX, CLOCK_MAX, Update};
