//! Catches panics, so that one client's requests cannot end a worker.

use std::{any::Any, panic::AssertUnwindSafe};

/// Calls code that may panic. Callers discard the state that a panicking call may have left inconsistent.
///
/// # Errors
/// If the call panics; the error is the panic message.
pub fn catch_panic<T>(call: impl FnOnce() -> T) -> Result<T, String> {
    std::panic::catch_unwind(AssertUnwindSafe(call)).map_err(|panic| panic_message(&*panic))
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("a panic without a message").to_owned()
}
