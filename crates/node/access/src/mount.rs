//! The paths at which sockets are mounted.

use std::sync::Arc;

use tickwire_channels::MountLimits;
use tickwire_config::{Config, SocketMount};
use tickwire_runtime::part_settings;

/// A `[[socket]]` entry of the configuration, ready for use.
#[derive(Debug)]
pub struct Mount {
    /// The key of the entry, such as `socket[0]`. Log lines about refused clients name it.
    pub key: String,
    pub rules: SocketMount,
    pub limits: Arc<MountLimits>,
}

/// How a client of a mount exchanges messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// `…/websocket`.
    WebSocket,
    /// `…/longpoll`.
    LongPoll,
}

impl Mount {
    /// All mounts of a configuration.
    pub fn all(config: &Config) -> Vec<Arc<Self>> {
        let mount = |(i, rules): (usize, &SocketMount)| {
            let limits = Arc::new(part_settings::mount_limits(config, rules));
            Arc::new(Self { key: format!("socket[{i}]"), rules: rules.clone(), limits })
        };
        config.sockets.iter().enumerate().map(mount).collect()
    }

    /// The mount and transport of a path. Empty segments do not count, because `new Socket("/socket/")` of phoenix.js
    /// asks for `/socket//websocket`.
    pub fn find(mounts: &[Arc<Self>], path: &str) -> Option<(Arc<Self>, Transport)> {
        let (mount, transport) = path.trim_end_matches('/').rsplit_once('/')?;
        let mount = mounts.iter().find(|candidate| segments(&candidate.rules.path).eq(segments(mount)))?;
        let (is_enabled, transport) = match transport {
            "websocket" => (mount.rules.websocket, Transport::WebSocket),
            "longpoll" => (mount.rules.longpoll, Transport::LongPoll),
            _ => return None,
        };
        is_enabled.then(|| (Arc::clone(mount), transport))
    }
}

/// The segments of a path that are not empty.
pub fn segments(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|segment| !segment.is_empty())
}

#[cfg(test)]
mod tests {
    use tickwire_config::Sources;

    use super::*;

    #[test]
    fn path_selects_mount_and_transport() {
        let sockets = r#"socket=[{path="/socket"}, {path="/a/b", longpoll=false}]"#.to_owned();
        let config = Config::load(Sources { sets: vec![sockets], ..Sources::default() }, &[]).unwrap();
        let mounts = Mount::all(&config);
        let seen = |path: &str| Mount::find(&mounts, path).map(|(mount, transport)| (mount.key.clone(), transport));
        for (path, expected) in [
            ("/socket/websocket", Some(("socket[0]", Transport::WebSocket))),
            ("/socket/websocket/", Some(("socket[0]", Transport::WebSocket))),
            ("/socket/longpoll", Some(("socket[0]", Transport::LongPoll))),
            ("/a/b/websocket", Some(("socket[1]", Transport::WebSocket))),
            ("/a/b/longpoll", None),
            ("/socket", None),
            ("/socket/", None),
            ("/socket/websocket//", Some(("socket[0]", Transport::WebSocket))),
            ("/socket//websocket", Some(("socket[0]", Transport::WebSocket))),
            ("//socket//longpoll", Some(("socket[0]", Transport::LongPoll))),
            ("/a//b/websocket", Some(("socket[1]", Transport::WebSocket))),
            ("/a/websocket", None),
            ("//socket//", None),
            ("/socket/Websocket", None),
            ("/socket/websocket/x", None),
            ("/websocket", None),
            ("", None),
        ] {
            assert_eq!(seen(path), expected.map(|(key, transport)| (key.to_owned(), transport)), "{path}");
        }
    }
}
