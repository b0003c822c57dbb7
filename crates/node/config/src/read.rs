//! Reads all settings from the merged tree: their defaults, their limits, and the rules between them.

mod auth;
mod balance;
mod bars;
mod books;
mod built_in;
mod channel;
pub(crate) mod client_tls;
mod cluster;
mod delay;
pub(crate) mod edge_key;
mod feed;
mod limits;
mod listen;
mod market;
pub(super) mod mounted;
mod sessions;
mod socket;
pub(crate) mod store;
mod upgrade;

use std::{collections::BTreeMap, net::SocketAddr, num::NonZeroU32, sync::Arc, time::Duration};

use tickwire_presence::PresenceConfig;
use tracing_subscriber::EnvFilter;

pub use self::channel::default_access;
pub(super) use self::{
    auth::has_token_keys,
    upgrade::{EDITION, Removed},
};
use self::{
    channel::{Channels, Gateways},
    mounted::KeptSections,
};
use super::{Config, Host, data_home::DataHome, layers::TreeNode, reader::Section, sections::*, values::Setting};

/// The tables of the core. An environment variable can set one of them as a whole, for example `TICKWIRE_FEED`.
pub(super) const SECTIONS: &[&str] = &[
    EDITION, "node", "listen", "cluster", "auth", "limits", "sessions", "drain", "balance", "demo", "socket",
    "channel", "presence", "feed", "market", "trades", "books", "topics", "store", "bars", "runtime", "log", "otel",
    "app",
];

pub const HOUR: Duration = Duration::from_secs(3600);
pub const DAY: Duration = Duration::from_secs(24 * 3600);

pub fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Reads all settings, in the order in which they depend on each other.
pub(super) fn config(
    root: &Section<'_>,
    mut warnings: Vec<String>,
    host: &Host<'_>,
    data_home: Option<&DataHome>,
) -> Config {
    let has_edition = upgrade::has_edition(root);
    let listen = root.fixed_section("listen", listen::listen);
    let cluster = root.fixed_section("cluster", |s| cluster::cluster(s, listen.mesh));
    let in_cluster = cluster.discovery.is_some();
    let node = root.fixed_section("node", |s| node(s, listen.mesh, in_cluster));
    let is_edge = root.has("edge");
    let has_mqtt_sockets = root.peek_within("mqtt", "websocket").is_some_and(|node| bool::read(&node) == Ok(true));

    let has_delays = ["delay", "exchange_delay"].iter().any(|key| root.peek_within("market", key).is_some());
    let is_restricted = has_delays || host.has_connect_hook;
    let was_closed = host.running.is_some_and(|running| !running.auth.anonymous.read);
    let (auth, details) = root.section("auth", |s| auth::auth(s, is_restricted, was_closed));
    warnings.extend(security_warnings(&auth, &listen, is_edge));

    let (limits, memory) = root.section("limits", limits::limits);
    let sockets = socket::sockets(root, listen.http);

    let (instruments, (attract_max, delays, field_names, market, delivery)) = root.section("market", |s| {
        let fixed = s.until_restart(|s| {
            (market::attract_max(s), delay::delays(s), market::field_names(s), market::market(s), market::delivery(s))
        });
        (market::instruments(s), fixed)
    });
    // A reload can add a feed, which must fit the fields that the market has.
    let field_names = host.running.map_or(field_names, |running| running.field_names.clone());
    let feeds = feed::feeds(root, &field_names, host.extensions);
    let (books, books_join) = root.section("books", |s| books::books(s, auth.anonymous));
    let (bars, bar_prices) = root.fixed_section("bars", |s| bars::bars(s, instruments.as_ref(), &delays, is_edge));

    let data_directory = data_home.filter(|_| !is_edge).map(|home| {
        let directory = home.directory_of(listen.http, &node.id);
        // Invented prices must not become the history of the real ones that this port serves on another day.
        if store::has_only_invented_feeds(root) { directory.join("demo") } else { directory }
    });
    let (otel, otel_tls) = root.fixed_section("otel", |s| {
        let otel = otel(s);
        let tls = client_tls::for_https(s, "endpoint", &otel.endpoint);
        (otel, tls)
    });

    let mut config = Config {
        has_mqtt: listen.mqtt.or(listen.mqtts).is_some() || has_mqtt_sockets,
        node,
        listen,
        cluster,
        is_edge,
        auth,
        edge_keys: details.edge_keys,
        reader_keys: details.reader_keys,
        psk_encodings: details.psk_encodings,
        jwks_tls: details.jwks_tls,
        permissions_script: details.script,
        licence_claims: details.licence_claims,
        rsa_algorithms: details.rsa_algorithms,
        is_anonymous_write_set: details.is_anonymous_write_set,
        sessions: root.section("sessions", sessions::sessions),
        limits,
        room_bounds: memory.rooms,
        memory_limit: memory.process_bytes,
        drain: root.section("drain", |s| drain(s, in_cluster)),
        balance: root.section("balance", balance::balance),
        demo: DemoConfig { enabled: root.section("demo", |s| s.value("enabled", false)) },
        sockets,
        channels: Vec::new(),
        custom_channels: Vec::new(),
        channel_guards: BTreeMap::new(),
        has_channel_rules: false,
        presence: root.fixed_section("presence", presence),
        feeds: feeds.local,
        feed_books: feeds.books,
        venues: feeds.venues,
        market,
        delivery,
        attract_max,
        delays,
        field_names,
        instruments_file: instruments.as_ref().map(|instruments| instruments.path.clone()),
        instruments: Arc::new(instruments.map(|instruments| instruments.file.instruments).unwrap_or_default()),
        trades: root.fixed_section("trades", market::trades),
        books,
        books_join,
        bars,
        bar_prices,
        store: root.fixed_section("store", |s| store::store(s, data_directory.clone())),
        data_directory,
        runtime: root.fixed_section("runtime", runtime),
        log: root.section("log", log),
        otel,
        otel_tls,
        warnings,
        defects: Vec::new(),
        entries: Vec::new(),
        extensions: Vec::new(),
        kept_sections: KeptSections::of(root),
    };
    let channels = set_channel_rules(root, &mut config);

    check_sections(root, &config);
    config.extensions = host.extensions.iter().map(|extension| (extension.read)(root, &config, host.running)).collect();
    config.apply_extensions();
    root.report_unknown();
    // A rule with a mistake is left out, so it would look like a missing one.
    if !has_edition && !root.has_problems() {
        upgrade::refuse_new_grants(root, &channels, &config);
    }
    config
}

