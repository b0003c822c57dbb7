//! Gives a join with the parameter `allow_delayed` the live topic if the client may read it, and otherwise its delayed
//! copy.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::Value;
use tickwire_access::{gate, settings::ActiveSettings};
use tickwire_channels::{Redirect, SocketInfo};
use tickwire_pubsub::{Payload, Topic};
use tickwire_topics::reading::{Catalog, Version};

#[derive(Debug)]
pub struct BestVersion {
    pub catalog: Arc<Catalog>,
    pub settings: Arc<ActiveSettings>,
}

#[derive(Deserialize)]
struct Params {
    #[serde(default)]
    allow_delayed: Value,
}

impl Redirect for BestVersion {
    /// Some client libraries can only send strings.
    fn is_wanted(&self, params: &Payload) -> bool {
        let version = match serde_json::from_slice(params.bytes()) {
            Ok(Params { allow_delayed: Value::Null }) | Err(_) => None,
            Ok(Params { allow_delayed: Value::String(text) }) => Version::parse(&text),
            Ok(Params { allow_delayed }) => Version::parse(&allow_delayed.to_string()),
        };
        version == Some(Version::Best)
    }

    fn source(&self, socket: &SocketInfo, topic: &Topic) -> Topic {
        let client = gate::owner(socket).map(|owner| owner.principal());
        let permit = client.and_then(|it| self.catalog.permit_version(&self.settings, &it, topic, Version::Best).ok());
        permit.as_ref().map_or(topic, |permit| permit.name()).clone()
    }
}
