//! `GET /v1/books/{symbol}`: a view of an order book, from its owner.

use std::sync::Arc;

use axum::{
    extract::{Query, State, rejection::QueryRejection},
    response::Response,
};
use bytes::Bytes;
use serde::Deserialize;
use tickwire_access::permissions::{Action, Actor};
use tickwire_auth::AuthError;
use tickwire_config::topic_words::BOOK_PREFIX;
use tickwire_market::ViewShape;
use tickwire_topics::{
    books::{DEFAULT_DEPTH, DEPTHS, ViewName, parse_step},
    reading::{Form, ReadError, ReadParams},
};

use super::{Client, PathText, not_at_edge, quotes::json_response, symbol, topics::refusal, trades::not_read};
use crate::{Node, protocols::problem::HttpProblem};

/// The most levels on each side of a book in a response, which then has about 300 KB.
const DEPTH_MAX: usize = 5_000;

#[derive(Debug, Deserialize)]
pub(super) struct BookParams {
    depth: Option<usize>,
    step: Option<String>,
}

pub(super) async fn read(
    State(state): State<Arc<Node>>,
    Client { principal, .. }: Client,
    PathText(text): PathText,
    params: Result<Query<BookParams>, QueryRejection>,
) -> Result<Response, HttpProblem> {
    let symbol = symbol(&text)?;
    let settings = state.settings.load();
    let reader = Actor::Client(&principal);
    let denied = |topic: &str, cause: AuthError| refusal(ReadError::denied(topic, cause));
    let ticker = symbol.ticker_topic();
    settings.authorize(reader, Action::Read, &ticker).map_err(|cause| denied(&ticker, cause))?;
    let book = format!("{BOOK_PREFIX}{symbol}");
    let gate = settings.topic_type_gate(&book);
    settings.authorize_at(gate, reader, Action::Read, &book).map_err(|cause| denied(&book, cause))?;
    let shape = params.map_err(|error| error.body_text()).and_then(|params| params.shape());
    let shape = shape.map_err(|detail| HttpProblem::bad_request("invalid_params", detail))?;
    let view = match settings.is_edge() {
        true => read_at_edge(&state, reader, ViewName { symbol, shape }).await?,
        false => state.market.read_book(symbol.clone(), shape).await.map_err(|error| not_read(&symbol, error))?,
    };
    Ok(json_response(view))
}

/// An edge node cannot ask the owner for any view, so it reads the book's topic from the core cluster.
async fn read_at_edge(state: &Node, reader: Actor<'_>, name: ViewName) -> Result<Bytes, HttpProblem> {
    if !DEPTHS.contains(&name.shape.depth) {
        return Err(not_at_edge(format!(
            "An edge node has only the depths {DEPTHS:?}; ask the core cluster for others."
        )));
    }
    let settings = state.settings.load();
    let permit = state.streams.catalog.permit_topic_type(&settings, reader, &name.to_string()).map_err(refusal)?;
    Ok(permit.read(&settings, Form::Reply, ReadParams::default()).await.map_err(refusal)?.first.unwrap_or_default())
}

impl BookParams {
    fn shape(&self) -> Result<ViewShape, String> {
        let depth = self.depth.unwrap_or(DEFAULT_DEPTH);
        if !(1..=DEPTH_MAX).contains(&depth) {
            return Err(format!("depth is {depth}, expected 1 to {DEPTH_MAX}"));
        }
        Ok(ViewShape { depth, step: self.step.as_deref().map(parse_step).transpose()? })
    }
}
