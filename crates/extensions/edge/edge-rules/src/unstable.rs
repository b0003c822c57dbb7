//! Items that only the crates of Tickwire use. They may change in any release.

pub use crate::{
    lag::{Lag, PeerClock},
    notice::{CoreNotice, Mark, SendLimits, SiteNotice},
    receipt::queue_of,
    sender::{FrameSender, Next, ReceivedBytes},
    uplinks::{HEARTBEAT_MAX, silence_max},
    wire::is_hello_without_signs,
};
