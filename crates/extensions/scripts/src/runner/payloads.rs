//! The messages of devices do not say whether they are JSON. The setting `payloads` of a script decides that.

use std::{borrow::Cow, sync::Arc};

use tickwire_logic::{Call, Client, Manifest};
use tickwire_pubsub::Payload;

use super::{Runner, normalized};

/// Decodes a call for one version. Calls of `device` are queued as bytes, because the version can change before they
/// run.
pub(super) fn decoded<'a>(call: &'a Call, manifest: &Manifest) -> Cow<'a, Call> {
    match call {
        Call::Device { device, path, payload } if !manifest.takes_bytes() => {
            let payload = normalized(Payload::Json(payload.bytes().clone()));
            Cow::Owned(Call::Device { device: Arc::clone(device), path: Arc::clone(path), payload })
        }
        _ => Cow::Borrowed(call),
    }
}

impl Runner {
    /// Whether the guard of a room gets the messages of this device as bytes.
    pub(crate) fn takes_bytes(&self, name: &str, device: &Client) -> bool {
        let version = self.find(name).and_then(|script| script.version_for(&device.subject()));
        version.is_some_and(|version| version.manifest().takes_bytes())
    }
}
