//! Reads all settings from the merged tree: their defaults, their limits, and the rules between them.

mod auth;
mod balance;
mod bars;
mod channel;
mod cluster;
mod coap;
mod connection;
mod edge;
mod feed;
mod limits;
mod logic;
mod market;
mod mqtt;
mod own_ports;
mod sink;
mod socket;
mod source;
mod store;
mod tick_log;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU32;
use std::time::Duration;

use tickwire_presence::PresenceConfig;
use tracing_subscriber::EnvFilter;

pub(crate) use self::channel::STATE as DEFAULT_STATE;
pub(super) use self::channel::access_named;
use super::Config;
use super::layers::TreeNode;
use super::reader::Section;
use super::sections::*;
use super::values::Setting;

/// The sections of the file. An environment variable can set one of them as a whole, for example `TICKWIRE_FEED`.
pub(super) const SECTIONS: [&str; 27] = [
    "node", "listen", "cluster", "edge", "auth", "limits", "drain", "balance", "demo", "examples", "socket", "channel",
    "presence", "feed", "market", "trades", "mqtt", "coap", "store", "tick_log", "sink", "bars", "logic", "runtime",
    "log", "otel", "app",
];

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Reads all settings, in the order in which they depend on each other.
pub(super) fn config(root: &Section<'_>, mut warnings: Vec<String>) -> Config {
    let (listen, OtherPorts { has_coap, has_own }) = root.until_restart(|root| root.section("listen", listen));
    let cluster = root.until_restart(|root| root.section("cluster", |s| cluster::cluster(s, listen.mesh)));
    let node = root.until_restart(|root| root.section("node", |s| node(s, listen.mesh, cluster.discovery.is_some())));
    let (auth, has_site_messages) = root.section("auth", auth::auth);
    let limits = root.section("limits", limits::limits);
    let drain = root.section("drain", |s| drain(s, cluster.discovery.is_some()));
    root.section("balance", balance::balance);
    let demo = root.section("demo", |s| DemoConfig { enabled: s.value("enabled", false) });
    let examples = root.section("examples", |s| ExamplesConfig { enabled: s.value("enabled", false) });
    let mut sockets = socket::sockets(root, listen.http);
    if let Some(first) = sockets.first_mut().filter(|_| examples.enabled) {
        // The text editor among the examples connects there.
        first.y_websocket.get_or_insert_with(|| "/yjs".to_owned());
    }
    let mqtt = root.until_restart(|root| root.section("mqtt", mqtt::mqtt));
    root.until_restart(|root| root.section("coap", coap::coap));
    let has_mqtt = listen.mqtt.or(listen.mqtts).is_some() || mqtt.websocket;
    let example_channels = if examples.enabled { channel::example_channels() } else { Vec::new() };
    let is_edge = root.has("edge");
    root.until_restart(|root| {
        root.section("edge", |s| is_edge.then(|| edge::edge(s, has_mqtt || has_coap || has_own)))
    });
    let has_other_gateways = has_coap || has_own || has_site_messages;
    let channels = channel::channels(root, auth.anonymous, channel::Gateways { has_mqtt, has_other_gateways });
    let channels = example_channels.into_iter().chain(channels).collect();
    if demo.enabled && root.has_recorded(".logic") {
        root.problem(
            "demo.enabled",
            "lets everybody broadcast on every topic, past the guards; remove it, or the settings `logic`",
        );
    }
    let presence = root.until_restart(|root| root.section("presence", presence));
    let (market, delivery) =
        root.until_restart(|root| root.section("market", |s| (market::market(s), market::delivery(s))));
    // No CoAP client of an earlier version has used these names, so the built-in catch-all for CoAP leaves them to the trades.
    let has_trade_topics = has_coap && !has_mqtt && !root.has("channel");
    root.until_restart(|root| root.section("trades", |s| market::trades(s, has_trade_topics)));
    let store = root.until_restart(|root| root.section("store", store::store));
    let tick_log = root.until_restart(|root| root.section("tick_log", tick_log::tick_log));
    let written_topics = sink::sinks(root, tick_log.is_some());
    let bars = root.until_restart(|root| root.section("bars", bars::bars));
    root.until_restart(|root| root.section("logic", logic::logic));
    let runtime = root.until_restart(|root| root.section("runtime", runtime));
    let feeds = feed::feeds(root, source::Surroundings::new(tick_log, written_topics));
    let log = root.section("log", log);
    let otel = root.until_restart(|root| root.section("otel", otel));
    warnings.extend(security_warnings(&auth, &listen, is_edge));
    warnings.extend(cluster::warnings(&cluster, listen.mesh));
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
        channels,
        presence,
        feeds,
        market,
        delivery,
        mqtt,
        store,
        bars,
        runtime,
        log,
        otel,
        warnings,
        defects: Vec::new(),
        entries,
    };
    if is_edge {
        edge::check_others(root, &config);
    }
    config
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
    if !loopback && !is_edge && auth.publish == PublishMode::Key && !can(Scope::Publish) {
        warnings
            .push("no [[auth.key]] has the scope \"publish\": nobody can publish quotes over HTTP or gRPC".to_owned());
    }
    if !listen.admin.ip().is_loopback() && !can(Scope::Admin) {
        warnings.push(
            "no [[auth.key]] has the scope \"admin\": calls to listen.admin that change or debug the server are refused"
                .to_owned(),
        );
    }
    warnings
}

