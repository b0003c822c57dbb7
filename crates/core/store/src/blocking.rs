//! Runs work that blocks.

use std::sync::Arc;

use tokio::{sync::Semaphore, task::JoinHandle};

use crate::StoreError;

/// Runs `job` on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    job: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    result_of(tokio::task::spawn_blocking(job)).await
}

/// The same, once one of the turns is free. A task waits for it, so a caller that stops polling holds up no other.
#[expect(clippy::disallowed_methods, reason = "the caller waits for the task")]
pub(crate) async fn blocking_in_turn<T: Send + 'static>(
    turns: Arc<Semaphore>,
    job: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    let task = tokio::spawn(async move {
        let _turn = turns.acquire().await;
        blocking(job).await
    });
    result_of(task).await
}

async fn result_of<T>(task: JoinHandle<Result<T, StoreError>>) -> Result<T, StoreError> {
    match task.await {
        Ok(result) => result,
        Err(error) => Err(StoreError::Unavailable { place: "the runtime".to_owned(), reason: error.to_string() }),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn job_holds_its_turn_but_an_idle_caller_does_not() {
        let turns = Arc::new(Semaphore::new(1));
        let mut idle = blocking_in_turn(Arc::clone(&turns), || Ok(())).boxed();
        assert!((&mut idle).now_or_never().is_none());

        let free_turns = blocking_in_turn(Arc::clone(&turns), move || Ok(turns.available_permits()));
        assert_eq!(free_turns.await.unwrap(), 0);
    }
}
