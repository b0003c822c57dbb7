//! Identifies the devices that connect over MQTT or to a custom listener.

use std::net::IpAddr;

use tickwire_access::{gate::Denied, settings::ActiveSettings};
use tickwire_auth::{Principal, is_credential};

/// Identifies a device by its API key or token. Without one, its certificate names it. `None` for an anonymous
/// client without any permission.
pub async fn identify_device(
    settings: &ActiveSettings,
    token: Option<&str>,
    certificate: Option<String>,
    address: IpAddr,
) -> Result<Option<Principal>, Denied> {
    let principal = match (token.filter(|token| is_credential(token)), certificate) {
        (Some(token), _) => Box::pin(settings.identify_token(token, address)).await?,
        (None, Some(name)) => settings.fixed.revocations.identified(Principal::of_certificate(name.into())),
        (None, None) => settings.auth.anonymous(),
    };
    Ok(settings.admits_device(&principal).then_some(principal))
}
