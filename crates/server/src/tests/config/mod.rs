//! Tests the configuration through its public interface: sources, positions, suggestions, error messages and masked secrets.

use std::{collections::BTreeMap, io::Write as _, path::PathBuf};

use tickwire_channels::handshake::Origins;
use tickwire_config::*;
use tickwire_feeds::FeedKind;
use tickwire_market::{Symbol, Symbols};

use crate::EXTENSIONS;

mod access;
mod calendar;
mod defaults;
mod edge;
#[cfg(all(feature = "kafka", feature = "nats", feature = "rabbitmq", feature = "logic"))]
mod every_key;
mod mounted;
mod restart;
mod settings;
mod sizes;
mod spellings;
mod store;
mod upgrade;

/// Lets the `[[channel]]` rules of a test leave the tickers out.
const BUILT_IN: &str = "topics.built_in=market,devices";

const ISSUER_AND_AUDIENCE: [&str; 2] = ["auth.jwt.issuer=id", "auth.jwt.audience=prices"];

/// Loads a configuration from the text of a file, environment variables and values of `--set`.
fn load(text: &str, env: &[(&str, &str)], sets: &[&str]) -> Result<Config, Vec<String>> {
    let file = written(text);
    let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let sets = sets.iter().map(|set| (*set).to_owned()).collect();
    let path = file.path().display().to_string();
    let result = Config::load(Sources { file: Some(PathBuf::from(&path)), env, sets }, EXTENSIONS);
    result.map_err(|errors| errors.to_string().replace(&path, "t.toml").lines().map(str::to_owned).collect())
}

fn settings(text: &str, sets: &[&str]) -> Config {
    load(text, &[], sets).unwrap()
}

/// What the node gets, without the parts that name a source.
fn typed_values(mut config: Config) -> String {
    config.entries.clear();
    config.warnings.clear();
    config.defects.clear();
    format!("{config:#?}")
}

fn written(text: &str) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file
}

/// Checks that there is exactly one error for each expected fragment, in any order.
#[track_caller]
fn check_problems(text: &str, env: &[(&str, &str)], sets: &[&str], expected: &[&str]) {
    let problems = load(text, env, sets).expect_err("the configuration is invalid");
    let mut rest = problems.clone();
    for expected in expected {
        match rest.iter().position(|problem| problem.contains(expected)) {
            Some(found) => drop(rest.remove(found)),
            None => panic!("no error contains: {expected}\n{problems:#?}"),
        }
    }
    assert_eq!(rest, Vec::<String>::new(), "unexpected errors");
}

fn entry<'a>(config: &'a Config, key: &str) -> &'a Entry {
    config.entries.iter().find(|entry| entry.key == key).unwrap_or_else(|| panic!("{key} has no entry"))
}

/// The values of all settings, without their sources.
fn values(config: &Config) -> BTreeMap<&str, Option<&str>> {
    config.entries.iter().map(|entry| (entry.key.as_str(), entry.value.as_deref())).collect()
}

#[test]
fn empty_configuration_is_valid() {
    let config = Config::default();
    assert_eq!((config.entries[0].key.as_str(), config.entries[2].key.as_str()), ("node.id", "listen.http"));
    assert_eq!(config.listen.http.to_string(), "127.0.0.1:4000");
    assert_eq!(config.sockets.len(), 1);
    assert_eq!(config.sockets[0].path, "/socket");
    assert_eq!(config.channels.iter().map(|rule| rule.pattern.to_string()).collect::<Vec<_>>(), ["ticker:*"]);
    assert!(config.feeds.is_empty());
    assert!(config.node.id.ends_with(":4100"), "{}", config.node.id);
    assert_eq!(config.warnings, Vec::<String>::new());
}

#[test]
fn later_sources_override_earlier_ones() {
    let text = "[listen]\nhttp = '127.0.0.1:1'\ngrpc = '127.0.0.1:2'\nadmin = '127.0.0.1:3'\n";
    let env = [("TICKWIRE_LISTEN__GRPC", "127.0.0.1:20"), ("TICKWIRE_LISTEN__ADMIN", "127.0.0.1:30")];
    let config = load(text, &env, &["listen.admin=127.0.0.1:299", "listen.admin=127.0.0.1:300"]).unwrap();
    let ports =
        [config.listen.http, config.listen.grpc, config.listen.admin, config.listen.mesh].map(|address| address.port());
    assert_eq!(ports, [1, 20, 300, 4100]);
    let origins =
        ["http", "grpc", "admin", "mesh"].map(|key| entry(&config, &format!("listen.{key}")).origin.to_string());
    assert!(origins[0].ends_with(":2:8"), "{}", origins[0]);
    assert_eq!(origins[1..], ["TICKWIRE_LISTEN__GRPC", "--set", "default"]);
}

