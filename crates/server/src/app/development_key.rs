//! The development key: on loopback without a configured API key, every process that can read the user's files may publish and administer.

use tickwire_config::{Config, DevKey, DevPort};

use super::Addresses;

/// The development key of a node, if it has one, and the ports under which its file is found.
#[derive(Debug)]
pub(super) struct DevelopmentKey {
    key: Option<DevKey>,
    ports: [DevPort; 3],
}

impl DevelopmentKey {
    /// Creates the key if the configuration needs one. If the file cannot be written, the node still serves readers.
    pub(super) fn create(config: &Config, addresses: &Addresses) -> Self {
        let listen = &config.listen;
        let ports = [(listen.http, addresses.http), (listen.grpc, addresses.grpc), (listen.admin, addresses.admin)]
            .map(|(configured, bound)| DevPort { port: bound.port(), chosen: configured.port() == 0 });
        if !DevKey::is_wanted(config) {
            // The command line would offer the key of an earlier server on these ports, and this server would refuse it.
            forget(&ports.map(|port| port.port));
            return Self { key: None, ports };
        }
        let key = match DevKey::create(&ports) {
            Ok(key) => {
                let file = DevKey::path(ports[0].port);
                tracing::info!(file = %file.display(), "no API key is configured; created a development key in the first line of this file, which the command line uses");
                Some(key)
            }
            Err(error) => {
                tracing::warn!(%error, "no API key is configured and the development key cannot be written; nobody can publish until there is an [[auth.key]]");
                None
            }
        };
        Self { key, ports }
    }

    pub(super) fn key(&self) -> Option<&DevKey> {
        self.key.as_ref()
    }

    /// Removes the files of ports that the system has chosen. No later server uses such a port on purpose.
    pub(super) fn clean_up(&self) {
        if self.key.is_some() {
            forget(&self.ports.iter().filter(|port| port.chosen).map(|port| port.port).collect::<Vec<_>>());
        }
    }
}

fn forget(ports: &[u16]) {
    if let Err(error) = DevKey::forget(ports) {
        tracing::debug!(%error, "cannot remove an old development key");
    }
}