/// Reads the channel rules, whose defaults depend on the listeners and on `[auth]`.
fn set_channel_rules(root: &Section<'_>, config: &mut Config) -> Channels {
    let gateways = Gateways {
        has_mqtt: config.has_mqtt,
        has_coap: config.listen.coap.or(config.listen.coaps).is_some(),
        has_custom_listeners: !config.listen.custom.is_empty(),
        has_edge_messages: config.edge_keys.values().any(|key| !key.publish.is_empty()),
    };
    let built_in = root.section("topics", built_in::groups);
    let channels = channel::channels(root, config.auth.anonymous, gateways, built_in);

    config.channels.clone_from(&channels.rules);
    config.custom_channels.clone_from(&channels.custom);
    config.channel_guards.clone_from(&channels.guards);
    config.has_channel_rules = channels.has_operator_rules;
    channels
}

/// Reports sections that contradict each other.
fn check_sections(root: &Section<'_>, config: &Config) {
    if config.demo.enabled {
        config.warn_of_public_topics(root, "demo.enabled");
    }
    if config.licence_claims.entitlements.is_some() && config.instruments_file.is_none() {
        root.warn(
            "auth.jwt.entitlements_claim",
            "grants nothing, because the groups come from market.instruments, which is not set",
        );
    }
    let has_entitled_role = config.licence_claims.roles.iter().any(|role| !role.entitlements.is_empty());
    if has_entitled_role && config.instruments_file.is_none() {
        root.warn("auth.role", "has entitlements, which grant nothing because market.instruments is not set");
    }
    delay::check(root, config);
}

impl Config {
    /// Warns if the server is closed to visitors, for a setting that opens some topics to them.
    pub fn warn_of_public_topics(&self, root: &Section<'_>, key: &str) {
        if !self.auth.anonymous.read {
            root.warn(key, "opens its topics to clients without a token, although auth.anonymous.read is false");
        }
    }
}

/// Warnings about insecure settings, and about missing keys that make calls impossible.
fn security_warnings(auth: &AuthConfig, listen: &ListenConfig, is_edge: bool) -> Vec<String> {
    let mut warnings = Vec::new();
    if auth.publish == PublishMode::Open {
        warnings.push(
            "auth.publish = \"open\": everyone who can reach the public ports can publish quotes without a key"
                .to_owned(),
        );
    }
    if auth.anonymous.write {
        warnings.push("auth.anonymous.write = true: clients without a token can send in rooms".to_owned());
    }
    let can = |scope| auth.keys.iter().any(|key| key.scopes.contains(&scope));
    let loopback = listen.http.ip().is_loopback() && listen.grpc.ip().is_loopback();
    let has_development_key = loopback && listen.admin.ip().is_loopback() && auth.keys.is_empty();
    if !loopback && !is_edge && auth.publish == PublishMode::Key && !can(Scope::Publish) {
        warnings
            .push("no [[auth.key]] has the scope \"publish\": nobody can publish quotes over HTTP or gRPC".to_owned());
    }
    if !has_development_key && !can(Scope::Admin) {
        warnings
            .push("no [[auth.key]] has the scope \"admin\": listen.admin answers only probes and /metrics".to_owned());
    }
    warnings
}

