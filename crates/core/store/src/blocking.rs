//! Runs work that blocks.

use crate::StoreError;

/// Runs `job` on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    job: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    match tokio::task::spawn_blocking(job).await {
        Ok(result) => result,
        Err(error) => Err(StoreError::Unavailable { place: "the runtime".to_owned(), reason: error.to_string() }),
    }
}
