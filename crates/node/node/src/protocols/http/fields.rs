//! `GET /v1/fields`: tells a publisher which named fields the node reads, and which symbols are signed.

use std::sync::Arc;

use axum::{extract::State, response::Response};
use serde_json::json;

use super::{Writer, quotes::json_response};
use crate::{Node, protocols::problem::HttpProblem};

pub(super) async fn read(State(state): State<Arc<Node>>, writer: Writer) -> Result<Response, HttpProblem> {
    super::needs_core(&state, "take quotes")?;
    // An import needs the signed symbols too.
    writer.principal.may_administer().or_else(|_| writer.principal.may_publish())?;

    let names = state.market.field_names();
    let signed: Vec<_> = names.signed().patterns().iter().map(ToString::to_string).collect();
    Ok(json_response(json!({"fields": Vec::from_iter(names.all()), "signed": signed}).to_string()))
}
