//! The protocols of devices. A gateway turns packets into calls of the broker and back, and has no rule of sessions.

pub(crate) mod coap;
pub(crate) mod followed;
pub(crate) mod mqtt;

use std::net::IpAddr;

use crate::{
    access::Denied,
    auth::{Identity, Principal, is_credential},
    live::Snapshot,
};

/// Identifies a device by its API key or token. Without one, its certificate names it. `None` for an anonymous client without any right.
pub(crate) async fn identify(
    live: &Snapshot,
    token: Option<&str>,
    certificate: Option<String>,
    address: IpAddr,
) -> Result<Option<Principal>, Denied> {
    let principal = match (token.filter(|token| is_credential(token)), certificate) {
        (Some(token), _) => Box::pin(live.identify_token(token, address)).await?,
        (None, Some(name)) => Principal::of_certificate(name.into()),
        (None, None) => live.auth.anonymous(),
    };
    let rights = live.anonymous;
    Ok((*principal.identity() != Identity::Anonymous || rights.read || rights.write).then_some(principal))
}
