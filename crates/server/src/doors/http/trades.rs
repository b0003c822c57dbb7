//! `GET /v1/trades/{symbol}`: the remembered trades of a symbol.

use std::sync::Arc;

use axum::{
    extract::{Query, State, rejection::QueryRejection},
    response::Response,
};
use serde::Deserialize;
use tickwire_market::{LatestError, Since};

use super::{
    Client, HttpState, PathText, limit, may_read,
    quotes::{json_answer, owner_unreachable},
    symbol,
};
use crate::{doors::problem::HttpProblem, runtime::telemetry::truncated, topics::trades::SNAPSHOT_TRADES};

/// The most trades of a response, about 2 MB.
const LIMIT_MAX: usize = 20_000;

#[derive(Debug, Deserialize)]
pub(super) struct TradesParams {
    since: Option<String>,
    limit: Option<usize>,
}

/// Returns the newest trades, or those after a position, oldest first.
pub(super) async fn read(
    State(state): State<Arc<HttpState>>,
    client: Client,
    PathText(text): PathText,
    params: Result<Query<TradesParams>, QueryRejection>,
) -> Result<Response, HttpProblem> {
    let symbol = symbol(&text)?;
    may_read(&state.live.load(), &client.principal, &symbol)?;
    let Query(params) = params.map_err(|error| HttpProblem::bad_request("invalid_params", error.body_text()))?;
    let since = params.since.as_deref().map(read_since).transpose()?;
    let limit = limit(params.limit, if since.is_some() { LIMIT_MAX } else { SNAPSHOT_TRADES }, LIMIT_MAX)?;
    match state.market.trades(symbol.clone(), since, limit).await {
        Ok(page) => Ok(json_answer(page.to_json())),
        Err(LatestError::UnknownSymbol) => {
            Err(HttpProblem::not_found("unknown_symbol", format!("This server does not accept {symbol}.")))
        }
        Err(error @ LatestError::OwnerUnreachable) => Err(owner_unreachable(&error)),
    }
}

fn read_since(text: &str) -> Result<Since, HttpProblem> {
    let since = text.rsplit_once('/').and_then(|(epoch, seq)| Since::new(epoch, seq.parse().ok()?).ok());
    since.ok_or_else(|| {
        let detail =
            format!("since is {:?}, expected the epoch and the seq of a message as EPOCH/SEQ.", truncated(text));
        HttpProblem::bad_request("invalid_params", detail)
    })
}
