//! Reads all settings from the merged tree: their defaults, their limits, and the rules between them.

mod auth;
mod balance;
mod bars;
mod books;
mod built_in;
mod channel;
mod client_tls;
mod cluster;
mod coap;
mod connection;
mod delay;
mod edge;
mod feed;
mod limits;
mod listen;
mod logic;
mod market;
pub(super) mod mounted;
mod mqtt;
mod sessions;
mod sink;
mod socket;
mod source;
mod store;
mod tick_log;
mod upgrade;

use std::{collections::BTreeMap, net::SocketAddr, num::NonZeroU32, sync::Arc, time::Duration};

use tickwire_market::Instruments;
use tickwire_presence::PresenceConfig;
use tracing_subscriber::EnvFilter;

pub use self::channel::{STATE as DEFAULT_STATE, default_access};
pub(super) use self::{
    auth::has_token_keys,
    upgrade::{EDITION, Removed},
};
use super::{Config, Settings, data_home::DataHome, layers::TreeNode, reader::Section, sections::*, values::Setting};

/// The sections of the file. An environment variable can set one of them as a whole, for example `TICKWIRE_FEED`.
pub(super) const SECTIONS: [&str; 31] = [
    EDITION, "node", "listen", "cluster", "edge", "auth", "limits", "sessions", "drain", "balance", "demo", "examples",
    "socket", "channel", "presence", "feed", "market", "trades", "books", "topics", "mqtt", "coap", "store",
    "tick_log", "sink", "bars", "logic", "runtime", "log", "otel", "app",
];

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// What the defaults depend on, besides other settings.
#[derive(Debug, Default)]
pub(super) struct Host {
    pub(super) data_home: Option<DataHome>,
    /// Whether the program identifies clients itself.
    pub(super) has_connect_hook: bool,
}

/// Reads all settings, in the order in which they depend on each other. `root` has the sources, or the entries for [`Settings::of`].
pub(super) fn config(root: &Section<'_>, mut warnings: Vec<String>, host: &Host) -> (Config, Settings) {
    let has_edition = upgrade::has_edition(root);
    let (listen, ports) = root.fixed_section("listen", listen::listen);
    let cluster =
        root.field(|it| &it.cluster, |root| root.fixed_section("cluster", |s| cluster::cluster(s, listen.mesh)));
    let in_cluster = cluster.discovery.is_some();
    let node = root.field(|it| &it.node, |root| root.fixed_section("node", |s| node(s, listen.mesh, in_cluster)));
    let has_delays = ["delay", "exchange_delay"].iter().any(|key| root.has_within("market", key));
    let (auth, rights) = root.section("auth", |s| auth::auth(s, has_delays || host.has_connect_hook));
    let (limits, memory) = root.section("limits", limits::limits);
    let drain = root.field(|it| &it.drain, |root| root.section("drain", |s| drain(s, in_cluster)));
    let balance = root.section("balance", balance::balance);
    let demo = root.field(|it| &it.demo, |root| DemoConfig { enabled: root.section("demo", is_enabled) });
    let examples =
        root.field(|it| &it.examples, |root| ExamplesConfig { enabled: root.section("examples", is_enabled) });
    let mut sockets = root.field(|it| &it.sockets, |root| socket::sockets(root, listen.http));
    if let Some(first) = sockets.first_mut().filter(|_| examples.enabled) {
        // The text editor among the examples connects there.
        first.y_websocket.get_or_insert_with(|| "/yjs".to_owned());
    }
    let (mqtt, overruns_slow_clients) = root.fixed_section("mqtt", mqtt::mqtt);
    let coap = root.fixed_section("coap", |s| coap::coap(s, &ports, &mqtt));
    let gateways = channel::Gateways {
        has_mqtt: listen.mqtt.or(listen.mqtts).is_some() || mqtt.websocket,
        has_coap: coap.is_some(),
        has_own_ports: !ports.own.is_empty(),
        has_site_messages: rights.site_keys.values().any(|key| !key.publish.is_empty()),
    };
    let example_channels = if examples.enabled { built_in::example_channels() } else { Vec::new() };
    let is_edge = root.has("edge");
    let edge = root.fixed_section("edge", |s| is_edge.then(|| edge::edge(s, gateways.has_devices())));
    let (books, books_join) = root.section("books", |s| books::books(s, auth.anonymous));
    let built_in = root.section("topics", built_in::groups);
    let channels = channel::channels(root, auth.anonymous, gateways, built_in);
    let presence = root.field(|it| &it.presence, |root| root.fixed_section("presence", presence));
    let (instruments, (attract_max, delays, field_names, market, delivery)) = root.section("market", |s| {
        let fixed = s.until_restart(|s| {
            (
                market::attract_max(s),
                delay::delays(s),
                market::field_names(s),
                s.field(|it| &it.market, market::market),
                s.field(|it| &it.delivery, market::delivery),
            )
        });
        (market::instruments(s), fixed)
    });
    let trades = root.fixed_section("trades", market::trades);
    let data_home = host.data_home.as_ref().filter(|_| !is_edge);
    let data_directory = root.field(
        |it| &it.data_directory,
        |root| {
            let directory = data_home?.directory_of(listen.http, &node.id);
            // Invented prices must not become the history of the real ones that this port serves on another day.
            Some(if store::has_only_invented_feeds(root) { directory.join("demo") } else { directory })
        },
    );
    let store =
        root.field(|it| &it.store, |root| root.fixed_section("store", |s| store::store(s, data_directory.clone())));
    let tick_log = root.fixed_section("tick_log", tick_log::tick_log);
    let sessions = root.section("sessions", |s| sessions::sessions(s, tick_log.as_ref()));
    let sinks = sink::sinks(root, tick_log.is_some(), &sessions);
    let (bars, bar_prices) = root.fixed_section("bars", |s| bars::bars(s, instruments.as_ref(), &delays, is_edge));
    let logic = root.fixed_section("logic", |s| logic::logic(s, limits.outbox_bytes));
    let (runtime, app_threads, app_request_timeout) = root.fixed_section("runtime", runtime);
    let surroundings = source::Surroundings::new(tick_log.as_ref(), &sinks, &field_names);
    let feeds = feed::feeds(root, surroundings.with_store(store.place.as_ref(), data_directory.as_deref()));
    let log = root.field(|it| &it.log, |root| root.section("log", log));
    let (otel, otel_tls) = root.fixed_section("otel", |s| {
        let otel = s.field(|it| &it.otel, otel);
        let tls = client_tls::for_https(s, "endpoint", &otel.endpoint);
        (otel, tls)
    });
    warnings.extend(security_warnings(&auth, &listen, is_edge));
    warnings.extend(ports.coaps.and_then(|_| auth::dtls_warning(&auth, &rights)));
    let entries = Vec::new();
    let config = Config {
        node,
        listen,
        cluster,
        auth,
        limits,
        drain,
        demo,
        examples,
        sockets,
        channels: [example_channels, channels.rules.clone()].concat(),
        presence,
        feeds: feeds.local,
        market,
        delivery,
        mqtt,
        store,
        data_directory,
        bars,
        runtime,
        log,
        otel,
        warnings,
        defects: Vec::new(),
        entries,
    };
    let settings = Settings {
        own_ports: ports.own,
        coap,
        edge,
        site_keys: rights.site_keys,
        psk_encodings: rights.psk_encodings,
        jwks_tls: rights.jwks_tls,
        otel_tls,
        rights_script: rights.script,
        licence_claims: rights.licence_claims,
        reader_keys: rights.reader_keys,
        rsa_algorithms: rights.rsa_algorithms,
        is_anonymous_write_set: rights.is_anonymous_write_set,
        room_bounds: memory.rooms,
        memory_limit: memory.process_bytes,
        balance,
        own_channels: channels.own.clone(),
        channel_guards: channels.guards.clone(),
        has_channel_entries: channels.has_entries,
        sources: feeds.sources,
        feed_books: feeds.books,
        live_settings: feeds.live,
        live_options: BTreeMap::new(),
        venue_settings: feeds.venues,
        venues: BTreeMap::new(),
        attract_max,
        delays,
        field_names,
        instrument_columns: instruments.as_ref().map(|it| it.columns.clone()).unwrap_or_default(),
        instruments_file: instruments.as_ref().map(|instruments| instruments.path.clone()),
        instruments: Arc::default(),
        trades,
        books,
        books_join,
        overruns_slow_clients,
        tick_log,
        sessions,
        sinks,
        bar_prices,
        logic,
        app_threads,
        app_request_timeout,
    };
    let listed = instruments.map(|instruments| instruments.file.instruments).unwrap_or_default();
    root.on_load(|| check_sections(root, &config, &settings, &listed));
    // A rule with a mistake is left out, so it would look like a missing one.
    if !has_edition && !root.has_problems() {
        root.on_load(|| upgrade::refuse_new_grants(root, &channels, &settings));
    }
    (config, settings)
}

