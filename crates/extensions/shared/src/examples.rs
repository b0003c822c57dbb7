//! The example pages at `/examples`, and the topics that they use. Their sources are in the folder `page`.

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    extract::State,
    http::{HeaderMap, Uri},
    response::{IntoResponse as _, Response},
    routing::get,
};
use rust_embed::RustEmbed;
use tickwire_config::{Access, ChannelKind, ChannelRule, Config, DAY, RuleSettings, millis, secs};
use tickwire_node::{
    Node,
    protocols::{http::page, problem},
};
use tickwire_rooms::HISTORY_KEEP;

use crate::settings::{DocConfig, KeyAccess, KeyConfig, SharedSettings, StateConfig};

#[derive(RustEmbed)]
#[folder = "page/dist"]
struct Files;

pub(crate) fn routes() -> Router<Arc<Node>> {
    Router::new().route("/examples", get(example)).route("/examples/{*name}", get(example))
}

/// `GET /examples/{name}`: a page, or a file that it needs.
async fn example(State(node): State<Arc<Node>>, uri: Uri, headers: HeaderMap) -> Response {
    if !node.settings.load().config.extension::<SharedSettings>().has_examples {
        return problem::not_found(uri).await.into_response();
    }

    let name = uri.path().trim_start_matches("/examples").trim_matches('/');
    if name.starts_with("assets/") {
        return page::asset_response(Files::get(name), name, &headers);
    }
    match Files::get(&format!("{}.html", if name.is_empty() { "index" } else { name })) {
        Some(file) => page::page_response(file, &headers),
        None => problem::not_found(uri).await.into_response(),
    }
}

/// Opens the topics of the pages to everybody. No rule of the operator applies to them.
pub(crate) fn add_to(core: &mut Config) {
    let votes = ChannelKind::Room {
        broadcast: vec!["vote".to_owned()],
        echo: Vec::new(),
        history: 0,
        history_keep: HISTORY_KEEP,
    };
    let rules = [
        state("state:example-board", vec![key("pointer:*", KeyAccess::Anyone, Some(secs(10)))]),
        state("state:example-game", vec![key("player:*", KeyAccess::Owner, None)]),
        ChannelRule { write: Access::Nobody, ..state("state:example-poll", Vec::new()) },
        public_rule("room:example-poll", votes, RuleSettings::default()),
        public_rule("doc:example-editor", ChannelKind::Doc, RuleSettings::new(DocConfig::DEFAULT)),
    ];
    core.channels.splice(..0, rules);

    // The text editor connects there.
    if let Some(socket) = core.sockets.first_mut() {
        socket.y_websocket.get_or_insert_with(|| "/yjs".to_owned());
    }
}

fn public_rule(topic: &str, kind: ChannelKind, settings: RuleSettings) -> ChannelRule {
    let pattern = topic.parse().expect("a name is a valid pattern");
    ChannelRule { pattern, kind, join: Access::Anyone, write: Access::Anyone, presence: false, settings }
}

fn state(topic: &str, keys: Vec<KeyConfig>) -> ChannelRule {
    let settings = StateConfig { tick: millis(50), keep: DAY, keys, ..StateConfig::DEFAULT };
    public_rule(topic, ChannelKind::State, RuleSettings::new(settings))
}

fn key(pattern: &str, write: KeyAccess, ttl: Option<Duration>) -> KeyConfig {
    let pattern = pattern.parse().expect("a prefix with a `*` at its end is a valid pattern");
    KeyConfig { pattern, write, ends_with_client: true, ttl }
}
