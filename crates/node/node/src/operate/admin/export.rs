//! `GET /store/export`: a backup of the store of a running node.

use std::sync::Arc;

use axum::{
    body::Body,
    extract::{Query, State, rejection::QueryRejection},
    http::{StatusCode, header},
    response::{IntoResponse as _, Response},
};
use serde::Deserialize;
use tickwire_storage::stored_data::export_stream;

use crate::{operate::observe::AdminState, protocols::problem::HttpProblem};

#[derive(Debug, Deserialize)]
pub(super) struct ExportParams {
    /// Exports the store as it is, which also works if it accepts no changes.
    #[serde(default)]
    saved_only: bool,
}

pub(super) async fn download(
    State(state): State<Arc<AdminState>>,
    params: Result<Query<ExportParams>, QueryRejection>,
) -> Result<Response, HttpProblem> {
    let Query(params) = params.map_err(|error| HttpProblem::bad_request("invalid_params", error.body_text()))?;
    let store = state.persistence.store().ok_or_else(|| {
        HttpProblem::not_found("no_store", "The node has no store, or has not opened it yet; see store.kind.")
    })?;
    if !params.saved_only {
        state.persistence.flush_writers().await.map_err(|cause| {
            let detail = format!(
                "The export would lack recent data, because {cause}. To export what is stored, pass --saved-only or ?saved_only=true."
            );
            HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, "store_unavailable", "The store is behind", detail)
        })?;
    }
    let headers = [(header::CONTENT_TYPE, "application/x-ndjson"), (header::CACHE_CONTROL, "no-store")];
    Ok((headers, Body::from_stream(export_stream(store))).into_response())
}
