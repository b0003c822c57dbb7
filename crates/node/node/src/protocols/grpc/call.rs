//! Deadlines and metrics of calls.

use std::{
    panic::AssertUnwindSafe,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicI32, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use ::metrics::counter;
use axum::http::HeaderMap;
use futures_util::{FutureExt as _, Stream};
use tickwire_faults::{Unit, point};
use tickwire_runtime::metrics;
use tokio::time::{Instant, Sleep};
use tonic::{Code, Response, Status};

use super::{Answers, error::GrpcError};

/// A running call. The call is counted when its last clone is dropped, as cancelled unless another end was recorded.
#[derive(Debug, Clone)]
pub struct Call(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    method: &'static str,
    deadline: Option<Instant>,
    ended: AtomicI32,
}

impl Call {
    pub fn begin(method: &'static str, headers: &HeaderMap) -> Self {
        let timeout = headers.get("grpc-timeout").and_then(|value| timeout(value.as_bytes()));
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        Self(Arc::new(Inner { method, deadline, ended: AtomicI32::new(Code::Cancelled as i32) }))
    }

    /// Waits for the deadline of the call, or forever if it has none.
    pub async fn deadline(&self) {
        match self.0.deadline {
            Some(deadline) => tokio::time::sleep_until(deadline).await,
            None => std::future::pending().await,
        }
    }

    /// A timer for the deadline of the call, if it has one.
    pub fn timer(&self) -> Option<Pin<Box<Sleep>>> {
        self.0.deadline.map(|deadline| Box::pin(tokio::time::sleep_until(deadline)))
    }

    /// Runs `work` until the deadline. The deadline can interrupt it at any `await`.
    pub async fn with_deadline<T>(&self, work: impl Future<Output = Result<T, GrpcError>>) -> Result<T, GrpcError> {
        tokio::select! {
            done = work => done,
            () = self.deadline() => Err(GrpcError::deadline()),
        }
    }

    /// Runs the method and turns a panic in it into an internal error.
    pub async fn run<E: Send + 'static>(
        self,
        work: impl Future<Output = Result<Answers<E>, GrpcError>>,
    ) -> Result<Response<Answers<E>>, Status> {
        let method = self.0.method;
        let answered = AssertUnwindSafe(async {
            point(Unit::Call, || method);
            work.await
        });
        let answered = answered.catch_unwind().await.unwrap_or_else(|_| Err(GrpcError::internal()));
        match answered {
            Ok(answers) => Ok(Response::new(Box::pin(CountedResponses { answers, call: self }))),
            Err(error) => {
                let status = Status::from(error);
                self.ended(status.code());
                Err(status)
            }
        }
    }

    fn ended(&self, code: Code) {
        self.0.ended.store(code as i32, Ordering::Relaxed);
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        let code = label(Code::from_i32(self.ended.load(Ordering::Relaxed)));
        counter!(metrics::GRPC_REQUESTS, "method" => self.method, "code" => code).increment(1);
    }
}

/// Records in the call how its stream of responses ended. If the client disconnects, they are dropped and the call
/// counts as cancelled.
struct CountedResponses<E> {
    answers: Answers<E>,
    call: Call,
}

impl<E> Stream for CountedResponses<E> {
    type Item = Result<E, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let polled = AssertUnwindSafe(|| self.answers.as_mut().poll_next(context));
        let next =
            std::panic::catch_unwind(polled).unwrap_or_else(|_| Poll::Ready(Some(Err(GrpcError::internal().into()))));
        match &next {
            Poll::Ready(None) => self.call.ended(Code::Ok),
            Poll::Ready(Some(Err(status))) => self.call.ended(status.code()),
            Poll::Ready(Some(Ok(_))) | Poll::Pending => {}
        }
        next
    }
}

/// Parses `grpc-timeout`: at most eight digits and a unit. A malformed value is ignored.
fn timeout(value: &[u8]) -> Option<Duration> {
    const DIGITS_MAX: usize = 8;
    let (unit, digits) = value.split_last()?;
    if digits.is_empty() || digits.len() > DIGITS_MAX || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let number: u64 = std::str::from_utf8(digits).ok()?.parse().ok()?;
    Some(match unit {
        b'H' => Duration::from_secs(number * 3_600),
        b'M' => Duration::from_secs(number * 60),
        b'S' => Duration::from_secs(number),
        b'm' => Duration::from_millis(number),
        b'u' => Duration::from_micros(number),
        b'n' => Duration::from_nanos(number),
        _ => return None,
    })
}

/// The label of a code.
fn label(code: Code) -> &'static str {
    match code {
        Code::Ok => "ok",
        Code::Cancelled => "cancelled",
        Code::InvalidArgument => "invalid_argument",
        Code::DeadlineExceeded => "deadline_exceeded",
        Code::NotFound => "not_found",
        Code::PermissionDenied => "permission_denied",
        Code::Unauthenticated => "unauthenticated",
        Code::ResourceExhausted => "resource_exhausted",
        Code::Unavailable => "unavailable",
        Code::Unimplemented => "unimplemented",
        Code::Internal => "internal",
        _ => "other",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_has_digits_and_a_unit() {
        for (text, expected) in [
            ("1H", Some(Duration::from_secs(3_600))),
            ("2M", Some(Duration::from_secs(120))),
            ("99999999S", Some(Duration::from_secs(99_999_999))),
            ("250m", Some(Duration::from_millis(250))),
            ("7u", Some(Duration::from_micros(7))),
            ("0n", Some(Duration::ZERO)),
            ("100000000S", None),
            ("S", None),
            ("", None),
            ("1", None),
            ("-1S", None),
            ("+1S", None),
            ("1.5S", None),
            ("1 S", None),
            ("1s", None),
            ("1é", None),
        ] {
            assert_eq!(timeout(text.as_bytes()), expected, "{text}");
        }
    }
}