/// Reports sections that contradict each other.
fn check_sections(root: &Section<'_>, config: &Config, settings: &Settings, instruments: &Instruments) {
    if config.demo.enabled && logic::has_guards(settings) {
        root.problem(
            "demo.enabled",
            "lets everybody broadcast on every topic, past the guards; remove it, or the settings `logic`",
        );
    }
    for (key, is_enabled) in [("examples.enabled", config.examples.enabled), ("demo.enabled", config.demo.enabled)] {
        if is_enabled && !config.auth.anonymous.read {
            root.warn(key, "opens its topics to clients without a token, although auth.anonymous.read is false");
        }
    }
    if settings.licence_claims.entitlements.is_some() && settings.instruments_file.is_none() {
        root.warn(
            "auth.jwt.entitlements_claim",
            "grants nothing, because the groups come from market.instruments, which is not set",
        );
    }
    let has_entitled_role = settings.licence_claims.roles.iter().any(|role| !role.entitlements.is_empty());
    if has_entitled_role && settings.instruments_file.is_none() {
        root.warn("auth.role", "has entitlements, which grant nothing because market.instruments is not set");
    }
    delay::check(root, config, settings, instruments);
    if settings.edge.is_some() {
        edge::check_others(root, config, settings);
    }
}

fn is_enabled(s: &Section<'_>) -> bool {
    s.value("enabled", false)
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

/// Also returns the number of threads for own code, and the timeout of its routes.
fn runtime(s: &Section<'_>) -> (RuntimeConfig, usize, Duration) {
    let workers = s.auto("workers", 1, 1_024);
    let compute_threads = s.between("compute_threads", 1, 1, 64);
    let app_threads = s.between("app_threads", 4, 1, 1_024);
    let app_request_timeout = s.between("app_request_timeout", secs(30), millis(100), HOUR);
    (RuntimeConfig { workers, compute_threads, pin: pin(s) }, app_threads, app_request_timeout)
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
