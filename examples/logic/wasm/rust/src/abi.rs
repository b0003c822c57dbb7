//! The functions that the node calls. They are the same for every script.

use std::cell::RefCell;

thread_local! {
    /// Holds the call, and then its result. Each replaces the one before, so no call leaks memory.
    static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

#[unsafe(no_mangle)]
extern "C" fn tw_alloc(length: usize) -> *mut u8 {
    BUFFER.with_borrow_mut(|buffer| {
        *buffer = vec![0; length];
        buffer.as_mut_ptr()
    })
}

/// The arguments are not needed, because they describe the buffer of `tw_alloc`.
#[unsafe(no_mangle)]
extern "C" fn tw_call(_address: *const u8, _length: usize) -> u64 {
    BUFFER.with_borrow_mut(|buffer| {
        let failure = |error: serde_json::Error| serde_json::json!({"error": error.to_string()}).to_string();
        *buffer = crate::respond(buffer).unwrap_or_else(failure).into_bytes();
        (buffer.as_ptr() as u64) << 32 | buffer.len() as u64
    })
}
