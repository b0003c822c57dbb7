//! Recognises the Yjs client libraries by the paths at which they connect.

use std::sync::Arc;

use percent_encoding::percent_decode_str;
use tickwire_access::mount::Mount;

/// A Yjs client library with its own protocol.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Library {
    /// `y-websocket`: one document, whose name is in the path.
    YWebsocket(String),
    /// `@hocuspocus/provider`: many documents, whose names are in the messages.
    Hocuspocus,
}

impl Library {
    /// The mount that serves documents at this path, and the library that connects there.
    pub(super) fn find(mounts: &[Arc<Mount>], path: &str) -> Option<(Arc<Mount>, Self)> {
        mounts.iter().find_map(|mount| Some((Arc::clone(mount), Self::at(mount, path)?)))
    }

    fn at(mount: &Mount, path: &str) -> Option<Self> {
        let name = mount.rules.y_websocket.as_deref().and_then(|base| path.strip_prefix(base)?.strip_prefix('/'));
        if let Some(name) = name.filter(|name| !name.is_empty()) {
            // y-websocket appends the name as it is, and the browser encodes what a path cannot contain.
            return Some(Self::YWebsocket(percent_decode_str(name).decode_utf8().ok()?.into_owned()));
        }

        let is_hocuspocus = mount.rules.hocuspocus.as_deref() == Some(path.trim_end_matches('/'));
        is_hocuspocus.then_some(Self::Hocuspocus)
    }
}

/// Whether any mount serves documents at this path.
pub fn is_document_path(mounts: &[Arc<Mount>], path: &str) -> bool {
    Library::find(mounts, path).is_some()
}
