//! When to try again, and how often something may happen.
//!
//! [`Backoff`] computes the pauses between attempts, [`RateLimit`] decides whether one more event fits into a rate, and [`PauseDetector`] notices that
//! the whole node was paused. All are pure: time and randomness are arguments.

mod backoff;
mod pause;
mod rate_limit;
mod throttle;
mod units;
pub use backoff::Backoff;
pub use pause::PauseDetector;
pub use rate_limit::RateLimit;
pub use throttle::{Throttle, ThrottleByCode};
pub use units::{is_ambiguous_size, parse_duration, parse_size, show_duration, show_size};
