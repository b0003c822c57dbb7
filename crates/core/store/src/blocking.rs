//! Runs work that blocks.

use std::sync::Arc;

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::{JoinError, JoinSet},
};

use crate::StoreError;

/// Runs `job` on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    job: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    result_of(tokio::task::spawn_blocking(job).await)
}

/// The same, once one of the turns is free. A task waits for it, so a caller that stops polling holds up no other.
/// A caller that gives up takes its waiting job with it, so there are never more of them than callers.
pub(crate) async fn blocking_in_turn<T: Send + 'static>(
    turns: Arc<Semaphore>,
    job: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    let in_turn = |turn| {
        blocking(move || {
            let _turn: Option<OwnedSemaphorePermit> = turn;
            job()
        })
    };
    if let Ok(turn) = Arc::clone(&turns).try_acquire_owned() {
        // The references to the semaphore count the jobs.
        drop(turns);
        return in_turn(Some(turn)).await;
    }

    let mut task = JoinSet::new();
    task.spawn(async move { in_turn(turns.acquire_owned().await.ok()).await });
    result_of(task.join_next().await.expect("the set has a task"))
}

fn result_of<T>(joined: Result<Result<T, StoreError>, JoinError>) -> Result<T, StoreError> {
    match joined {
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
        let taken = turns.try_acquire().unwrap();
        assert!((&mut idle).now_or_never().is_none());
        drop(taken);

        let free_turns = blocking_in_turn(Arc::clone(&turns), move || Ok(turns.available_permits()));
        assert_eq!(free_turns.await.unwrap(), 0);
    }

    #[tokio::test]
    async fn job_stops_waiting_when_its_caller_gives_up() {
        let turns = Arc::new(Semaphore::new(0));
        assert!(blocking_in_turn(Arc::clone(&turns), || Ok(())).now_or_never().is_none());

        tokio::task::yield_now().await;
        assert_eq!(Arc::strong_count(&turns), 1);
    }
}
