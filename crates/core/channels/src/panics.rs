//! Catches panics of application code. Futures can panic when they are polled and when they are dropped.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll},
};

use futures_util::future::BoxFuture;
use metrics::counter;
use tickwire_workers::catch_panic;

use crate::metrics as names;

/// Resolves to the output of a future, or to the message of its panic. The future is dropped as soon as it has ended. If the drop panics, that
/// counts as the future's panic. Dropping this type never panics.
pub(crate) struct CatchPanic<T>(Option<BoxFuture<'static, T>>);

impl<T> CatchPanic<T> {
    pub(crate) fn new(future: BoxFuture<'static, T>) -> Self {
        Self(Some(future))
    }

    fn discard(&mut self) -> Result<(), String> {
        let future = self.0.take();
        catch_panic(|| drop(future))
    }
}

impl<T> Future for CatchPanic<T> {
    type Output = Result<T, String>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<T, String>> {
        let Some(future) = self.0.as_mut() else {
            return Poll::Ready(Err("the future was polled after its end".to_owned()));
        };
        let outcome = match catch_panic(|| future.as_mut().poll(context)) {
            Ok(Poll::Pending) => return Poll::Pending,
            Ok(Poll::Ready(value)) => Ok(value),
            Err(panic) => Err(panic),
        };
        Poll::Ready(match (outcome, self.discard()) {
            (Ok(value), Err(panic)) => {
                let _ = catch_panic(|| drop(value));
                Err(panic)
            }
            (outcome, _) => outcome,
        })
    }
}

impl<T> Drop for CatchPanic<T> {
    fn drop(&mut self) {
        if self.discard().is_err() {
            counter!(names::CHANNEL_CRASHES).increment(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Panics when it is dropped.
    struct PanicOnDrop;

    impl Drop for PanicOnDrop {
        fn drop(&mut self) {
            panic!("panic on drop");
        }
    }

    #[tokio::test]
    async fn panics_on_poll_and_on_drop_are_returned_as_errors() {
        assert_eq!(CatchPanic::new(Box::pin(async { 7 })).await, Ok(7));
        let polled = CatchPanic::<()>::new(Box::pin(async { panic!("when polled") })).await;
        assert_eq!(polled, Err("when polled".to_owned()));
        let panic_on_drop = PanicOnDrop;
        let dropped = CatchPanic::new(Box::pin(async move {
            let _bomb = panic_on_drop;
        }));
        assert_eq!(dropped.await, Err("panic on drop".to_owned()));
        let panic_on_drop = PanicOnDrop;
        drop(CatchPanic::new(Box::pin(async move { drop(panic_on_drop) })));
        assert!(CatchPanic::new(Box::pin(async { PanicOnDrop })).await.map(std::mem::forget).is_ok());
    }
}
