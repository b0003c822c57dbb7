//! What time it is, when to try again, and how often something may happen.
//!
//! [`Backoff`] computes the pauses between attempts, [`RateLimit`] decides whether one more event fits into a rate, and [`PauseDetector`] notices that
//! the whole node was paused. All are pure: randomness is an argument, and so is the time, which callers read from a [`Clock`].

mod backoff;
mod clock;
mod pause;
mod rate_limit;
mod throttle;
mod units;
pub use backoff::Backoff;
pub use clock::{Clock, Moment, clock_lead, event_us};
pub use pause::PauseDetector;
pub use rate_limit::RateLimit;
pub use throttle::{Throttle, ThrottleByCode};
pub use units::{is_ambiguous_size, parse_duration, parse_size, show_duration, show_size};
