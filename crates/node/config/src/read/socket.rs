//! `[[socket]]`: endpoints for Phoenix Channels clients.

use std::{collections::HashSet, net::SocketAddr};

use tickwire_channels::handshake::{OriginRule, Origins};

use super::{DAY, millis, secs};
use crate::{
    layers::{Item, TreeNode},
    reader::Section,
    sections::SocketMount,
    values::{Setting, Size},
};

pub(super) fn sockets(root: &Section<'_>, http: SocketAddr) -> Vec<SocketMount> {
    let socket = |s: &Section<'_>| socket(s, default_origins(http));
    let mut paths = HashSet::new();
    let entries = root.sections("socket", |s| {
        let mount = socket(s);
        let (y_websocket, hocuspocus) = (mount.y_websocket.as_ref(), mount.hocuspocus.as_ref());
        for (key, path) in [("path", Some(&mount.path)), ("y_websocket", y_websocket), ("hocuspocus", hocuspocus)] {
            let Some(path) = path.filter(|_| s.is_valid(key)) else { continue };
            if !paths.insert(path.clone()) {
                s.problem(key, format!("{} is also another path of a [[socket]]; set another one", path.to_toml()));
            }
        }
        mount
    });
    match entries {
        Some(entries) if !entries.is_empty() => entries,
        Some(_) => {
            root.problem("socket", "is empty; add an entry, or remove the key to use the default path \"/socket\"");
            Vec::new()
        }
        None => vec![root.default_section("socket[0]", socket)],
    }
}

/// A server on loopback is used for development, where the page has a server of its own, such as `localhost:5173`.
fn default_origins(http: SocketAddr) -> Origins {
    if !http.ip().to_canonical().is_loopback() {
        return Origins::SameHost;
    }
    Origins::List(["same-host", "loopback"].map(|word| word.parse().expect("both words are rules")).into())
}

fn socket(s: &Section<'_>, default_origins: Origins) -> SocketMount {
    let read_path = |node: &TreeNode| match String::read(node)? {
        path if ["v1", "assets"].contains(&path.trim_start_matches('/').split('/').next().unwrap_or_default()) => {
            Err("is reserved for the HTTP API or the web page; use another path, for example \"/socket\"".to_owned())
        }
        path if path.len() > 1
            && path.starts_with('/')
            && !path.ends_with('/')
            && !path.contains("//")
            && path.bytes().all(|b| b.is_ascii_alphanumeric() || b"/-_.~".contains(&b)) =>
        {
            Ok(path)
        }
        _ => {
            Err("is not a valid path, for example \"/socket\": it must begin with a slash and not end with one"
                .to_owned())
        }
    };
    let frame_max = Size(64 << 20);
    let max_frame = s.between("max_frame", Size(1 << 20), Size(1 << 10), frame_max).0;
    // The default of Phoenix is 8 MB. If frames are smaller, the limit is that of a frame, but at least 1 MiB.
    let max_message = Size(max_frame.clamp(1 << 20, 8_000_000));
    let subprotocols = s.value_by("subprotocols", Vec::new(), read_subprotocols, Vec::to_toml);
    let mount = SocketMount {
        path: s.value_by("path", "/socket".to_owned(), read_path, String::to_toml),
        websocket: s.value("websocket", true),
        y_websocket: s.option_by("y_websocket", read_path, String::to_toml),
        hocuspocus: s.option_by("hocuspocus", read_path, String::to_toml),
        longpoll: s.value("longpoll", true),
        longpoll_window: s.between("longpoll_window", secs(10), millis(100), secs(300)),
        longpoll_token_max_age: s.between("longpoll_token_max_age", 14 * DAY, secs(1), 365 * DAY),
        idle_timeout: s.between("idle_timeout", secs(90), millis(100), DAY),
        max_frame,
        max_message: s.between("max_message", max_message, Size(1 << 10), frame_max).0,
        max_channels: s.between("max_channels", 1_000, 1, 1_000_000),
        origins: s.value("origins", default_origins),
        compress: s.value("compress", false),
        // `auth_token` also accepts the subprotocol `phoenix`. An application with its own subprotocols has to enable that explicitly.
        auth_token: s.value("auth_token", subprotocols.is_empty()),
        subprotocols,
    };
    if !mount.websocket && !mount.longpoll {
        s.problem(
            "websocket",
            "and longpoll are both false, so nobody can connect; set one of them to true, or remove the [[socket]]",
        );
    }
    mount
}

/// Reads names of subprotocols, which are HTTP tokens (RFC 9110 §5.6.2).
fn read_subprotocols(node: &TreeNode) -> Result<Vec<String>, String> {
    let is_token = |name: &str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte))
    };
    let names = Vec::<String>::read(node)?;
    match names.iter().find(|name| !is_token(name)) {
        Some(name) => Err(format!(
            "contains {name:?}, which is not a valid subprotocol: expected letters, digits and -._~, for example \"chat.v2\""
        )),
        None => Ok(names),
    }
}

impl Setting for Origins {
    fn read(node: &TreeNode) -> Result<Self, String> {
        match &node.item {
            _ if node.is_word("same-host") => return Ok(Self::SameHost),
            _ if node.is_word("any") => return Ok(Self::Any),
            Item::Text(_) => return Err("is neither \"same-host\", \"any\" nor a list of origins".to_owned()),
            _ => {}
        }
        let rule =
            |text: String| text.parse::<OriginRule>().map_err(|error| format!("contains an invalid origin: {error}"));
        let rules = Vec::<String>::read(node)?.into_iter().map(rule).collect::<Result<Vec<_>, _>>()?;
        if rules.is_empty() {
            Err("is empty, so no page can connect; add origins, or use \"same-host\"".to_owned())
        } else {
            Ok(Self::List(rules))
        }
    }

    fn to_toml(&self) -> String {
        match self {
            Self::SameHost => "\"same-host\"".to_owned(),
            Self::Any => "\"any\"".to_owned(),
            Self::List(rules) => rules.iter().map(ToString::to_string).collect::<Vec<_>>().to_toml(),
        }
    }
}
