//! `[store]`: where the node keeps the last values of symbols.

use std::{path::PathBuf, time::Duration};

use tickwire_store::{EmbeddedConfig, PostgresConfig, RedisConfig, SecretUrl, ShardConfig, SizeLimit, StoreConfig};
use tickwire_trust::ClientTls;

use super::{DAY, Section, client_tls::client_tls, secs};
use crate::{Secret, sections::StoreSettings, values::Size};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    None,
    Embedded,
    Postgres,
    Redis,
}

const KINDS: [(&str, Kind); 4] =
    [("none", Kind::None), ("embedded", Kind::Embedded), ("postgres", Kind::Postgres), ("redis", Kind::Redis)];

const REDIS_SCHEMES: [&str; 6] = ["redis://", "rediss://", "valkey://", "valkeys://", "unix://", "redis+unix://"];

/// The end of the address of a database that is to be removed.
const LEAVING: &str = "#leaving";

/// The largest size of a store, a log or a queue.
const BYTES_MAX: Size = Size(1 << 50);

/// Without a `default_path`, only a configuration that asks for a store gets one.
pub(super) fn store(s: &Section<'_>, default_path: Option<PathBuf>) -> StoreSettings {
    let has_directory = s.has("path") || default_path.is_some();
    let kind = s.choice("kind", if has_directory { Kind::Embedded } else { Kind::None }, &KINDS);
    let path = match default_path.filter(|_| kind == Kind::Embedded) {
        Some(default) => Some(s.value("path", default)),
        None => s.option::<PathBuf>("path"),
    };
    let urls = s.secrets("url");
    let cache_bytes = s.between("cache_bytes", Size(64 << 20), Size(1 << 20), Size(64 << 30)).0;
    let is_server = matches!(kind, Kind::Postgres | Kind::Redis);
    match &path {
        None if kind == Kind::Embedded && s.is_valid("path") => {
            s.problem("path", "is missing; name a data directory for this node, for example \"/var/lib/tickwire\"");
        }
        Some(path) if path.is_file() => s.problem("path", "is a file; name a directory that only this node uses"),
        _ => {}
    }
    if kind != Kind::Embedded && path.is_some() {
        s.problem("path", format!("is only used with {} = \"embedded\"; set that, or remove the path", s.key("kind")));
    }
    if is_server && !has_url(s) {
        let example = if kind == Kind::Postgres { "postgres://user@db/tickwire" } else { "redis://cache:6379" };
        s.problem("url", format!("is missing; set it, or {}, to an address such as \"{example}\"", s.key("url_file")));
    }
    if !is_server && has_url(s) {
        let cure = format!("set {} to \"postgres\" or \"redis\", or remove the address", s.key("kind"));
        s.problem(url_key(s), format!("is only used with a server; {cure}"));
    }
    match kind {
        Kind::Postgres => check_schemes(s, &urls, &["postgres://", "postgresql://"]),
        Kind::Redis => check_schemes(s, &urls, &REDIS_SCHEMES),
        Kind::None | Kind::Embedded => {}
    }
    let keep = s.between("keep", 30 * DAY, secs(1), 3_660 * DAY);
    let bytes_max = s.auto("bytes", Size(16 << 20), BYTES_MAX).map_or(u64::MAX, |size| size.0 as u64);
    let load_timeout = s.between("load_timeout", secs(5), Duration::ZERO, secs(300));
    // A section comes after the keys of the section around it, so that the settings can be shown as a file.
    let tls = s.section("tls", client_tls);
    if tls.is_set() && !is_server {
        s.problem("tls", format!("is only used with a server; set {} to \"postgres\" or \"redis\"", s.key("kind")));
    }
    let cache = s.section("cache", cache);
    if cache.is_some() && kind != Kind::Postgres {
        s.problem(
            "cache",
            format!("is only used with {} = \"postgres\"; set that, or remove the cache", s.key("kind")),
        );
    }
    let place = match kind {
        Kind::None => None,
        Kind::Embedded => {
            path.map(|path| StoreConfig::Embedded(EmbeddedConfig { cache_bytes, ..EmbeddedConfig::new(path) }))
        }
        Kind::Postgres => servers(&urls, |url| StoreConfig::Postgres(PostgresConfig::new(address(s, url, &tls)))),
        Kind::Redis => servers(&urls, |url| StoreConfig::Redis(RedisConfig::new(address(s, url, &tls)))),
    };
    if let Some(place) = place.as_ref().filter(|_| s.is_valid(url_key(s))) {
        check_addresses(s, url_key(s), place);
    }
    StoreSettings { place, cache, keep, bytes_max, load_timeout }
}

