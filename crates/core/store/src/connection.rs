//! The connection to a server.

use std::time::Duration;

use tokio::{sync::Mutex, time::timeout};

use crate::StoreError;

/// The longest wait for an answer.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// A connection that is opened when it is needed, and replaced after a failure. One request at a time uses it.
#[derive(Debug)]
pub(crate) struct Reconnecting<C> {
    open: Mutex<Option<C>>,
}

/// An open connection.
pub(crate) trait Connection: Sized {
    /// Returns false if the server is known to have closed the connection.
    async fn is_open(&self) -> bool;
}

impl<C> Default for Reconnecting<C> {
    fn default() -> Self {
        Self { open: Mutex::new(None) }
    }
}

impl<C: Connection> Reconnecting<C> {
    /// Runs `request`. If it fails, is late or is cancelled, the connection may be in the middle of an answer. So it is closed.
    pub(crate) async fn run<T>(
        &self,
        place: &str,
        connect: impl AsyncFnOnce() -> Result<C, StoreError>,
        request: impl AsyncFnOnce(&mut C) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let mut slot = self.open.lock().await;
        let mut connection = match slot.take() {
            Some(connection) if connection.is_open().await => connection,
            _ => answer(place, connect()).await?,
        };
        let result = answer(place, request(&mut connection)).await?;
        *slot = Some(connection);
        Ok(result)
    }
}

async fn answer<T>(place: &str, answer: impl Future<Output = Result<T, StoreError>>) -> Result<T, StoreError> {
    timeout(ANSWER_TIMEOUT, answer).await.unwrap_or_else(|_| {
        let reason = format!("no answer within {} s", ANSWER_TIMEOUT.as_secs());
        Err(StoreError::Unavailable { place: place.to_owned(), reason })
    })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::FutureExt;

    use super::*;

    struct Numbered(u32);

    impl Connection for Numbered {
        async fn is_open(&self) -> bool {
            self.0 != 4
        }
    }

    /// Runs a request that returns the number of its connection, and then `end`.
    async fn run(
        connections: &Reconnecting<Numbered>,
        opened: &Cell<u32>,
        end: impl Future<Output = Result<(), StoreError>>,
    ) -> Result<u32, StoreError> {
        let connect = async || Ok(Numbered(opened.replace(opened.get() + 1) + 1));
        let request = async |connection: &mut Numbered| end.await.map(|()| connection.0);
        connections.run("a server", connect, request).await
    }

    #[tokio::test(start_paused = true)]
    async fn connection_is_replaced_only_after_a_failure() {
        let (connections, opened) = (Reconnecting::default(), Cell::new(0));
        let run = |end| run(&connections, &opened, end);
        let works = || async { Ok(()) }.boxed();
        assert_eq!([run(works()).await, run(works()).await], [Ok(1), Ok(1)]);

        let error = StoreError::KeyTooLong(9);
        assert_eq!(run(async { Err(StoreError::KeyTooLong(9)) }.boxed()).await, Err(error));
        assert_eq!(run(works()).await, Ok(2));

        let late = run(std::future::pending().boxed()).await.unwrap_err();
        assert_eq!(late.to_string(), "a server: no answer within 30 s");
        assert_eq!(run(works()).await, Ok(3));

        // The answer to a request that its caller no longer waits for must not reach the next request.
        assert!(timeout(Duration::from_secs(1), run(std::future::pending().boxed())).await.is_err());
        assert_eq!(run(works()).await, Ok(4));

        // The server has closed this connection.
        assert_eq!(run(works()).await, Ok(5));
    }
}
