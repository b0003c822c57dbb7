//! `Idempotency-Key`: does something once, however often the request is repeated.

use std::time::Duration;

use axum::{
    http::{HeaderMap, HeaderValue, StatusCode},
    response::Response,
};
use tickwire_auth::Principal;
use tickwire_runtime::idempotency::{Claim, KEY_BYTES_MAX, Key};

use crate::{Node, protocols::problem::HttpProblem};

/// The result of a request that may be a duplicate.
pub enum Once<T> {
    /// It was done now.
    First(T),
    /// It was done before.
    Repeated,
}

/// Does something, once for each `Idempotency-Key`. If it fails, a retry does it again. `fingerprint` identifies the
/// content of the request, and `lasts` is the longest that the action can take.
pub async fn once<T>(
    state: &Node,
    headers: &HeaderMap,
    principal: &Principal,
    fingerprint: [u8; 32],
    lasts: Duration,
    action: impl AsyncFnOnce() -> Result<T, HttpProblem>,
) -> Result<Once<T>, HttpProblem> {
    let Some(key) = idempotency_key(headers, principal)? else {
        return action().await.map(Once::First);
    };
    let claimed = state.idempotency.claim(key, fingerprint, lasts).await;
    match claimed.claim {
        Claim::First => {
            let done = action().await;
            state.idempotency.finish(claimed, done.is_ok());
            done.map(Once::First)
        }
        Claim::Done => Ok(Once::Repeated),
        Claim::UnderWay => Err(HttpProblem::new(
            StatusCode::CONFLICT,
            "idempotency_under_way",
            "The first request is still running",
            "A request with this Idempotency-Key has not been answered yet; try again in a moment.",
        )),
        Claim::Different => Err(HttpProblem::new(
            StatusCode::CONFLICT,
            "idempotency_key_reused",
            "The Idempotency-Key belongs to another request",
            "This Idempotency-Key was used with another topic, event or payload; use a new key for each new request.",
        )),
    }
}

/// Marks the response to a duplicate request.
pub fn replayed(mut response: Response) -> Response {
    response.headers_mut().insert("idempotent-replayed", HeaderValue::from_static("true"));
    response
}

/// The value of the header, with its sender.
pub fn idempotency_key(headers: &HeaderMap, principal: &Principal) -> Result<Option<Key>, HttpProblem> {
    let mut values = headers.get_all("idempotency-key").iter();
    let Some(value) = values.next() else { return Ok(None) };
    let is_key =
        |key: &&str| (1..=KEY_BYTES_MAX).contains(&key.len()) && key.bytes().all(|byte| byte.is_ascii_graphic());
    let key = value.to_str().ok().filter(is_key).filter(|_| values.next().is_none());
    let key = key.ok_or_else(|| {
        let detail = format!(
            "Expected one Idempotency-Key header with 1 to {KEY_BYTES_MAX} visible ASCII characters and no space, such as a UUID."
        );
        HttpProblem::bad_request("invalid_idempotency_key", detail)
    })?;
    Ok(Some(Key { owner: principal.identity().credential(), key: key.to_owned() }))
}
