//! TradingView's UDF protocol: the routes below `/udf`, which its Charting Library reads through
//! `UDFCompatibleDatafeed`.
//!
//! Times are seconds since 1970, and prices are numbers. The library reads an error from the body, whatever the status
//! is.

mod history;
mod quotes;
mod resolution;
mod session;
mod symbols;

use std::{collections::BTreeSet, sync::Arc};

use axum::{
    extract::{Query, Request, State, rejection::QueryRejection},
    handler::Handler as _,
    http::header,
    middleware::from_fn,
    response::{IntoResponse, Response},
};
use serde_json::json;
use tickwire_auth::unix_now;
use tickwire_bars::BarPrice;
use tickwire_market::{Instrument, Symbol};
use tickwire_topics::reading::Version;

pub(super) use self::{
    history::history,
    quotes::quotes,
    symbols::{search, symbol},
};
use super::{Client, PathText, quotes::json_response, recorded};
use crate::{
    Node,
    protocols::problem::{HttpProblem, not_found},
};

/// A refusal in the form of the protocol, `{"s": "error", "errmsg": …}`. It also has the members of all other refusals.
#[derive(Debug)]
pub(super) struct UdfError(HttpProblem);

impl From<HttpProblem> for UdfError {
    fn from(problem: HttpProblem) -> Self {
        Self(problem)
    }
}

impl IntoResponse for UdfError {
    fn into_response(self) -> Response {
        let message = json!(self.0.detail());
        self.0.with("s", json!("error")).with("errmsg", message).into_response()
    }
}

/// Marks a request whose bars are adjusted for splits by default.
#[derive(Debug, Clone, Copy)]
pub(super) struct Adjusted;

/// `GET /udf/adjusted/{route}`: all routes again, because the library's datafeed takes an address but no parameters.
pub(super) async fn adjusted(
    State(state): State<Arc<Node>>,
    PathText(route): PathText,
    mut request: Request,
) -> Response {
    request.extensions_mut().insert(Adjusted);
    serve(&route, request, state).await
}

/// `GET /udf/allow_delayed/{route}`: the same for the option `allow_delayed`. `adjusted` can follow it.
pub(super) async fn allow_delayed(
    State(state): State<Arc<Node>>,
    PathText(route): PathText,
    mut request: Request,
) -> Response {
    request.extensions_mut().insert(Version::Best);
    match route.strip_prefix("adjusted/") {
        Some(route) => adjusted(State(state), PathText(route.to_owned()), request).await,
        None => serve(&route, request, state).await,
    }
}

async fn serve(route: &str, request: Request, state: Arc<Node>) -> Response {
    match route {
        "config" => config.call(request, state).await,
        "time" => time().await,
        "symbols" => symbol.call(request, state).await,
        "search" => search.call(request, state).await,
        "history" => history.layer(from_fn(recorded::record)).call(request, state).await,
        "quotes" => quotes.layer(from_fn(recorded::record)).call(request, state).await,
        _ => not_found.call(request, state).await,
    }
}

/// `GET /udf/config`: what this server supports. The filters of the search come from the instruments that the client
/// may read.
pub(super) async fn config(State(state): State<Arc<Node>>, client: Result<Client, HttpProblem>) -> Response {
    let settings = state.settings.load();
    let reader = client.ok().map(|client| client.principal).filter(|principal| settings.may_list(principal).is_ok());
    let may_read = |symbol| reader.as_ref().is_some_and(|reader| settings.is_readable(reader, symbol));
    let choices = |of: fn(&Instrument) -> &str| {
        let mut values = BTreeSet::from([""]);
        for (symbol, instrument) in settings.instruments.iter().take_while(|_| reader.is_some()) {
            if !values.contains(of(instrument)) && may_read(symbol.as_str()) {
                values.insert(of(instrument));
            }
        }
        let choice =
            |value: &str| json!({"value": value, "name": if value.is_empty() { "All" } else { value }, "desc": value});
        if values.len() > 1 { values.into_iter().map(choice).collect() } else { Vec::new() }
    };
    let body = json!({
        "supported_resolutions": resolution::offered(),
        "supports_search": true,
        "supports_time": true,
        "supports_group_request": false,
        "supports_marks": false,
        "supports_timescale_marks": false,
        "exchanges": choices(|instrument| &instrument.exchange),
        "symbols_types": choices(|instrument| &instrument.kind),
    });
    json_response(body.to_string())
}

/// `GET /udf/time`: the time of the server in seconds.
pub(super) async fn time() -> Response {
    let headers = [(header::CONTENT_TYPE, "text/plain; charset=utf-8"), (header::CACHE_CONTROL, "no-store")];
    (headers, unix_now().to_string()).into_response()
}

/// The parameters of a request. Unknown ones are ignored, because the library sends some that do not apply here.
fn params<T>(query: Result<Query<T>, QueryRejection>) -> Result<T, HttpProblem> {
    query.map(|Query(params)| params).map_err(|error| invalid(error.body_text()))
}

/// Reads a name such as `AAPL` or `AAPL@trade`. No symbol contains `@`.
fn series(name: &str) -> Result<(Symbol, Option<BarPrice>), HttpProblem> {
    let with_price = name.rsplit_once('@').and_then(|(symbol, price)| Some((symbol, Some(price.parse().ok()?))));
    let (symbol, price) = with_price.unwrap_or((name, None));
    Ok((super::symbol(symbol)?, price))
}

/// Returns a parameter that the request must have.
fn required<'a>(name: &str, value: Option<&'a str>) -> Result<&'a str, HttpProblem> {
    value.ok_or_else(|| invalid(format!("The parameter {name} is missing.")))
}

fn invalid(detail: String) -> HttpProblem {
    HttpProblem::bad_request("invalid_params", detail)
}
