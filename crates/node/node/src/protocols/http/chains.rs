//! `GET /v1/chains/{underlying}`: the futures and options of one underlying, in the order of a chain.
//!
//! A chain has thousands of contracts, whose prices belong in a watchlist. So it is read from the instruments alone.

use std::{collections::BTreeSet, num::NonZeroU32, sync::Arc};

use axum::{
    extract::{
        Path, Query, State,
        rejection::{PathRejection, QueryRejection},
    },
    response::Response,
};
use serde::{Deserialize, Serialize};
use tickwire_market::{Contract, Expiry, Instrument, Moment};

use super::{Client, quotes::json_response};
use crate::{Node, protocols::problem::HttpProblem};

/// Several times the largest listed chain, and about 15 MB.
const CONTRACTS_MAX: usize = 100_000;

#[derive(Debug, Deserialize)]
pub(super) struct ChainParams {
    expiry: Option<String>,
    #[serde(default)]
    expired: bool,
}

#[derive(Serialize)]
struct Chain<'a> {
    contracts: Vec<Entry<'a>>,
    /// All expiries of the underlying, even if the request names one.
    expiries: BTreeSet<Expiry>,
}

#[derive(Serialize)]
struct Entry<'a> {
    /// The name of the delayed copy if the client may read only that, as in a search.
    symbol: &'a str,
    instrument: &'a Instrument,
    #[serde(skip_serializing_if = "Option::is_none")]
    delay: Option<NonZeroU32>,
    #[serde(skip)]
    contract: &'a Contract,
}

/// Returns the contracts that the client may read. An unknown underlying has none.
pub(super) async fn read(
    State(state): State<Arc<Node>>,
    client: Client,
    underlying: Result<Path<String>, PathRejection>,
    params: Result<Query<ChainParams>, QueryRejection>,
) -> Result<Response, HttpProblem> {
    let settings = state.settings.load();
    settings.may_list(&client.principal)?;
    let Path(underlying) = underlying.map_err(|error| invalid(error.body_text()))?;
    let Query(params) = params.map_err(|error| invalid(error.body_text()))?;
    let expiry = params.expiry.as_deref().map(read_expiry).transpose()?;

    let now_us = Moment::now().unix_us;
    let listed = settings.instruments.iter().filter_map(|(symbol, instrument)| {
        let contract = instrument.contract.as_deref().filter(|it| it.underlying.eq_ignore_ascii_case(&underlying))?;
        let is_current = params.expired || !state.quotes.sessions.has_expired(symbol, Some(instrument), now_us);
        (is_current && settings.is_listed_for(&client.principal, symbol)).then(|| Entry {
            symbol: symbol.as_str(),
            instrument,
            delay: settings.delay_of(symbol),
            contract,
        })
    });
    let mut contracts: Vec<_> = listed.collect();

    let expiries = contracts.iter().filter_map(|entry| entry.contract.expiry).collect();
    contracts.retain(|entry| expiry.is_none() || entry.contract.expiry == expiry);
    if contracts.len() > CONTRACTS_MAX {
        return Err(invalid(format!("The chain has more than {CONTRACTS_MAX} contracts; ask for one expiry.")));
    }
    contracts
        .sort_unstable_by(|one, other| one.contract.chain_order(other.contract).then(one.symbol.cmp(other.symbol)));

    let json = serde_json::to_vec(&Chain { contracts, expiries }).expect("all keys are strings");
    Ok(json_response(json))
}

fn read_expiry(text: &str) -> Result<Expiry, HttpProblem> {
    text.parse().map_err(|error| invalid(format!("expiry is {:?}, {error}.", format!("{text:.40}"))))
}

fn invalid(detail: String) -> HttpProblem {
    HttpProblem::bad_request("invalid_params", detail)
}
