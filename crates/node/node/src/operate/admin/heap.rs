//! `GET /debug/heap`: the code that has allocated memory. Only binaries built by `make heap-profile` have this route,
//! because it slows down every allocation.

use std::time::Duration;

use axum::{
    extract::{Query, rejection::QueryRejection},
    http::{StatusCode, header},
    response::{IntoResponse as _, Response},
};
use serde::Deserialize;
use tokio::sync::Mutex;

use crate::protocols::problem::HttpProblem;

const SECONDS: u64 = 10;
const SECONDS_MAX: u64 = 3_600;

#[derive(Debug, Deserialize)]
pub(super) struct HeapParams {
    /// How long to record.
    seconds: Option<u64>,
}

/// Records all allocations for some time. Returns the profile for the viewer of DHAT.
pub(super) async fn profile(params: Result<Query<HeapParams>, QueryRejection>) -> Result<Response, HttpProblem> {
    /// There can be only one profile at a time.
    static RECORDING: Mutex<()> = Mutex::const_new(());
    let invalid = |detail: String| HttpProblem::bad_request("invalid_params", detail);
    let Query(HeapParams { seconds }) = params.map_err(|error| invalid(error.body_text()))?;
    let seconds = seconds.unwrap_or(SECONDS);
    if !(1..=SECONDS_MAX).contains(&seconds) {
        return Err(invalid(format!("seconds is {seconds}, expected 1 to {SECONDS_MAX}.")));
    }
    let Ok(_recording) = RECORDING.try_lock() else {
        return Err(HttpProblem::busy("Another heap profile is being recorded."));
    };
    let file = std::env::temp_dir().join(format!("tickwire-heap-{}.json", std::process::id()));
    if let Err(error) = std::fs::File::create(&file) {
        let detail = format!("{} cannot be written: {error}. Set TMPDIR to a writable directory.", file.display());
        return Err(HttpProblem::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "profile_unavailable",
            "No place for the profile",
            detail,
        ));
    }
    let profiler = dhat::Profiler::builder().file_name(&file).build();
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    let written = tokio::task::spawn_blocking(move || {
        drop(profiler);
        let profile = std::fs::read(&file);
        // The profile has been read, so a file that cannot be removed does no harm.
        let _ = std::fs::remove_file(&file);
        profile
    });
    let profile = written.await.ok().and_then(Result::ok).ok_or_else(HttpProblem::internal)?;
    Ok(([(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")], profile).into_response())
}