fn node(s: &Section<'_>, mesh: SocketAddr, in_cluster: bool) -> NodeConfig {
    let read = |node: &TreeNode| match String::read(node)? {
        id if id.is_empty() || id.len() > 128 || id.chars().any(|c| c.is_whitespace() || c.is_control()) => {
            Err("is not a valid node name: expected 1 to 128 bytes without spaces".to_owned())
        }
        id => Ok(id),
    };
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let default = format!("{}:{}", if host.is_empty() { "localhost" } else { &host }, mesh.port());
    if in_cluster && mesh.port() == 0 && !s.has("id") {
        s.problem("id", "is missing; with port 0 in listen.mesh, all nodes on this machine would get the same name. Set a unique name");
    }
    NodeConfig { id: s.value_by("id", default, read, String::to_toml), zone: s.value("zone", String::new()) }
}

fn drain(s: &Section<'_>, in_cluster: bool) -> DrainConfig {
    // A single node does not wait, because new clients have no other node to connect to.
    let delay = if in_cluster { secs(5) } else { Duration::ZERO };
    let config = DrainConfig {
        delay: s.between("delay", delay, Duration::ZERO, HOUR),
        spread: s.between("spread", secs(10), Duration::ZERO, HOUR),
        deadline: s.between("deadline", secs(60), secs(1), DAY),
    };
    if config.delay + config.spread > config.deadline {
        let sum = (config.delay + config.spread).to_toml();
        s.problem(
            "deadline",
            format!(
                "{} is shorter than drain.delay and drain.spread together ({sum}); increase it",
                config.deadline.to_toml()
            ),
        );
    }
    config
}

fn presence(s: &Section<'_>) -> PresenceConfig {
    PresenceConfig {
        goodbye_grace: s.between("goodbye_grace", Duration::ZERO, Duration::ZERO, secs(300)),
        vacated_after: s.between("vacated_after", secs(3), Duration::ZERO, HOUR),
    }
}

fn runtime(s: &Section<'_>) -> RuntimeConfig {
    RuntimeConfig {
        workers: s.auto("workers", 1, 1_024),
        compute_threads: s.between("compute_threads", 1, 1, 64),
        pin: pin(s),
    }
}

fn pin(s: &Section<'_>) -> bool {
    let pin = s.value("pin", false);
    if pin && !cfg!(target_os = "linux") {
        s.problem("pin", "is supported on Linux only; set it to false");
    }
    pin
}

fn log(s: &Section<'_>) -> LogConfig {
    let read_level = |node: &TreeNode| {
        match String::read(node)? {
        text if is_level(&text) => Ok(text),
        _ => {
            Err("is not a log level: expected error, warn, info, debug or trace, or for single modules \"info,tickwire_market=debug\"".to_owned())
        }
    }
    };
    let formats = [("auto", LogFormat::Auto), ("text", LogFormat::Text), ("json", LogFormat::Json)];
    LogConfig {
        level: s.value_by("level", "info".to_owned(), read_level, String::to_toml),
        format: s.until_restart(|s| s.choice("format", LogFormat::Auto, &formats)),
    }
}

fn otel(s: &Section<'_>) -> OtelConfig {
    const TRACES_PER_SECOND: u32 = 100;
    let read_url = |node: &TreeNode| match String::read(node)? {
        url if url.starts_with("http://") || url.starts_with("https://") => Ok(url),
        _ => Err("is not a URL, for example \"http://127.0.0.1:4317\"".to_owned()),
    };
    let traces_per_second = s.between("traces_per_second", TRACES_PER_SECOND, 1, 100_000);
    OtelConfig {
        endpoint: s.option_by("endpoint", read_url, String::to_toml),
        sample: s.between("sample", 0.01, 0.0, 1.0),
        traces_per_second: NonZeroU32::new(traces_per_second).unwrap_or(NonZeroU32::MIN),
    }
}

/// Whether a text is a valid log filter. An unknown word such as `verbose` is rejected, because the filter would take it for the name of a module
/// and silence all others.
fn is_level(text: &str) -> bool {
    let is_directive =
        |part: &str| part.contains('=') || part.trim().parse::<tracing::level_filters::LevelFilter>().is_ok();
    !text.trim().is_empty() && text.split(',').all(is_directive) && EnvFilter::try_new(text).is_ok()
}
