//! Items that only the crates of Tickwire use. They may change in any release.

pub use crate::{
    lag::{Lag, PeerClock},
    mirror::{mirrored_halt, set_late},
    notice::{CoreNotice, Mark, SendLimits, SiteNotice},
    receipt::{last_sent_us, queue_of, with_last_sent},
    sender::{FrameSender, Next, ReceivedBytes},
    uplinks::{HEARTBEAT_MAX, silence_max, with_heartbeat},
};
