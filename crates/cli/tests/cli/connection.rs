//! The options for the address, the credentials and the configuration, which all commands share.

use std::{
    io::{self, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    time::Duration,
};

use serde_json::Value;

use super::{Server, fails, proxy::Host, run, stderr, stdout, tickwire};

const PUBLISHER: &str = "the-key-of-the-publisher";

/// No anonymous client may read. The first key has expired, and no key has all scopes.
const LOCKED: &str = r#"
auth.anonymous.read = false
auth.jwt.hs256_secret = "0123456789abcdef0123456789abcdef"
auth.key = [
  { name = "old", secret = "the-key-of-last-year", scopes = ["publish"], expires = 2020-01-01T00:00:00Z },
  { name = "admin", secret = "the-key-of-the-operator", scopes = ["admin"] },
  { name = "publisher", secret = "the-key-of-the-publisher", scopes = ["publish"] },
  { name = "devices", secret = "the-key-for-the-devices", scopes = ["devices"] },
]
"#;

const READERS: [&str; 4] = ["watch A --count 1", "symbols", "bars A", "check --read-only"];

/// A locked node with bars of the symbol A, and the path of a configuration that has its ports.
fn locked() -> (Server, String) {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("locked.toml");
    let store = format!("store = {{ kind = 'embedded', path = '{}' }}", home.path().join("store").display());
    std::fs::write(&file, format!("{LOCKED}{store}")).unwrap();
    let server = Server::start_with(home, "127.0.0.1:0", &["-c", file.to_str().unwrap()]);

    let ports = [("http", &server.http), ("grpc", &server.grpc), ("admin", &server.admin)];
    let listen = ports.map(|(name, url)| format!("listen.{name} = '0.0.0.0:{}'\n", url.rsplit(':').next().unwrap()));
    let config = server.file("tickwire.toml", &format!("{LOCKED}{}", listen.concat()));
    server.succeeds(&["import", &server.file("A.csv", "start,close\n2024-01-02,1\n"), "--interval=1d", "-c", &config]);
    (server, config)
}

/// Runs a command that has only these variables, and returns its exit code and its messages.
fn outcome(server: &Server, line: &str, variables: &[(&str, &str)]) -> (Option<i32>, String) {
    let words: Vec<_> = line.split(' ').collect();
    let output = tickwire(server.home.path(), &words).envs(variables.iter().copied()).output().unwrap();
    (output.status.code(), stderr(&output))
}

fn assert_works(server: &Server, line: &str, variables: &[(&str, &str)]) {
    let (code, messages) = outcome(server, line, variables);
    assert_eq!(code, Some(0), "{line} with {variables:?}: {messages}");
}

#[test]
fn configuration_gives_each_command_its_port_and_a_key_with_its_scope() {
    let (server, config) = locked();
    let ticks = server.file("ticks.csv", "symbol,time,bid,ask\nB,2026-01-05T13:00:00Z,1,2\n");
    let replay = format!("replay {ticks}");
    let others = [
        "check --expect 1",
        "publish A --bid 1",
        &replay,
        "bench ingest --rate 100 --for 100ms --warm-up 0s",
        "cluster status",
        "cluster refresh A",
        "device list",
        "observe --once",
        "store status",
        "store export",
    ];
    for line in READERS.into_iter().chain(others) {
        assert_works(&server, &format!("{line} -c {config}"), &[]);
        assert_works(&server, line, &[("TICKWIRE_CONFIG", &config)]);
    }
    assert_works(&server, &format!("store forget A -c {config}"), &[]);
}

#[test]
fn store_commands_take_the_address_and_the_key_from_set_without_a_file() {
    let (server, _) = locked();
    let address = format!("--set listen.admin={}", server.admin.trim_start_matches("http://"));
    let key = "--set auth.key=[{name=\"admin\",secret=\"the-key-of-the-operator\",scopes=[\"admin\"]}]";
    for command in ["store status", "store export"] {
        assert_works(&server, &format!("{command} {address} {key}"), &[]);
    }
    fails(&["store", "status", "--set", "listen.admin=nonsense"], 2, &["listen.admin"]);
}

#[test]
fn address_needs_no_scheme() {
    let server = Server::start();
    let [http, admin] = [&server.http, &server.admin].map(|url| url.trim_start_matches("http://"));
    for line in ["watch A --count 1", "publish A --bid 1", "symbols", "check", "device list"] {
        assert_works(&server, &format!("{line} --url {http}"), &[]);
        assert_works(&server, line, &[("TICKWIRE_URL", http)]);
    }
    for line in ["cluster status --url", "observe --once --admin", "store status --admin"] {
        assert_works(&server, &format!("{line} {admin}"), &[]);
    }
}

#[test]
fn readers_take_a_key_or_a_token_from_flags_files_and_variables() {
    let (server, config) = locked();
    let token = server.succeeds(&["token", "--sub", "ann", "--allow", "*", "-c", &config]);
    for line in READERS {
        let line = format!("{line} --url {}", server.http);
        assert_eq!(outcome(&server, &line, &[]).0, Some(1), "{line}");

        for (name, secret) in [("key", PUBLISHER), ("token", token.trim())] {
            let file = server.file(name, &format!("{secret}\n"));
            let variable = format!("TICKWIRE_{}", name.to_uppercase());
            let file_variable = format!("{variable}_FILE");
            assert_works(&server, &format!("{line} --{name} {secret}"), &[(&file_variable, "/nonexistent")]);
            assert_works(&server, &format!("{line} --{name}-file {file}"), &[(&variable, "wrong")]);
            assert_works(&server, &line, &[(&variable, secret)]);
            assert_works(&server, &line, &[(&file_variable, &file)]);
        }
    }
}

#[test]
fn variables_that_a_command_used_to_ignore_do_not_break_it() {
    let server = Server::start();
    let url = ("TICKWIRE_URL", server.http.as_str());
    assert_works(&server, "watch A --count 1", &[url, ("TICKWIRE_KEY", "of-another-server")]);
    assert_works(&server, "publish A --bid 1", &[url, ("TICKWIRE_TOKEN", "expired")]);
    for config in ["", "/nonexistent"] {
        assert_works(&server, "publish A --bid 1", &[url, ("TICKWIRE_CONFIG", config)]);
    }
    assert_works(&server, "store status -c /nonexistent", &[("TICKWIRE_ADMIN_URL", &server.admin)]);

    assert_eq!(outcome(&server, "watch A --count 1 --key wrong", &[url]).0, Some(1));
    fails(&["check", "-c", "/nonexistent"], 2, &["/nonexistent"]);
    fails(&["check", "--set", "listen.http=127.0.0.1:0"], 2, &["add --url"]);
}

#[test]
fn named_configuration_precedes_a_variable_but_an_ambient_one_keeps_its_keys() {
    let (server, config) = locked();
    assert_works(&server, &format!("publish A --bid 1 -c {config}"), &[("TICKWIRE_URL", "127.0.0.1:1")]);

    let line = format!("publish A --bid 1 --url {}", server.http);
    assert_works(&server, &format!("{line} -c {config}"), &[]);
    let (code, messages) = outcome(&server, &line, &[("TICKWIRE_CONFIG", &config)]);
    assert!(code == Some(1) && messages.contains("no API key was sent"), "{messages}");
}

#[test]
fn keys_of_an_ambient_configuration_reach_no_other_port() {
    let (server, config) = locked();
    let other = Host::start(&[]);
    let ambient = ("TICKWIRE_CONFIG", config.as_str());
    let check = "check --expect 1 --within 200ms";
    outcome(&server, &format!("{check} --admin {}", other.url), &[ambient]);
    outcome(&server, check, &[ambient, ("TICKWIRE_ADMIN_URL", &other.url)]);
    assert_eq!(other.leaks(), [""; 0]);

    // This node would accept the configured key.
    let bench = format!("bench ticker --sockets 1 --rate 100 --for 100ms --warm-up 0s --token {PUBLISHER}");
    let grpc = server.grpc.trim_start_matches("grpc://");
    for option in ["--grpc", "--spread"] {
        let line = format!("{bench} {option} {grpc}");
        assert_works(&server, &format!("{line} -c {config}"), &[]);
        assert_ne!(outcome(&server, &line, &[ambient]).0, Some(0), "{line}");
    }
}

#[test]
fn bench_refuses_the_options_of_tls() {
    for scenario in ["ingest", "idle --peer mqtt=127.0.0.1:1", "mesh --to 127.0.0.1:1", "coap idle"] {
        for options in ["--ca ca.pem", "--tls-cert cert.pem --tls-key key.pem"] {
            let line = format!("bench {scenario} --url 127.0.0.1:1 {options}");
            fails(&line.split(' ').collect::<Vec<_>>(), 2, &["does not support TLS"]);
        }
    }
}

#[test]
fn durations_can_be_weeks_and_years() {
    let secret = "--set=auth.jwt.hs256_secret=0123456789abcdef0123456789abcdef";
    let expiry = |ttl| {
        let token: Value = serde_json::from_slice(&run(&["token", "--sub=a", "--json", secret, ttl]).stdout).unwrap();
        token["expires"].as_u64().unwrap()
    };
    let week = expiry("--ttl=1w");
    assert_eq!((expiry("--ttl=1y") - week) / 86_400, 365 - 7);

    let settings = stdout(&run(&["config", "print", "--set=bars.keep_1m=1y", "--set=bars.keep_1s=1w"]));
    assert!(settings.contains(r#"keep_1m = "365d""#) && settings.contains(r#"keep_1s = "7d""#), "{settings}");
}

/// A proxy for two connections that holds back a POST.
fn delaying_posts(target: &str, delay: Duration) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let target = target.trim_start_matches("http://").to_owned();
    std::thread::spawn(move || {
        for mut client in listener.incoming().take(2).map(Result::unwrap) {
            let mut method = [0; 4];
            client.read_exact(&mut method).unwrap();
            if method == *b"POST" {
                #[expect(clippy::disallowed_methods, reason = "this is the latency under test")]
                std::thread::sleep(delay);
            }

            let mut node = TcpStream::connect(&target).unwrap();
            node.write_all(&method).unwrap();
            for (mut from, mut to) in [(client.try_clone().unwrap(), node.try_clone().unwrap()), (node, client)] {
                std::thread::spawn(move || io::copy(&mut from, &mut to));
            }
        }
    });
    address
}

#[test]
fn check_measures_from_the_request_of_its_quote() {
    let home = tempfile::tempdir().unwrap();
    let server = Server::start_with(home, "127.0.0.1:0", &["--set=auth.publish=open"]);
    let proxy = delaying_posts(&server.http, Duration::from_millis(200));

    let steps = server.succeeds(&["check", "--url", &format!("http://{proxy}"), "--within", "1m"]);
    let millis: f64 = steps.split_whitespace().nth_back(1).unwrap().parse().unwrap();
    assert!(millis >= 200.0, "{steps}");
}