#[test]
fn environment_variables_support_all_types() {
    let env = [
        ("TICKWIRE_LIMITS__CONNECTIONS", "1_000"),
        ("TICKWIRE_LIMITS__BODY_BYTES", "2MiB"),
        ("TICKWIRE_DRAIN__SPREAD", "3s"),
        ("TICKWIRE_RUNTIME__PIN", "true"),
        ("TICKWIRE_MARKET__SYMBOLS", "listed"),
        ("TICKWIRE_MARKET__LISTED", "EURUSD, BTCUSDT.P"),
        ("TICKWIRE_AUTH__ANONYMOUS", r#"{"read": false}"#),
        ("TICKWIRE_LISTEN__HTTP", "[::1]:4000"),
        (
            "TICKWIRE_SOCKET",
            r#"[{"path": "/a", "origins": ["https://x.example"]}, {"path": "/b", "idle_timeout": "5s"}]"#,
        ),
        (
            "TICKWIRE_FEED",
            r#"[{"kind": "replay", "path": "ticks", "speed": 2.5, "symbols": {"spot-btcusdt": "BTC-USDT"}}]"#,
        ),
        ("PATH", "/bin"),
    ];
    let config =
        load("", &env, &["auth.anonymous={write = true}", "log.level=debug", "node.zone=\"7\"", "node.id=7"]).unwrap();
    assert_eq!(config.limits.connections, Some(1000));
    assert_eq!(config.limits.body_bytes, 2 << 20);
    assert_eq!(config.drain.spread.as_secs(), 3);
    assert!(config.runtime.pin);
    let listed = ["EURUSD", "BTCUSDT.P"].map(|text| Symbol::new(text).unwrap());
    assert_eq!(config.market.symbols, Symbols::Listed(listed.into_iter().collect()));
    assert_eq!(config.auth.anonymous, AnonymousPermissions { read: false, write: true });
    assert_eq!(config.listen.http.to_string(), "[::1]:4000");
    assert_eq!(config.sockets.iter().map(|mount| mount.path.as_str()).collect::<Vec<_>>(), ["/a", "/b"]);
    assert_eq!(config.sockets[0].origins, Origins::List(vec!["https://x.example".parse().unwrap()]));
    let FeedKind::Replay(replay) = &config.feeds[0].kind else { panic!("expected a replay") };
    assert_eq!((replay.speed.factor(), &replay.paths[..]), (Some(2.5), &[PathBuf::from("ticks")][..]));
    assert_eq!(replay.symbols.symbol_of("spot-btcusdt").unwrap().as_str(), "BTC-USDT");
    assert_eq!((config.log.level.as_str(), config.node.zone.as_str(), config.node.id.as_str()), ("debug", "7", "7"));
}

#[test]
fn newline_at_end_of_secret_file_is_removed() {
    let secret = written("0123456789abcdef0123456789abcdef\n");
    let path = secret.path().to_str().unwrap();
    let expected = Some(Secret::new("0123456789abcdef0123456789abcdef"));
    let config = load("", &[("TICKWIRE_AUTH__JWT__HS256_SECRET_FILE", path)], &[]).unwrap();
    assert_eq!(config.auth.jwt.hs256_secret, expected);
    let config = load(&format!("auth.jwt.hs256_secret_file = '{path}'"), &[], &[]).unwrap();
    assert_eq!(config.auth.jwt.hs256_secret, expected);

    check_problems(
        "auth.jwt.hs256_secret_file = '/none'\ncluster.secret_file = '/none'\ncluster.secret = 'x'",
        &[("TICKWIRE_NODE__ID_FILE", "/none"), ("TICKWIRE_LOG__LEVEL", "info"), ("TICKWIRE_LOG__LEVEL_FILE", path)],
        &[],
        &[
            "log.level: is also set by TICKWIRE_LOG__LEVEL; remove one of the two (from the environment: TICKWIRE_LOG__LEVEL_FILE)",
            "node.id: cannot read /none: no such file; check the path (from the environment: TICKWIRE_NODE__ID_FILE)",
            "t.toml:2:23: cluster.secret_file: cluster.secret is also set; remove one of the two",
            "t.toml:1:30: auth.jwt.hs256_secret_file: cannot read /none: no such file",
        ],
    );
}

#[test]
fn all_errors_are_reported_with_positions() {
    let text = "\
[listen]
http = \"4000x\"
gprc = \"127.0.0.1:1\"

[limits]
connections = 0
body_bytes = \"much\"
header_timeout = 10

[drian]
delay = \"1s\"

[[socket]]
path = \"socket\"
origins = [\"app.example\"]
longpoll = \"maybe\"

[[socket]]
path = \"/v1/x\"
";
    check_problems(
        text,
        &[("TICKWIRE_RUNTIME__PIN", "maybe"), ("TICKWIRE_MARKET__RNIG", "1")],
        &["log.format=xml", "shards=4", "market", "=1"],
        &[
            "t.toml:2:8: listen.http: \"4000x\" is not an address:port, for example \"0.0.0.0:4000\"",
            "t.toml:3:1: listen.gprc: unknown key; did you mean listen.grpc?",
            "t.toml:6:15: limits.connections: 0 is out of range, expected 1 to 10000000",
            "t.toml:7:14: limits.body_bytes: \"much\" is not a size, for example 65536, \"64KiB\" or \"1MiB\"",
            "t.toml:8:18: limits.header_timeout: 10 has no unit; write a duration such as \"250ms\", \"10s\", \"1m\" or \"1h\"",
            "t.toml:10:2: drian: unknown key; did you mean drain?",
            "t.toml:14:8: socket[0].path: \"socket\" is not a valid path, for example \"/socket\"",
            "t.toml:15:11: socket[0].origins: a list contains an invalid origin: \"app.example\" is not an origin: expected https://host",
            "t.toml:16:12: socket[0].longpoll: \"maybe\" is neither true nor false",
            "t.toml:19:8: socket[1].path: \"/v1/x\" is reserved for the HTTP API or the web page",
            "\"market\" is not KEY=VALUE, for example limits.connections=1000 (from --set)",
            "\"\" is not a key, for example listen.http (from --set)",
            "runtime.pin: \"maybe\" is neither true nor false (from the environment: TICKWIRE_RUNTIME__PIN)",
            "log.format: \"xml\" is not one of \"auto\", \"text\", \"json\" (from --set)",
            "market.rnig: unknown key; did you mean market.ring? (from the environment: TICKWIRE_MARKET__RNIG)",
            "shards: unknown key; did you mean market.shards? (from --set)",
        ],
    );
}

/// Otherwise the request would decide whether a client reaches the socket, the API or the files of the page.
#[test]
fn socket_path_must_not_overlap_api_or_web_page() {
    for path in ["/v1", "/v1/a", "/assets", "/assets/a"] {
        let problems = load("", &[], &[&format!("socket=[{{path=\"{path}\"}}]")]).expect_err(path);
        assert!(
            problems.len() == 1 && problems[0].contains("is reserved for the HTTP API or the web page"),
            "{problems:?}"
        );
    }
    assert!(load("", &[], &["socket=[{path=\"/v10\"}, {path=\"/a/v1\"}]"]).is_ok());
}

#[test]
fn invalid_thread_counts_are_rejected() {
    let seen = "[runtime]\nworkers = 10000\ncompute_threads = 0\npin = 2\n";
    check_problems(
        seen,
        &[],
        &[],
        &[
            "t.toml:2:11: runtime.workers: 10000 is out of range, expected 1 to 1024",
            "t.toml:3:19: runtime.compute_threads: 0 is out of range, expected 1 to 64",
            "t.toml:4:7: runtime.pin: 2 is neither true nor false",
        ],
    );
    for bad in ["workers=0", "workers=all", "workers=-1", "workers=1.5", "compute_threads=65", "compute_threads=auto"] {
        let problems = load("", &[], &[&format!("runtime.{bad}")]).expect_err(bad);
        assert_eq!(problems.len(), 1, "{problems:?}");
        assert!(problems[0].starts_with("runtime."), "{problems:?}");
    }
    let config = load("", &[("TICKWIRE_RUNTIME__WORKERS", "1024")], &["runtime.compute_threads=64"]).unwrap();
    assert_eq!((config.runtime.workers, config.runtime.compute_threads), (Some(1024), 64));
    assert_eq!(load("", &[], &["runtime.workers=auto"]).unwrap().runtime.workers, None);
}

/// The filter would take `verbose` for the name of a module, and drop nearly all logs.
#[test]
fn unknown_log_level_is_rejected() {
    for good in ["info", "WARN", "off", "info,tickwire_market=debug", "tickwire_channels=trace"] {
        assert_eq!(load("", &[], &[&format!("log.level={good:?}")]).unwrap().log.level, good);
    }
    for bad in ["verbose", "", "info,verbose", "market=loud"] {
        assert!(load("", &[], &[&format!("log.level={bad:?}")]).is_err(), "{bad}");
    }
}

#[test]
fn syntax_errors_have_position_and_hint() {
    check_problems(
        "[listen]\nhttp = 0.0.0.0:4000\nadmin =\n[node\nid = 'a'\nx = 'b'\n",
        &[("TICKWIRE_RUNTIME__PIN", "2")],
        &[],
        &[
            "t.toml:2:11: invalid float; write text in quotes, for example key = \"value\" (at \"http\")",
            "t.toml:3:8: string values must be quoted; write a value after the `=` (at \"admin\")",
            "t.toml:4:6: unclosed table; write a section as [name], and an entry of a list as [[name]] (at \"[node\")",
            "runtime.pin: \"2\" is neither true nor false",
        ],
    );
    check_problems("node.id = 'a'\nnode.id = 'b'\n", &[], &[], &["t.toml:2:6: duplicate key"]);
    check_problems("listen: x\n", &[], &[], &["write a setting as key = value"]);
    let problems = load("auth.jwt.hs256_secret = topsecretword\n", &[], &[]).expect_err("no quotes");
    assert!(problems[0].starts_with("t.toml:1:"), "{problems:?}");
    assert!(problems[0].contains("write text in quotes"), "{problems:?}");
    assert!(!problems.join("").contains("topsecretword"), "{problems:?}");
}

#[test]
fn contradictory_settings_are_rejected() {
    check_problems(
        "listen.grpc = '0.0.0.0:4000'\nmarket.listed = ['A']\ncluster.require = true\ndrain.spread = '2m'\n",
        &[],
        &[],
        &[
            "t.toml:1:15: listen.grpc: \"0.0.0.0:4000\" is also the address of listen.http",
            "t.toml:3:19: cluster.require: needs cluster.expect",
            "drain.deadline: \"1m\" is shorter than drain.delay and drain.spread together (\"2m\")",
            "t.toml:2:17: market.listed: is not used while market.symbols is \"open\"",
        ],
    );
}

#[test]
fn time_of_a_history_needs_a_history() {
    check_problems(
        "[[channel]]\npattern = 'room:*'\nkind = 'room'\nhistory_keep = '2h'\n\
         [[channel]]\npattern = 'hall:*'\nkind = 'room'\nhistory = 5\nhistory_keep = '0s'\n",
        &[],
        &[],
        &[
            "t.toml:4:16: channel[0].history_keep: is not used while channel[0].history is 0; set that to the number of",
            "t.toml:9:16: channel[1].history_keep: \"0s\" is out of range, expected \"1s\" to \"366d\"",
        ],
    );
}

/// An invalid value is replaced by the default. Conflicts between that default and other keys are not reported.
#[test]
fn invalid_value_causes_only_one_error() {
    let neither = "market.symbols: \"listd\" is neither \"open\" nor \"listed\"";
    check_problems("market = {symbols = 'listd', listed = ['A']}", &[], &[], &[neither]);
    check_problems("[[socket]]\n[[socket]]\npath = 'x'", &[], &[], &["socket[1].path: \"x\" is not a valid path"]);
}

#[test]
fn invalid_limits_and_certificates_are_explained() {
    check_problems(
        "limits = {connections_per_user = 0, joins_per_second_per_address = 'many', trusted_proxies = ['10.0.0.0/8', 'lan'],\
         client_address_header = 'Forwarded', accepts_per_second_per_address = 'none'}\nlisten.tls.cert = 'x'",
        &[],
        &[],
        &[
            "limits.connections_per_user: 0 is out of range, expected 1 to 10000000",
            "limits.joins_per_second_per_address: \"many\" is not a non-negative whole number; \"none\" is also allowed",
            "limits.trusted_proxies: a list contains \"lan\", which is neither a network nor an address",
            "limits.client_address_header: \"Forwarded\" is not supported, because it is not a plain list of addresses",
            "listen.tls.cert: needs listen.tls.key; set both keys, or neither",
        ],
    );
    let missing = "listen.tls = {cert = 'no-such.crt', key = 'no-such.key'}";
    check_problems(missing, &[], &[], &["listen.tls.cert: no-such.crt cannot be read: No such file"]);
}

#[test]
fn errors_are_sorted_by_position_in_file() {
    let problems = load("log.level = 1\nx = 1\nlisten.http = 1\n", &[("TICKWIRE_A__B", "")], &[]).expect_err("four");
    let starts: Vec<_> = problems.iter().map(|problem| problem.split(' ').next().unwrap()).collect();
    assert_eq!(starts, ["t.toml:1:13:", "t.toml:2:1:", "t.toml:3:15:", "a:"]);
}

#[test]
fn unsupported_features_are_rejected() {
    check_problems(
        "otel.endpoint = 'x'\n\
         channel = [{pattern = 'occupied:*', kind = 'occupancy'}, {pattern = 'bars:*', kind = 'bars'}]\n",
        &[],
        &[],
        &[
            "channel[0].pattern: must begin with \"occupancy:\"",
            "channel[1].kind: \"bars\" needs no [[channel]]: bars:, stats: and top:movers are built in",
            "otel.endpoint: \"x\" is not a URL",
        ],
    );
}

#[test]
fn missing_and_unused_cluster_keys_are_reported() {
    check_problems(
        "[cluster]\ndiscovery = 'dns'\nseeds = ['a:1']\nsecret = 'short'\n",
        &[],
        &[],
        &[
            "cluster.discovery: \"dns\" needs cluster.dns_name, for example \"tickwire-headless\"",
            "cluster.seeds: is not used while cluster.discovery is \"dns\"; set that to \"static\", or remove this key",
            "cluster.secret: has 5 bytes, expected at least 32; create one with: openssl rand -hex 32",
        ],
    );
    check_problems(
        "[cluster]\nseeds = ['a']\ndns_name = 'a b'\nservice = 'A'\n",
        &[],
        &[],
        &[
            "cluster.seeds: a list contains \"a\", which is not a host:port",
            "cluster.seeds: is not used while cluster.discovery is \"none\"",
            "cluster.dns_name: \"a b\" is not a valid DNS name",
            "cluster.dns_name: is not used while cluster.discovery is \"none\"; set that to \"dns\" or \"dns_srv\"",
            "cluster.service: \"A\" is not a valid Kubernetes name",
            "cluster.service: is not used while",
        ],
    );
    check_problems(
        "cluster.discovery = 'gossip'\n[cluster.tls]\nca = '/none'\nserver_name = 'x'\n",
        &[],
        &[],
        &[
            "cluster.discovery: \"gossip\" is not one of \"none\", \"static\", \"dns\", \"dns_srv\", \"kubernetes\"",
            "cluster.tls.ca: needs cluster.tls.cert: mutual TLS requires cert, key and ca",
            "cluster.tls.ca: needs cluster.tls.key: mutual TLS requires cert, key and ca",
        ],
    );
}

/// Without a secret, everyone who can reach the port of the mesh could join the cluster.
#[test]
fn mesh_on_other_than_loopback_needs_secret() {
    let dns = ["cluster.discovery=dns", "cluster.dns_name=tickwire:4100"];
    let with = |sets: &[&'static str]| [&dns[..], sets].concat();
    let config = load("", &[], &dns).unwrap();
    let [warning] = &config.warnings[..] else { panic!("{:?}", config.warnings) };
    assert!(warning.contains("nodes on other machines cannot connect"), "{warning}");
    assert_eq!(config.drain.delay.as_secs(), 5);
    assert_eq!(Config::default().drain.delay.as_secs(), 0);
    let missing = "cluster.secret: is missing, but other machines can reach listen.mesh \"10.0.0.5:4100\"";
    check_problems("", &[], &with(&["listen.mesh=10.0.0.5:4100"]), &[missing]);
    let advertised = "cluster.secret: is missing, but other machines can reach cluster.advertise \"10.0.0.5:4100\"";
    check_problems("", &[], &with(&["cluster.advertise=10.0.0.5"]), &[advertised]);
    let secret = "cluster.secret=0123456789abcdef0123456789abcdef";
    let open = ["listen.mesh=0.0.0.0:4100", secret];
    let config = load("", &[("TICKWIRE_CLUSTER__ADVERTISE", "10.0.0.5")], &with(&open)).unwrap();
    assert_eq!(config.cluster.advertise, Some("10.0.0.5:4100".parse().unwrap()));
    check_problems("", &[], &with(&["listen.mesh=127.0.0.1:0"]), &["node.id: is missing; with port 0"]);
    load("", &[], &["cluster.discovery=static", "cluster.seeds=[]"]).unwrap();
}

#[test]
fn each_entry_of_a_list_is_checked() {
    check_problems(
        "[[channel]]\nkind = 'room'\nbroadcast = ['phx_join']\n[[channel]]\npattern = 'a*b'\nkind = 'rom'\n\
         [[feed]]\nkind = 'replay'\nspeed = 'fast'\n[[feed]]\nkind = 'binance'\nurl = 'http://x'\nsymbols = {a = 'b c'}\n\
         [[feed]]\nkind = 'simulated'\n[[feed]]\nkind = 'simulated'\nsede = 1\n\
         [[auth.key]]\nsecret = 'short'\nscopes = ['root']\nexpires = 2030-01-01\n",
        &[],
        &[],
        &[
            "auth.key[0].secret: has 5 bytes, expected at least 16; create one with: openssl rand -hex 32",
            "auth.key[0].scopes: a list contains \"root\", expected \"publish\", \"admin\", \"devices\" or \"edge\"",
            "auth.key[0].expires: 2030-01-01 is not a time with a time zone, for example 2027-01-01T00:00:00Z",
            "auth.key[0].name: is missing",
            "channel[0].pattern: is missing",
            "channel[0].broadcast: a list contains \"phx_join\"",
            "channel[1].pattern: \"a*b\" has a * that is not its last character",
            "channel[1].kind: \"rom\" is not one of \"ticker\", \"room\", \"state\", \"doc\", \"topic\", \"occupancy\"",
            "feed[0].path: is missing",
            "feed[0].speed: \"fast\" is neither a number such as 1 or 10 nor \"max\"",
            "feed[1].url: \"http://x\" is not a WebSocket URL",
            "feed[1].symbols: a = \"b c\": ",
            "feed[3].name: \"simulated\" is also the name of an earlier [[feed]]",
            "feed[3].sede: unknown key; did you mean feed[3].seed?",
        ],
    );
}

#[test]
fn missing_configuration_file_is_named() {
    let sources = Sources { file: Some(PathBuf::from("no/such.toml")), ..Sources::default() };
    let message = Config::load(sources, EXTENSIONS).expect_err("there is none").to_string();
    assert_eq!(message, "cannot read no/such.toml: no such file; check the path");
}

#[test]
fn unrelated_environment_variables_are_ignored_and_typos_reported() {
    let env = [
        ("TICKWIRE_PORT_4000_TCP_ADDR", "10.0.0.1"),
        ("TICKWIRE_SERVICE_HOST", "10.0.0.1"),
        ("TICKWIRE_PORT", "tcp://10.0.0.1:4000"),
        ("TICKWIRE_DATA", "/data"),
        ("TICKWIRE_HTTP", "0.0.0.0:4000"),
    ];
    let config = load("", &env, &[]).unwrap();
    let [warning] = &config.warnings[..] else { panic!("{:?}", config.warnings) };
    assert!(warning.contains("TICKWIRE_HTTP is not a setting"), "{warning}");
}

#[test]
fn insecure_settings_cause_warnings() {
    let config =
        load("auth = {publish = 'open', anonymous.write = true}\nlisten.admin = '0.0.0.0:4040'\n", &[], &[]).unwrap();
    let text = config.warnings.join("\n");
    for part in ["auth.publish = \"open\"", "auth.anonymous.write = true", "scope \"admin\""] {
        assert!(text.contains(part), "{text}");
    }
    let config = load("listen.http = '0.0.0.0:4000'\n", &[], &[]).unwrap();
    assert!(config.warnings[0].contains("nobody can publish"), "{:?}", config.warnings);
}

#[test]
fn secrets_are_masked_everywhere() {
    let text = "[auth.jwt]\nhs256_secret = 'topsecret-topsecret-topsecret-topsecret'\n\
                [[auth.key]]\nname = 'a'\nsecret = 'topsecret-key-of-a'\nscopes = ['publish']\n";
    let config = load(text, &[("TICKWIRE_CLUSTER__SECRET", "topsecret-topsecret-topsecret-cluster")], &[]).unwrap();
    for shown in [format!("{config:?}"), config.to_toml(), config.to_json().to_string()] {
        assert!(!shown.contains("topsecret"), "{shown}");
        assert!(shown.contains("***"), "{shown}");
    }
    for wrong in ["topsecret", "[\"topsecret\"]"] {
        let problems = load("", &[("TICKWIRE_CLUSTER__SECRET", wrong)], &[]).expect_err("too short, or no text");
        assert!(!problems.join("").contains("topsecret"), "{problems:?}");
    }
}

/// The output of `config print` is a valid file that results in the same configuration.
#[test]
fn printed_configuration_is_valid_and_equivalent() {
    let text = "node.zone = 'a \"quoted\" zone'\nmarket.listed = ['A', 'B']\nmarket.symbols = 'listed'\n\
                [[feed]]\nkind = 'replay'\npath = ['a', 'b']\nspeed = 'max'\nsymbols = {'x y' = 'X'}\ncsv_start = '09:05'\n\
                [[feed]]\nkind = 'simulated'\nrate = 1.5\n[[feed]]\nkind = 'binance'\nsilence = '7s'\n";
    for text in ["", text] {
        let config = load(text, &[], &["limits.connections=5"]).unwrap();
        let rendered = config.to_toml();
        let again = load(&rendered, &[], &[]).unwrap_or_else(|problems| panic!("{problems:#?}\n{rendered}"));
        assert_eq!(values(&again), values(&config), "{rendered}");
    }
}

/// The printed file lacks only the masked secret.
#[test]
fn expiry_of_printed_api_key_can_be_parsed() {
    let key = "auth.key = [{name = 'a', secret = '0123456789abcdef', expires = 2027-01-01T01:00:00+01:00}]";
    let rendered = load(key, &[], &[]).unwrap().to_toml();
    assert!(rendered.contains("expires = 2027-01-01T00:00:00Z"), "{rendered}");
    let problems = load(&rendered, &[], &[]).unwrap_err();
    assert!(problems.len() == 1 && problems[0].contains("secret"), "{problems:?}");
    let late = key.replace("2027-01-01T01:00:00+01:00", "'9999-12-31T23:59:59-01:00'");
    assert!(load(&late, &[], &[]).is_err(), "the year 10000");
}

/// A key that no source sets has the default as its source, even if the file sets other keys of the same table.
#[test]
fn unset_keys_have_default_as_source() {
    let config = load("[cluster]\nname = 'a'\n[[socket]]\npath = '/a'\n", &[], &[]).unwrap();
    let set: Vec<_> =
        config.entries.iter().filter(|entry| entry.origin != Origin::Default).map(|entry| entry.key.as_str()).collect();
    assert_eq!(set, ["cluster.name", "socket[0].path"]);
}

/// An incomplete or damaged file causes errors, but no panic.
#[test]
fn invalid_text_never_panics() {
    let text = default_text(EXTENSIONS);
    for end in (0..text.len()).step_by(97).filter(|end| text.is_char_boundary(*end)) {
        let _ = load(&text[..end], &[], &[]);
    }
    let mut rng = fastrand::Rng::with_seed(5);
    let alphabet: Vec<char> = "[]{}=.,\"'#\n\\ \tabz019-_:*€\0".chars().collect();
    for _ in 0..2_000 {
        let noise: String = (0..rng.usize(0..40)).map(|_| alphabet[rng.usize(0..alphabet.len())]).collect();
        let _ = load(&format!("[socket]\n{noise}"), &[("TICKWIRE_FEED", &noise)], &[&noise]);
    }
}

#[test]
fn json_output_has_types_and_sources() {
    let config = load("limits.connections = 5\n", &[("TICKWIRE_RUNTIME__PIN", "true")], &[]).unwrap();
    let json = config.to_json();
    let find = |key: &str| json.as_array().unwrap().iter().find(|entry| entry["key"] == key).unwrap().clone();
    let connections = find("limits.connections");
    assert_eq!(
        (&connections["value"], &connections["source"], &connections["line"]),
        (&5.into(), &"file".into(), &1.into())
    );
    let pin = find("runtime.pin");
    assert_eq!((&pin["value"], &pin["variable"]), (&true.into(), &"TICKWIRE_RUNTIME__PIN".into()));
    assert_eq!(find("node.zone")["source"], "default");
    assert!(find("cluster.secret")["value"].is_null());
}

/// Each key that is read is in the default file, and each key in that file is read.
#[test]
fn default_file_documents_every_key() {
    let mut written: Vec<String> = Vec::new();
    let mut section = String::new();
    let mut all_on = String::new();
    let is_name = |text: &str| text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_');
    for line in default_text(EXTENSIONS).lines() {
        let line = line.strip_prefix("# ").unwrap_or(line);
        if let Some(list) = line.strip_prefix("[[").and_then(|rest| rest.strip_suffix("]]")) {
            let in_list = list.split_once('.').filter(|(outer, _)| section.starts_with(&format!("{outer}[]")));
            section = in_list.map_or_else(|| format!("{list}[]"), |(outer, inner)| format!("{outer}[].{inner}[]"));
        } else if let Some(table) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            let in_list = table.split_once('.').filter(|(outer, _)| section.starts_with(&format!("{outer}[]")));
            section = in_list.map_or_else(|| table.to_owned(), |(outer, inner)| format!("{outer}[].{inner}"));
        } else if let Some((key, _)) = line.split_once(" = ").filter(|(key, _)| is_name(key)) {
            written.push(format!("{section}.{key}").trim_start_matches('.').to_owned());
        } else {
            continue;
        }
        all_on.push_str(line);
        all_on.push('\n');
    }
    let (keys, problems) = keys_and_problems(&all_on, EXTENSIONS);
    let is_written = |key: &String| {
        // A table or list is documented by its keys.
        let inside = [format!("{key}."), format!("{key}[]")];
        written.iter().any(|name| name == key || inside.iter().any(|inside| name.starts_with(inside)))
    };
    let settings = keys.iter().filter(|key| *key != "edition");
    let missing: Vec<_> = settings.filter(|key| !is_written(key)).collect();
    assert!(missing.is_empty(), "not in default.toml: {missing:?}");
    let unknown: Vec<_> = problems.iter().filter(|problem| problem.message.contains("unknown key")).collect();
    assert!(unknown.is_empty(), "{unknown:#?}");
}

/// Invalid token keys are found before a node starts.
#[test]
fn token_keys_are_validated() {
    let keys = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../core/auth/tests/keys");
    let text = format!(
        "[auth.jwt]\npem_file = '{0}/rsa.pem'\njwks_file = '{0}/tokens.json'\njwks_url = 'http://id.example/x'\n\
         [[auth.jwt.pem]]\nfile = '{0}/rsa.pub.pem'\nalgorithm = 'ES256'\n[[auth.jwt.pem]]\nfile = '{0}/none.pem'\n\
         [[auth.jwt.pem]]\nalgorithm = 'HS256'\nkid = ''\n[[auth.jwt.pem]]\nfile = '{0}/rsa-1024.pub.pem'\n",
        keys.display()
    );
    let problems = load(&text, &[], &ISSUER_AND_AUDIENCE).expect_err("all of them are wrong");
    let expected = [
        ("auth.jwt.pem_file", "openssl pkey -in private.pem -pubout"),
        ("auth.jwt.jwks_file", "not a JSON Web Key Set"),
        ("auth.jwt.jwks_url", "not https"),
        ("auth.jwt.pem[0].file", "contains a key for RS256, but algorithm is \"ES256\"; set algorithm to \"RS256\""),
        ("auth.jwt.pem[1].file", "no such file"),
        ("auth.jwt.pem[2].file", "is missing"),
        ("auth.jwt.pem[2].algorithm", "\"RS256\", \"ES256\" or \"EdDSA\""),
        ("auth.jwt.pem[2].kid", "is empty"),
        ("auth.jwt.pem[3].file", "1024 bits, expected 2048 to 8192"),
    ];
    assert_eq!(problems.len(), expected.len(), "{problems:#?}");
    for ((key, says), problem) in expected.iter().zip(&problems) {
        assert!(problem.contains(key) && problem.contains(says), "{problem}\n  does not contain: {says}");
    }
    let text = format!(
        "[auth.jwt]\npem_file = '{0}/rsa.pub.pem'\njwks_file = '{0}/jwks.json'\njwks_url = 'http://[::1]:1/x'\n\
         [[auth.jwt.pem]]\nfile = '{0}/p256.pub.pem'\nalgorithm = 'ES256'\nkid = 'a'\n",
        keys.display()
    );
    let config = load(&text, &[], &ISSUER_AND_AUDIENCE).unwrap();
    assert_eq!(config.auth.jwt.pem.len(), 2);
    assert_eq!(load(&config.to_toml(), &[], &[]).unwrap().auth, config.auth, "the printed configuration is equivalent");
}

#[test]
fn api_keys_need_unique_names_and_secrets_and_valid_scopes() {
    let text = "[[auth.key]]\nname = 'a'\nsecret = '0123456789abcdef'\nscopes = []\n\
                [[auth.key]]\nname = 'a'\nsecret = '0123456789abcdef'\nscopes = ['admin']\n\
                [[auth.key]]\nname = ' '\nsecret = '0123456789abcdeg'\n";
    let problems = load(text, &[], &[]).expect_err("all of them are wrong");
    let expected = [
        ("auth.key[0].scopes", "is empty"),
        ("auth.key[1].name", "is also the name of an earlier key"),
        ("auth.key[1].secret", "is the same as that of an earlier key"),
        ("auth.key[2].name", "is empty"),
    ];
    assert_eq!(problems.len(), expected.len(), "{problems:#?}");
    for ((key, says), problem) in expected.iter().zip(&problems) {
        assert!(problem.contains(key) && problem.contains(says), "{problem}\n  does not contain: {says}");
    }
}

/// Users start from the files in `config/`.
#[test]
fn example_configurations_are_valid() {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../config");
    let secrets = tempfile::tempdir().unwrap();
    for name in ["tokens", "pricing-engine", "operations"] {
        std::fs::write(secrets.path().join(format!("tickwire-{name}")), format!("{name:_<40}\n")).unwrap();
    }
    let mut seen = 0;
    for entry in std::fs::read_dir(root).unwrap() {
        let path = entry.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        if path.extension().is_none_or(|extension| extension != "toml") {
            continue;
        }
        let text = text.replace("/run/secrets", secrets.path().to_str().unwrap());
        let config = load(&text, &[], &[]).unwrap_or_else(|problems| panic!("{}: {problems:#?}", path.display()));
        let insecure = config.warnings.iter().any(|warning| !warning.contains("anonymous.write"));
        assert!(!insecure, "{}: {:?}", path.display(), config.warnings);
        seen += 1;
    }
    assert!(seen >= 3, "{seen} files");
}

/// `docs/codes.md` explains all codes of refusals and closed connections.
#[test]
fn every_code_is_documented() {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../docs/codes.md");
    let page = std::fs::read_to_string(path).unwrap();
    let closes = tickwire_channels::CloseReason::ALL.iter().map(|reason| reason.as_str());
    let auth = tickwire_auth::AuthError::CODES.iter().copied();
    let missing: Vec<_> = closes.chain(auth).filter(|code| !page.contains(&format!("`{code}`"))).collect();
    assert!(missing.is_empty(), "not in docs/codes.md: {missing:?}");
}

#[test]
fn only_a_server_on_loopback_accepts_other_loopback_pages_by_default() {
    let origins = |http: &str| {
        let config = load("", &[], &[&format!("listen.http={http}")]).unwrap();
        assert_eq!(load(&config.to_toml(), &[], &[]).unwrap().sockets, config.sockets);
        entry(&config, "socket[0].origins").value.clone().unwrap()
    };
    for http in ["127.0.0.1:4000", "[::1]:4000"] {
        assert_eq!(origins(http), r#"["same-host", "loopback"]"#);
    }
    for http in ["0.0.0.0:4000", "[::]:4000", "192.0.2.1:4000"] {
        assert_eq!(origins(http), r#""same-host""#);
    }
}

#[test]
fn channel_behind_a_wider_one_causes_a_warning() {
    let channels = "channel = [{pattern = 'ticker:A', kind = 'ticker'}, {pattern = '*', kind = 'room'}, {pattern = 'ticker:*', kind = 'ticker'}]";
    let warnings = load(channels, &[], &["topics.built_in=[]"]).unwrap().warnings;
    let [warning] = &warnings[..] else { panic!("{warnings:?}") };
    assert!(warning.contains(r#"channel[2].pattern: "ticker:*" has no effect, because the earlier "*""#), "{warning}");
}

#[test]
fn issuer_is_one_text_or_a_list_in_every_source() {
    let issuers = |value: &str| {
        let config = load("", &[("TICKWIRE_AUTH__JWT__ISSUER", value)], &[]).unwrap();
        assert_eq!(load(&config.to_toml(), &[], &[]).unwrap().auth, config.auth);
        config.auth.jwt.issuers
    };
    assert_eq!(issuers("Shop, Inc."), ["Shop, Inc."]);
    assert_eq!(issuers("[https://a.example, b.example]"), ["https://a.example", "b.example"]);
    check_problems("auth.jwt.issuer = []", &[], &[], &["auth.jwt.issuer: a list is empty"]);
    let audiences = load("auth.jwt.audience = ['web', 'phone']", &[], &[]).unwrap().auth.jwt.audiences;
    assert_eq!(audiences, ["web", "phone"]);
}

#[test]
fn balance_is_on_by_default_and_follows_its_settings() {
    let balance = |sets: &[&str]| settings("", sets).balance;
    let default = balance(&[]).unwrap();
    assert_eq!((default.rule, default.interval.as_secs()), (Default::default(), 30));
    let rule = balance(&["balance.delay=90s", "balance.step=1", "balance.tolerance=0"]).unwrap().rule;
    assert_eq!((rule.delay.as_secs(), rule.step, rule.tolerance), (90, 1.0, 0));
    assert_eq!(balance(&["balance.enabled=false"]), None);
}

#[test]
fn history_of_a_room_must_fit_into_the_outbox() {
    let history_bytes = |text| settings(text, &[]).room_bounds.room_bytes_max;
    assert_eq!(history_bytes(""), 512 << 10);
    assert_eq!(history_bytes("limits.outbox_bytes = '8MiB'"), 4 << 20);
    assert_eq!(history_bytes("limits.outbox_bytes = '128KiB'"), 256 << 10);
    assert_eq!(history_bytes("limits.room_history_bytes = 5001"), 5001);
    check_problems("limits.room_history_bytes = '2MiB'", &[], &[], &["is more than limits.outbox_bytes"]);
}
