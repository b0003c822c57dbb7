//! Catches panics, so that one client's requests cannot end a worker.

use std::panic::AssertUnwindSafe;

use tickwire_faults::panic_message;

/// Calls code that may panic. Callers discard the state that a panicking call may have left inconsistent.
///
/// # Errors
/// If the call panics; the error is the panic message.
pub fn catch_panic<T>(call: impl FnOnce() -> T) -> Result<T, String> {
    std::panic::catch_unwind(AssertUnwindSafe(call)).map_err(|panic| panic_message(&*panic))
}