/// Which of the ports are set that [`ListenConfig`] does not have.
struct OtherPorts {
    has_coap: bool,
    has_own: bool,
}

fn listen(s: &Section<'_>) -> (ListenConfig, OtherPorts) {
    let local = |port| SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port);
    let listen = ListenConfig {
        http: s.value("http", local(4000)),
        grpc: s.value("grpc", local(4001)),
        admin: s.value("admin", local(4040)),
        mesh: s.value("mesh", local(4100)),
        mqtt: s.option("mqtt"),
        mqtts: s.option("mqtts"),
        tls: None,
    };
    let mut named = vec![("http", listen.http), ("grpc", listen.grpc), ("admin", listen.admin), ("mesh", listen.mesh)];
    named.extend(listen.mqtt.map(|address| ("mqtt", address)));
    named.extend(listen.mqtts.map(|address| ("mqtts", address)));
    let coap: Vec<_> = ["coap", "coaps"].into_iter().filter_map(|key| Some((key, s.option(key)?))).collect();
    named.extend(&coap);
    for (i, (name, address)) in named.iter().enumerate() {
        if let Some((other, _)) = named[..i].iter().find(|(_, earlier)| conflicts(*earlier, *address)) {
            // Report the address that the user has set. The other one is a default.
            let (at, of) = if s.has(name) { (name, other) } else { (other, name) };
            let message = format!("{} is also the address of {}; give each its own port", address.to_toml(), s.key(of));
            s.problem(at, message);
        }
    }
    let own_ports = own_ports::addresses(s, &named);
    let tls = s.section("tls", limits::tls);
    if own_ports.has_tls && tls.is_none() {
        s.problem(
            "app_tls",
            "needs a certificate; set listen.tls.cert and listen.tls.key, or use listen.app without TLS",
        );
    }
    if listen.mqtts.is_some() && tls.is_none() {
        s.problem(
            "mqtts",
            "needs a certificate; set listen.tls.cert and listen.tls.key, or use listen.mqtt without TLS",
        );
    }
    (ListenConfig { tls, ..listen }, OtherPorts { has_coap: !coap.is_empty(), has_own: own_ports.has_any })
}

/// Whether two listeners need the same port. An unspecified address such as `0.0.0.0` uses the port on all addresses.
fn conflicts(a: SocketAddr, b: SocketAddr) -> bool {
    a.port() != 0 && a.port() == b.port() && (a.ip() == b.ip() || a.ip().is_unspecified() || b.ip().is_unspecified())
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
    let workers = s.auto("workers", 1, 1_024);
    let compute_threads = s.between("compute_threads", 1, 1, 64);
    s.between("app_threads", 4_usize, 1, 1_024);
    RuntimeConfig { workers, compute_threads, pin: pin(s) }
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
