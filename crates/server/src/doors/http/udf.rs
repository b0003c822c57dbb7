//! TradingView's UDF protocol: the routes below `/udf`, which its Charting Library reads through `UDFCompatibleDatafeed`.
//!
//! Times are seconds since 1970, and prices are numbers. The library reads an error from the body, whatever the status is.

mod history;
mod quotes;
mod resolution;
mod session;
mod symbols;

use axum::{
    extract::{Query, rejection::QueryRejection},
    http::header,
    response::{IntoResponse, Response},
};
use serde_json::json;
use tickwire_market::{Symbol, bars::BarPrice};

pub(super) use self::{
    history::history,
    quotes::quotes,
    symbols::{search, symbol},
};
use super::quotes::json_answer;
use crate::{auth::unix_now, doors::problem::HttpProblem};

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

/// `GET /udf/config`: what this server supports.
pub(super) async fn config() -> Response {
    let body = json!({
        "supported_resolutions": resolution::offered(),
        "supports_search": true,
        "supports_time": true,
        "supports_group_request": false,
        "supports_marks": false,
        "supports_timescale_marks": false,
        "exchanges": [],
        "symbols_types": [],
    });
    json_answer(body.to_string())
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