/// Reads the size of a log or a queue. With `"auto"`, undelivered records may exceed `usual_bytes`.
pub fn size_limit(s: &Section<'_>, key: &str, usual_bytes: u64) -> SizeLimit {
    match s.auto(key, Size(1 << 20), BYTES_MAX) {
        Some(size) => SizeLimit::Fixed(size.0 as u64),
        None => SizeLimit::WhileRoom(usual_bytes),
    }
}

/// `[store.cache]`
fn cache(s: &Section<'_>) -> Option<RedisConfig> {
    let url = s.secret("url", 1);
    let tls = s.section("tls", client_tls);
    if tls.is_set() && !has_url(s) {
        s.problem("tls", format!("is only used with {}; set that, or remove it", s.key("url")));
    }

    let url = url?;
    check_schemes(s, std::slice::from_ref(&url), &REDIS_SCHEMES);
    let cache = RedisConfig::new(address(s, text(&url), &tls));
    if s.is_valid("url") {
        check_addresses(s, "url", &StoreConfig::Redis(cache.clone()));
    }
    Some(cache)
}

fn address(s: &Section<'_>, url: String, tls: &ClientTls) -> SecretUrl {
    let url = SecretUrl::from(url).with_tls(tls.clone());
    match s.secret_file("url").or_else(|| s.file_of_variable("url")) {
        Some(file) => url.with_file(file),
        None => url,
    }
}

fn has_url(s: &Section<'_>) -> bool {
    s.has("url") || s.has("url_file")
}

/// The key that sets the address.
fn url_key(s: &Section<'_>) -> &'static str {
    if s.has("url") { "url" } else { "url_file" }
}

fn check_addresses(s: &Section<'_>, key: &str, place: &StoreConfig) {
    if let Err(error) = place.check_addresses() {
        s.problem(key, error.to_string());
    }
}

/// The addresses are secret, so the message does not repeat them.
fn check_schemes(s: &Section<'_>, urls: &[Secret], schemes: &[&str]) {
    if !urls.iter().all(|url| schemes.iter().any(|scheme| url.expose().starts_with(scheme.as_bytes()))) {
        let subject = if urls.len() > 1 { "has an address that does not begin" } else { "does not begin" };
        s.problem(url_key(s), format!("{subject} with {}", schemes.join(" or ")));
    }
}

fn text(url: &Secret) -> String {
    String::from_utf8_lossy(url.expose()).into_owned()
}

fn servers(urls: &[Secret], server: impl Fn(String) -> StoreConfig) -> Option<StoreConfig> {
    let shard = |url: &Secret| {
        let url = text(url);
        match url.strip_suffix(LEAVING) {
            Some(url) => ShardConfig { place: server(url.to_owned()), is_leaving: true },
            None => ShardConfig { place: server(url), is_leaving: false },
        }
    };
    let mut shards: Vec<_> = urls.iter().map(shard).collect();
    match shards.len() {
        0 => None,
        1 if !shards[0].is_leaving => shards.pop().map(|shard| shard.place),
        _ => Some(StoreConfig::Sharded(shards)),
    }
}

/// Whether there are feeds, and each of them simulates a market or replays a recording.
pub(super) fn has_only_invented_feeds(root: &Section<'_>) -> bool {
    let feeds = root.peek_list("feed");
    let mut kinds = feeds.iter().map(|feed| feed.get("kind"));
    !feeds.is_empty() && kinds.all(|kind| kind.is_some_and(|kind| kind.is_word("simulated") || kind.is_word("replay")))
}
