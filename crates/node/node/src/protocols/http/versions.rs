//! The parameter `allow_delayed`, and the refusals that name a delayed copy.

use axum::{
    extract::{FromRequestParts, Query},
    http::request::Parts,
};
use serde::Deserialize;
use serde_json::json;
use tickwire_auth::AuthError;
use tickwire_runtime::telemetry::truncated;
use tickwire_topics::reading::{ALLOW_DELAYED, SymbolRefusal, Version};

use crate::protocols::problem::HttpProblem;

/// States the delay in seconds, for formats that have no place for it.
pub(super) const DELAY: &str = "x-tickwire-delay";

#[derive(Deserialize)]
struct Params {
    allow_delayed: Option<String>,
}

/// Whether a request accepts a delayed copy in place of the symbol that it names.
pub(crate) struct AcceptedVersion(pub Version);

impl<S: Send + Sync> FromRequestParts<S> for AcceptedVersion {
    type Rejection = HttpProblem;

    /// A route can set the default as an extension of the request.
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, HttpProblem> {
        let invalid = |detail: String| HttpProblem::bad_request("invalid_params", detail);
        let Query(params) = Query::<Params>::try_from_uri(&parts.uri).map_err(|error| invalid(error.body_text()))?;
        let Some(text) = params.allow_delayed else {
            return Ok(Self(parts.extensions.get().copied().unwrap_or(Version::Named)));
        };

        Version::parse(&text)
            .map(Self)
            .ok_or_else(|| invalid(format!("{ALLOW_DELAYED} is {:?}, expected true or false.", truncated(&text))))
    }
}

impl From<SymbolRefusal> for HttpProblem {
    fn from(refusal: SymbolRefusal) -> Self {
        let detail = refusal.to_string();
        denied(refusal.cause, detail, refusal.copy.as_ref().map(|copy| copy.as_str()))
    }
}

pub(super) fn denied(cause: AuthError, detail: String, copy: Option<&str>) -> HttpProblem {
    let problem = HttpProblem::denied(&cause.into(), detail);
    match copy {
        Some(copy) => problem.with("copy", json!(copy)),
        None => problem,
    }
}
