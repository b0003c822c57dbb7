//! Waiting for a condition instead of sleeping for a fixed time.

use std::{future::Future, time::Duration};

use tokio::time::Instant;

/// How long a test waits for a condition. Long, because a busy machine must not fail a test.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// The pause between two checks.
const PAUSE: Duration = Duration::from_millis(10);

/// Waits until `look` returns a value.
///
/// # Panics
/// If it returns none within `PATIENCE`.
pub async fn eventually<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(value) = look().await {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out after {PATIENCE:?}: {what}");
        tokio::time::sleep(PAUSE).await;
    }
}

/// Waits until a condition holds, and returns whether it does. For callers that print the actual state when it does not.
pub async fn eventually_or(mut look: impl AsyncFnMut() -> bool) -> bool {
    let deadline = Instant::now() + PATIENCE;
    while !look().await {
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(PAUSE).await;
    }
    true
}

/// Waits for a future that must complete soon.
///
/// # Panics
/// If it does not complete within `PATIENCE`.
pub async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(PATIENCE, future).await {
        Ok(value) => value,
        Err(_) => panic!("timed out after {PATIENCE:?}: {what}"),
    }
}
