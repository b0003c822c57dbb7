//! Tests of the binary: exit codes, output streams, and all commands against a server on loopback.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod bars;
mod connection;
mod proxy;
mod symbols;
mod tls;

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    path::Path,
    process::{Child, Command, Output, Stdio},
    time::{Duration, Instant},
};

const BIN: &str = env!("CARGO_BIN_EXE_tickwire");

/// The binary with a clean environment. Development keys are stored in `home`.
fn tickwire(home: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(BIN);
    command
        .args(args)
        .env_clear()
        .env("XDG_RUNTIME_DIR", home)
        .env("TMPDIR", home)
        .env("HOME", home)
        .stdin(Stdio::null());
    command
}

fn run(args: &[&str]) -> Output {
    let home = tempfile::tempdir().unwrap();
    tickwire(home.path(), args).output().unwrap()
}

fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

/// Runs a command that must fail with `code`. Its error must contain all of `words`.
fn fails(args: &[&str], code: i32, words: &[&str]) {
    let output = run(args);
    let text = stderr(&output);
    assert_eq!(output.status.code(), Some(code), "{args:?}: {text}");
    for word in words {
        assert!(text.contains(word), "{args:?} should contain {word:?}: {text}");
    }
    assert_eq!(stdout(&output), "", "standard output has only data");
}

#[test]
fn help_lists_all_commands() {
    let output = run(&["--help"]);
    assert_eq!(output.status.code(), Some(0));
    let help = stdout(&output);
    let commands: Vec<&str> = help
        .lines()
        .skip_while(|line| *line != "Commands:")
        .skip(1)
        .take_while(|line| !line.is_empty())
        .filter(|line| line.starts_with("  ") && !line.starts_with("   "))
        .filter_map(|line| line.split_whitespace().next())
        .collect();
    let expected = [
        "init",
        "serve",
        "replay",
        "import",
        "export",
        "rewind",
        "feed",
        "publish",
        "watch",
        "symbols",
        "bars",
        "check",
        "bench",
        "cluster",
        "call",
        "device",
        "logic",
        "observe",
        "store",
        "config",
        "token",
        "completions",
        "version",
        "help",
    ];
    assert_eq!(commands, expected);
    let reference = include_str!("../../../../docs/cli.md");
    for command in expected.iter().filter(|command| **command != "help") {
        assert!(reference.contains(&format!("## `tickwire {command}")), "docs/cli.md has a section on {command}");
    }
}

#[test]
fn wrong_usage_exits_2_and_names_the_expected_value() {
    fails(&["nonsense"], 2, &["unrecognized subcommand"]);
    fails(&["watch"], 2, &["TOPIC"]);
    fails(&["watch", "EURUSD", "--url", "4000"], 2, &["4000", "for example"]);
    fails(&["watch", "EUR USD"], 2, &["EUR USD", "is not a symbol", "for example EURUSD"]);
    fails(&["watch", ""], 2, &["TOPIC"]);
    fails(&["watch", "EURUSD", "--for", "soon"], 2, &["\"soon\"", "10s"]);
    fails(&["publish", "EURUSD"], 2, &["no price", "--bid"]);
    fails(&["publish", "--bid", "1"], 2, &["SYMBOL"]);
    fails(&["publish", "--file", "/nonexistent/quotes.csv"], 2, &["cannot read", "quotes.csv"]);
    fails(&["publish", "--file", "/nonexistent"], 2, &["cannot read /nonexistent"]);
    let not_quotes = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
    fails(&["publish", "--file", not_quotes], 2, &[".ndjson", "--format"]);
    fails(&["publish", "EURUSD", "--bid", "1", "--url", "grpc://127.0.0.1:1"], 2, &["HTTP"]);
    fails(&["publish", "EURUSD", "--bid", "1", "--file", "x.csv"], 2, &["leave out the flags"]);
    fails(&["replay", "/nonexistent", "--to", "http://127.0.0.1:1"], 2, &["/nonexistent"]);
    fails(&["replay", "x", "--to", "http://127.0.0.1:1", "--speed", "fast"], 2, &["\"fast\"", "max"]);
    fails(&["bench", "ticker", "--topics", "501"], 2, &["topics"]);
    fails(&["observe", "--admin", "4040"], 2, &["admin port", "http://127.0.0.1:4040"]);
    fails(&["token", "--sub", "a"], 2, &["auth.jwt.hs256_secret", "--secret-file"]);
    fails(&["serve", "--set", "listen.http=4000x"], 2, &["listen.http", "4000x", "0.0.0.0:4000"]);
    fails(&["serve", "--set", "listen.htp=127.0.0.1:0"], 2, &["listen.htp", "listen.http"]);
}

#[test]
fn unreachable_server_exits_3() {
    // Nothing listens on port 1 of loopback.
    fails(&["watch", "EURUSD", "--url", "ws://127.0.0.1:1/socket"], 3, &["cannot connect", "127.0.0.1:1"]);
    fails(&["publish", "EURUSD", "--bid", "1", "--url", "http://127.0.0.1:1"], 3, &["cannot connect", "127.0.0.1:1"]);
    let bench = ["bench", "fanout", "--sockets", "1", "--url", "ws://127.0.0.1:1", "--grpc", "grpc://127.0.0.1:1"];
    let output = run(&bench);
    assert_eq!(output.status.code(), Some(3), "{}", stderr(&output));
}

/// Makes a command see a system without certificate authorities, as in many containers.
fn without_certificates(command: &mut Command, home: &Path) -> Output {
    let (file, folder) = (home.join("no-certificates.pem"), home.join("no-certificates"));
    std::fs::write(&file, "").unwrap();
    std::fs::create_dir_all(&folder).unwrap();
    command.env("SSL_CERT_FILE", file).env("SSL_CERT_DIR", folder).output().unwrap()
}

#[test]
fn http_addresses_work_without_certificate_authorities() {
    let server = Server::start();
    let recording = server.home.path().join("oanda-eurusd-20140508-quote.csv");
    std::fs::write(&recording, "45000000,1.1,1.2\n").unwrap();
    let recording = recording.to_str().unwrap();
    let short = ["--for", "100ms", "--warm-up", "0s", "--grpc", &server.grpc, "--admin", &server.admin];
    for args in [
        &["publish", "EURUSD", "--bid", "1"][..],
        &["watch", "EURUSD", "--count", "1"],
        &["check", "--admin", &server.admin, "--expect", "1"],
        &["cluster", "status", "--admin", &server.admin],
        &["cluster", "refresh", "EURUSD"],
        &["replay", recording, "--speed", "max", "--to", &server.http],
        &["replay", recording, "--speed", "max", "--to", &server.grpc],
        &[&["bench", "fanout", "--sockets", "1", "--rate", "100"][..], &short].concat(),
    ] {
        let output = without_certificates(&mut server.command(args), server.home.path());
        assert!(output.status.success(), "{args:?}: {}", stderr(&output));
    }
}

#[test]
fn https_without_certificate_authorities_says_what_to_install() {
    let home = tempfile::tempdir().unwrap();
    let args = ["publish", "EURUSD", "--bid", "1", "--url", "https://127.0.0.1:1"];
    let output = without_certificates(&mut tickwire(home.path(), &args), home.path());
    let text = stderr(&output);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("ca-certificates") && text.contains("--ca FILE"), "{text}");
}

#[test]
fn config_check_lists_all_errors() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("tickwire.toml");
    std::fs::write(&file, "[listen]\nhttp = \"4000x\"\n[limts]\nconnections = 5\n").unwrap();
    let path = file.to_str().unwrap();
    fails(&["config", "check", "-c", path], 2, &["2 errors", "tickwire.toml:2:", "tickwire.toml:3:", "limits"]);

    let output = tickwire(home.path(), &["config", "check", "-c", path, "--json"]).output().unwrap();
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((output.status.code(), &report["ok"]), (Some(2), &serde_json::json!(false)));
    assert_eq!(report["problems"][0]["line"], 2);

    let default = run(&["config", "default"]);
    std::fs::write(&file, &default.stdout).unwrap();
    let output = tickwire(home.path(), &["config", "check", "-c", path]).output().unwrap();
    assert_eq!((output.status.code(), stdout(&output).as_str()), (Some(0), "ok\n"), "{}", stderr(&output));

    let print = ["config", "print", "--json", "--set", "listen.http=127.0.0.1:5000"];
    let entries: serde_json::Value = serde_json::from_slice(&run(&print).stdout).unwrap();
    let http = entries.as_array().unwrap().iter().find(|entry| entry["key"] == "listen.http").unwrap();
    assert_eq!((&http["value"], &http["source"]), (&"127.0.0.1:5000".into(), &"set".into()));
}

#[test]
fn tokens_are_signed_with_private_keys() {
    let keys = concat!(env!("CARGO_MANIFEST_DIR"), "/../core/auth/tests/keys");
    for (name, algorithm) in [("rsa", "RS256"), ("p256", "ES256"), ("ed25519", "EdDSA")] {
        let file = format!("{keys}/{name}.pem");
        let args = ["token", "--sub", "alice", "--key", &file, "--alg", algorithm, "--kid", "2030"];
        assert_eq!(stdout(&run(&args)).trim().matches('.').count(), 2);
        let other = if algorithm == "RS256" { "ES256" } else { "RS256" };
        fails(&["token", "--sub", "a", "--key", &file, "--alg", other], 2, &["--key", algorithm, "leave --alg out"]);
    }
    let public = format!("{keys}/rsa.pub.pem");
    fails(&["token", "--sub", "a", "--key", &public], 2, &["BEGIN PRIVATE KEY"]);
    fails(&["token", "--sub", "a", "--key", &public, "--alg", "none"], 2, &["RS256, ES256 or EdDSA"]);
    fails(&["token", "--sub", "a", "--kid", "x"], 2, &["--key"]);
}

#[test]
fn token_is_signed_with_the_secret_of_a_file() {
    let home = tempfile::tempdir().unwrap();
    let secret = home.path().join("secret");
    std::fs::write(&secret, "0123456789abcdef0123456789abcdef\n").unwrap();
    let args = ["token", "--sub", "alice", "--allow", "ticker:*", "--secret-file", secret.to_str().unwrap()];
    let output = tickwire(home.path(), &args).output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    assert_eq!(stdout(&output).trim().split('.').count(), 3);
    fails(&["token", "--sub", "a", "--allow", "", "--secret-file", "x"], 2, &["--allow"]);
}

#[test]
fn completions_and_version_go_to_standard_output() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let output = run(&["completions", shell]);
        assert!(output.status.success() && stdout(&output).contains("tickwire"), "{shell}");
    }
    let version: serde_json::Value = serde_json::from_slice(&run(&["version", "--json"]).stdout).unwrap();
    assert_eq!(version["version"], env!("CARGO_PKG_VERSION"));
}

/// A node on loopback. Dropping it kills the process.
struct Server {
    child: Child,
    http: String,
    grpc: String,
    admin: String,
    coap: Option<String>,
    home: tempfile::TempDir,
}

impl Server {
    fn start() -> Self {
        Self::start_at(tempfile::tempdir().unwrap(), "127.0.0.1:0")
    }

    fn start_with_store() -> Self {
        let home = tempfile::tempdir().unwrap();
        let path = format!("--set=store.path={}", home.path().join("store").display());
        Self::start_with(home, "127.0.0.1:0", &["--set=store.kind=embedded", &path])
    }

    /// Starts a node with this HTTP address. The other ports are chosen by the system.
    fn start_at(home: tempfile::TempDir, http: &str) -> Self {
        Self::start_with(home, http, &[])
    }

    /// The same with further arguments.
    fn start_with(home: tempfile::TempDir, http: &str, further: &[&str]) -> Self {
        let ports = [
            format!("listen.http={http}"),
            "listen.grpc=127.0.0.1:0".to_owned(),
            "listen.admin=127.0.0.1:0".to_owned(),
        ];
        let mut args = vec!["serve", "--set", "log.format=text"];
        args.extend(ports.iter().flat_map(|set| ["--set", set.as_str()]));
        args.extend(further);
        let mut child = tickwire(home.path(), &args).stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
        let ready =
            lines.by_ref().map(Result::unwrap).find(|line| line.contains("ready ")).expect("the node becomes ready");
        let address = |name: &str| {
            let (_, rest) = ready.split_once(&format!("{name}=")).unwrap_or_else(|| panic!("no {name} in {ready}"));
            rest.split_whitespace().next().unwrap().to_owned()
        };
        let [http, grpc, admin] = [("http", "http"), ("grpc", "grpc"), ("http", "admin")]
            .map(|(scheme, name)| format!("{scheme}://{}", address(name)));
        let coap = ready.contains("coap=").then(|| address("coap"));
        // Read the rest of the log. Otherwise the pipe fills up and blocks the node.
        std::thread::spawn(move || lines.for_each(drop));
        Self { child, http, grpc, admin, coap, home }
    }

    /// Kills the node and starts another one at the same address with the same development key.
    fn restart(mut self) -> Self {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        let http = self.http.trim_start_matches("http://").to_owned();
        let home = std::mem::replace(&mut self.home, tempfile::tempdir().unwrap());
        Self::start_at(home, &http)
    }

    fn run(&self, args: &[&str]) -> Output {
        self.command(args).output().unwrap()
    }

    /// The standard output of a command that must succeed.
    fn succeeds(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert!(output.status.success(), "{args:?}: {}", stderr(&output));
        stdout(&output)
    }

    /// Writes a file, and returns its path.
    fn file(&self, name: &str, text: &str) -> String {
        let path = self.home.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = tickwire(self.home.path(), args);
        command.env("TICKWIRE_URL", &self.http);
        command
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn watch_shows_published_quotes() {
    let rules = "--set=channel=[{pattern='ticker:*', kind='ticker'}, {pattern='room:*', kind='room'}]";
    let server = Server::start_with(tempfile::tempdir().unwrap(), "127.0.0.1:0", &[rules]);
    let mut watch =
        server.command(&["watch", "EURUSD", "room:lobby", "--for", "60s"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    // Skip other events, such as the state of the feed.
    let mut next = |event: &str| loop {
        let line: serde_json::Value = serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
        if line["event"] == event {
            return line;
        }
    };
    assert_eq!(next("snapshot")["payload"]["quote"], serde_json::Value::Null);

    let output = server.run(&["publish", "EURUSD", "--bid", "1.10", "--ask", "1.20", "--bid-size", "5"]);
    assert_eq!((output.status.code(), stdout(&output).as_str()), (Some(0), "accepted 1, rejected 0\n"));
    let update = next("update");
    assert_eq!((&update["topic"], &update["payload"]["bid"]), (&"ticker:EURUSD".into(), &"1.10".into()));
    server.run(&["publish", "EURUSD", "--last", "1.15"]);
    assert_eq!(next("update")["payload"]["last"], "1.15");
    watch.kill().unwrap();
    watch.wait().unwrap();

    let output = server.run(&["watch", "EURUSD", "--count", "1"]);
    assert_eq!(output.status.code(), Some(0));
    assert_eq!(stdout(&output).lines().count(), 1);
    let output = server.run(&["watch", "room:lobby", "--for", "50ms"]);
    assert_eq!(output.status.code(), Some(0));
    assert!(stdout(&output).contains(r#""event":"joined""#));
}

#[test]
fn check_reports_each_step_and_stops_at_a_failure() {
    let server = Server::start();
    let check = |args: &[&str]| server.run(&[&["check", "--admin", &server.admin, "--within", "30s"], args].concat());
    let good = check(&["--expect", "1"]);
    let steps = stdout(&good);
    assert!(good.status.success(), "{}", stderr(&good));
    let names: Vec<_> = steps.lines().map(|line| line.split_whitespace().nth(1).unwrap()).collect();
    assert_eq!(names, ["cluster", "join", "publish", "update", "store", "history"]);

    let few = server.run(&["check", "--admin", &server.admin, "--expect", "2", "--within", "2s"]);
    assert_eq!((few.status.code(), stdout(&few).as_str()), (Some(1), ""));
    assert!(stderr(&few).contains("1 node is ready, 2 expected"), "{}", stderr(&few));
    let read_only = check(&["--expect", "1", "--read-only", "--json"]);
    assert_eq!(stdout(&read_only).lines().count(), 4);
    let refused = check(&["--expect", "1", "--key", "not the key"]);
    assert_eq!(refused.status.code(), Some(1));
    assert!(stdout(&refused).ends_with(&format!("at {}\n", server.http)), "the join succeeded: {}", stdout(&refused));
    fails(&["check", "--url", "http://127.0.0.1:1", "--within", "1ms"], 3, &["127.0.0.1:1"]);
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    fails(&["check", "--url", &url, "--within", "200ms"], 3, &[&url, "did not answer within 200ms"]);
    fails(&["check", "--admin", &url, "--expect", "1", "--within", "200ms"], 3, &[&url, "did not answer within 200ms"]);
}

#[test]
fn check_timeout_reports_the_last_response() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let node = std::thread::spawn(move || {
        let (mut first, _) = listener.accept().unwrap();
        let mut request = BufReader::new(first.try_clone().unwrap());
        while request.by_ref().read_line(&mut String::new()).unwrap() > 2 {}
        let body = r#"{"members":[{"state":"ready"}],"concern":"one is missing"}"#;
        write!(first, "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
        drop((first, request));
        // The second request is accepted, but never answered.
        let (second, _) = listener.accept().unwrap();
        let _ = second.take(u64::MAX).read_to_end(&mut Vec::new());
    });
    let args = ["check", "--admin", &url, "--expect", "2", "--within", "2s"];
    fails(&args, 1, &["1 node is ready, 2 expected: one is missing"]);
    node.join().unwrap();
}

#[test]
fn publish_reads_files_and_standard_input_and_reports_each_rejection() {
    let server = Server::start();
    let csv = server.home.path().join("quotes.csv");
    std::fs::write(&csv, "symbol,bid,ask\nA,1,2\nB,-1,2\nC,3,4\n").unwrap();
    let output = server.run(&["publish", "--file", csv.to_str().unwrap()]);
    assert_eq!((output.status.code(), stdout(&output).as_str()), (Some(1), "accepted 2, rejected 1\n"));
    assert!(stderr(&output).starts_with("line 3: "), "{}", stderr(&output));

    let json = server.home.path().join("quotes.json");
    std::fs::write(&json, r#"[{"symbol":"A","bid":1.5},{"symbol":"B","last":"2.50"}]"#).unwrap();
    let output = server.run(&["publish", "--json", "--file", json.to_str().unwrap()]);
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((&report["accepted"], &report["rejected_total"]), (&2.into(), &0.into()));

    let mut publish = server
        .command(&["publish"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = publish.stdin.take().unwrap();
    stdin.write_all(b"{\"symbol\":\"A\",\"bid\":\"2\"}\n\n{\"symbol\":\"A\",\"bid\":\"-2\"}\n").unwrap();
    drop(stdin);
    let output = publish.wait_with_output().unwrap();
    assert_eq!((output.status.code(), stdout(&output).as_str()), (Some(1), "accepted 1, rejected 1\n"));
    assert!(stderr(&output).starts_with("line 3: bid"), "{}", stderr(&output));
}

#[test]
fn publish_reads_files_as_programs_and_people_write_them() {
    let server = Server::start();
    let publish = |name: &str, content: &[u8], args: &[&str]| {
        let file = server.home.path().join(name);
        std::fs::write(&file, content).unwrap();
        let output = server.run(&[&["publish"], args, &["--file", file.to_str().unwrap()]].concat());
        (output.status.code(), stdout(&output), stderr(&output))
    };
    let two = "accepted 2, rejected 0\n";
    let lines = "{\"symbol\":\"A\",\"bid\":1}\r\n{\"symbol\":\"B\",\"bid\":1}\r\n";
    let utf16: Vec<u8> = format!("\u{feff}{lines}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (name, content) in [
        ("lines.json", lines.as_bytes()),
        ("utf16.ndjson", &utf16),
        ("array.ndjson", b"[{\"symbol\":\"A\",\"bid\":1},\n{\"symbol\":\"B\",\"bid\":1}]"),
        ("table.csv", "\u{feff}Symbol;Bid;Ask\rA;1;2\rB;1;2\r".as_bytes()),
    ] {
        assert_eq!(publish(name, content, &[]), (Some(0), two.to_owned(), String::new()), "{name}");
    }
    let ticks = b"2024-05-08 12:00:00.000,1.1,1.2\n2024-05-08 12:00:01.000,1.1,1.2\n";
    let (code, out, _) = publish("ticks.csv", ticks, &["EUR/USD", "--columns", "time,bid,ask,zone=UTC"]);
    assert_eq!((code, out.as_str()), (Some(0), two));

    let (code, out, notes) = publish("crossed.csv", b"symbol,bid,ask\nA,2,1\n", &[]);
    assert_eq!((code, out.as_str()), (Some(0), "accepted 1, rejected 0\n"));
    assert!(notes.starts_with("line 2: the bid is above the ask"), "{notes}");
    let (code, _, notes) = publish("latin.json", b"{\"symbol\":\"A\",\"trade\":\"\xc41\",\"last\":1}\n", &[]);
    assert!(code == Some(1) && notes.contains("line 1 is not UTF-8 text"), "{notes}");
    let (code, out, notes) = publish("empty.csv", b"", &[]);
    assert_eq!((code, out.as_str()), (Some(1), ""));
    assert!(notes.contains("no quotes"), "{notes}");
    // Standard input is empty.
    assert_eq!(server.run(&["publish"]).status.code(), Some(1));
}

#[test]
fn columns_that_a_refusal_proposes_are_accepted() {
    let server = Server::start();
    let file = server.home.path().join("acme.csv");
    std::fs::write(&file, "7,1704187800000,1.0954,1.0955\n").unwrap();
    for command in [&["publish", "ACME", "--file"][..], &["replay"]] {
        let args = [command, &[file.to_str().unwrap()]].concat();
        let refusal = stderr(&server.run(&args));
        assert!(refusal.contains("--columns -,time,bid,ask"), "{refusal}");
        let output = server.run(&[&args[..], &["--columns", "-,time,bid,ask"]].concat());
        assert!(stdout(&output).starts_with("accepted 1, rejected 0"), "{}", stderr(&output));
    }
}

#[test]
fn replay_plays_more_files_than_a_process_may_open() {
    let server = Server::start();
    let folder = tempfile::tempdir().unwrap();
    for number in 0..1_200 {
        std::fs::write(folder.path().join(format!("s{number}x.csv")), "45000000,1.1,1.2\n45000100,1.2,1.3\n").unwrap();
    }
    let mut command = Command::new("sh");
    command.args(["-c", r#"ulimit -n 128 && exec "$@""#, "sh", BIN, "replay", "--speed", "max", "--to", &server.http]);
    command.arg(folder.path()).env("XDG_RUNTIME_DIR", server.home.path()).env("TMPDIR", server.home.path());
    let output = command.output().unwrap();
    assert!(stdout(&output).starts_with("accepted 2400, rejected 0, unreadable 0"), "{}", stderr(&output));
}

#[test]
fn symbols_of_indices_and_futures_work_in_all_commands() {
    let server = Server::start();
    let folder = tempfile::tempdir().unwrap();
    for name in ["^GSPC.csv", "ES=F.csv", "gold.csv"] {
        std::fs::write(folder.path().join(name), "45000000,1.1,1.2\n").unwrap();
    }
    let replayed = server.run(&["replay", folder.path().to_str().unwrap(), "--map", "gold=GC=F"]);
    assert_eq!(replayed.status.code(), Some(0), "{}", stderr(&replayed));
    assert_eq!(server.run(&["publish", "M&M", "--bid", "1.1"]).status.code(), Some(0));
    for symbol in ["^GSPC", "ES=F", "GC=F", "M&M"] {
        let line: serde_json::Value =
            serde_json::from_slice(&server.run(&["watch", symbol, "--count", "1"]).stdout).unwrap();
        assert_eq!(line["payload"]["quote"]["symbol"], symbol, "{line}");
        assert!(line["payload"]["age_us"].is_u64(), "{line}");
    }
    let refusal = stderr(&server.run(&["publish", "AAPL  240119C00190000", "--bid", "1"]));
    assert!(refusal.contains("without spaces: AAPL240119C00190000"), "{refusal}");
}

#[test]
fn node_lists_all_ports_that_are_taken() {
    let server = Server::start();
    let sets = [("http", &server.http), ("grpc", &server.grpc), ("admin", &server.admin)];
    let sets = sets.map(|(name, url)| format!("listen.{name}={}", url.split_once("//").unwrap().1));
    let args: Vec<&str> = ["serve"].into_iter().chain(sets.iter().flat_map(|set| ["--set", set.as_str()])).collect();
    fails(&args, 1, &["listen.http 127.0.0.1:", "listen.grpc 127.0.0.1:", "--set listen.admin=127.0.0.1:0"]);
}

#[test]
fn quote_with_the_same_id_counts_as_duplicate() {
    let server = Server::start();
    let args = ["publish", "A", "--bid", "1", "--id", "q1"];
    assert_eq!(stdout(&server.run(&args)), "accepted 1, rejected 0\n");
    let again = server.run(&args);
    assert_eq!((again.status.code(), stdout(&again).as_str()), (Some(0), "accepted 1 (1 a duplicate), rejected 0\n"));
    let json = server.run(&[&args[..], &["--json"]].concat());
    let report: serde_json::Value = serde_json::from_slice(&json.stdout).unwrap();
    assert_eq!((&report["accepted"], &report["duplicates"]), (&1.into(), &1.into()));
}

#[test]
fn watch_at_a_wrong_port_names_the_expected_one() {
    let server = Server::start();
    let tls = server.http.replace("http:", "https:");
    for (url, code, words) in [
        (server.grpc.replace("grpc:", "ws:"), 3, "and gRPC; expected the port of listen.http"),
        (server.admin.replace("http:", "ws:"), 1, "; expected the port of listen.http"),
        (tls, 3, "write ws:// or http:// instead"),
    ] {
        let output = server.run(&["watch", "A", "--url", &url]);
        let text = stderr(&output);
        assert_eq!(output.status.code(), Some(code), "{text}");
        assert!(text.contains(words) && !text.contains('{'), "{text}");
    }
}

#[test]
fn cluster_commands_work_with_a_single_node() {
    let mut server = Server::start();
    let cluster = |args: &[&str]| server.run(&[&["cluster"], args].concat());
    let status = cluster(&["status", "--admin", &server.admin]);
    assert!(status.status.success() && stdout(&status).contains("ready"), "{}", stderr(&status));
    let seen: serde_json::Value =
        serde_json::from_slice(&cluster(&["status", "--json", "--admin", &server.admin]).stdout).unwrap();
    assert_eq!((&seen["seen"], &seen["members"][0]["self"]), (&1.into(), &true.into()));

    let unknown = cluster(&["refresh", "EURUSD"]);
    assert_eq!(unknown.status.code(), Some(1));
    assert!(stdout(&unknown).contains("unknown_symbol"), "{}", stderr(&unknown));
    assert!(server.run(&["publish", "EURUSD", "--bid", "1", "--ask", "2"]).status.success());
    let refreshed = cluster(&["refresh", "EURUSD"]);
    assert!(refreshed.status.success() && stdout(&refreshed).contains(" ok "), "{}", stdout(&refreshed));

    let drained = cluster(&["drain", "--admin", &server.admin]);
    assert!(drained.status.success() && stderr(&drained).contains("drains"), "{}", stderr(&drained));
    assert!(server.child.wait().unwrap().success());
    fails(&["cluster", "status", "--admin", "http://127.0.0.1:1"], 3, &["127.0.0.1:1", "is the server running?"]);
}

#[test]
fn device_commands_need_no_setup_with_the_development_key() {
    let server = Server::start();
    let list = server.run(&["device", "list", "--json"]);
    assert_eq!(stdout(&list).trim(), r#"{"devices":[]}"#, "{}", stderr(&list));
    let offline = server.run(&["device", "send", "meter 7", "restart"]);
    assert_eq!(offline.status.code(), Some(1));
    assert!(stderr(&offline).contains("No device \"meter 7\" is connected"), "{}", stderr(&offline));
}

#[test]
fn wrong_key_or_token_is_refused() {
    let server = Server::start();
    let output = server.run(&["publish", "A", "--bid", "1", "--key", "not-the-key-of-this-server"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr(&output).contains("401"), "{}", stderr(&output));
    let output = server.run(&["watch", "A", "--token", "not.a.token"]);
    assert_eq!(output.status.code(), Some(1), "{}", stderr(&output));
    assert!(!stderr(&output).contains("not.a.token"), "errors must not contain the token");
}

#[test]
fn replay_reports_invalid_lines_and_publishes_the_others() {
    let server = Server::start();
    let file = server.home.path().join("oanda-eurusd-20140508-quote.csv");
    std::fs::write(&file, "45000000,1.1,1.2\nnonsense\n45000001,1.3,1.4\n45000002,1.5,1.").unwrap();
    let args = ["replay", file.to_str().unwrap(), "--speed", "max", "--json"];
    let output = server.run(&[&args[..], &["--to", &server.http]].concat());
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((output.status.code(), &report["accepted"]), (Some(1), &2.into()), "{}", stderr(&output));
    let problems = stderr(&output);
    assert!(problems.contains("quote.csv:2: ") && problems.contains("quote.csv:4: "), "{problems}");

    let output = server.run(&[&args[..], &["--to", &server.http, "--map", "oanda-eurusdd=EUR/USD"]].concat());
    let text = stderr(&output);
    assert_eq!(output.status.code(), Some(2), "{text}");
    assert!(text.contains("\"oanda-eurusdd\"; the sources are oanda-eurusd\n"), "{text}");
}

#[test]
fn closed_output_pipe_ends_watch_without_error() {
    let server = Server::start();
    server.run(&["publish", "A", "--bid", "1"]);
    let mut watch = server.command(&["watch", "A"]).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut first = String::new();
    let mut reader = BufReader::new(watch.stdout.take().unwrap());
    reader.read_line(&mut first).unwrap();
    assert!(first.contains("snapshot"));
    drop(reader);
    let deadline = Instant::now() + Duration::from_secs(20);
    let mut bid = 2;
    let status = loop {
        server.run(&["publish", "A", "--bid", &bid.to_string()]);
        bid += 1;
        if let Some(status) = watch.try_wait().unwrap() {
            break status;
        }
        assert!(Instant::now() < deadline, "watch is still running");
    };
    assert_eq!(status.code(), Some(0));
    assert_eq!(stderr(&watch.wait_with_output().unwrap()), "");
}

#[test]
fn watch_reconnects_after_a_server_restart() {
    let server = Server::start();
    server.run(&["publish", "A", "--bid", "1"]);
    let mut watch = server.command(&["watch", "A"]).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines().map(Result::unwrap);
    let mut talk = BufReader::new(watch.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.next().unwrap().contains(r#""bid":"1""#));
    let server = server.restart();
    assert!(talk.next().unwrap().contains("reconnecting"));
    assert!(talk.any(|line| line == "reconnected"));
    // The new node has a new epoch and no quotes, so the client receives a snapshot first.
    assert!(lines.any(|line| line.contains("snapshot") && line.contains(r#""quote":null"#)));
    server.run(&["publish", "A", "--bid", "2"]);
    assert!(lines.any(|line| line.contains(r#""event":"update""#) && line.contains(r#""bid":"2""#)));
    watch.kill().unwrap();
    watch.wait().unwrap();
}

#[test]
fn all_bench_scenarios_run_without_lost_updates() {
    let server = Server::start();
    for scenario in [
        &["fanout", "--sockets", "5", "--rate", "200"][..],
        &[
            "ticker",
            "--sockets",
            "6",
            "--symbols",
            "5",
            "--topics",
            "2",
            "--rate",
            "500",
            "--publishers",
            "2",
            "--readers",
            "2",
        ],
        &["idle", "--sockets", "5"],
        &["storm", "--sockets", "5", "--times", "2"],
        &["slow", "--sockets", "6", "--every", "3", "--stall", "200ms"],
        &["ingest", "--symbols", "3"],
        &["ingest", "--symbols", "3", "--via", "ndjson", "--rate", "2000", "--batch", "50"],
        &["ingest", "--symbols", "3", "--via", "csv"],
    ] {
        let mut args = vec!["bench"];
        args.extend(scenario);
        args.extend([
            "--for",
            "300ms",
            "--warm-up",
            "100ms",
            "--json",
            "--grpc",
            &server.grpc,
            "--admin",
            &server.admin,
        ]);
        let output = server.run(&args);
        let report: serde_json::Value =
            serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", stderr(&output)));
        assert_eq!(output.status.code(), Some(0), "{report}");
        assert_eq!(report["setup"]["scenario"], scenario[0]);
        if scenario[0] == "storm" {
            assert_eq!(report["storm"]["seconds"].as_array().unwrap().len(), 2, "{report}");
        }
        if ["fanout", "ticker", "slow"].contains(&scenario[0]) {
            let delivered = &report["delivered"];
            assert!(delivered["deliveries"].as_u64().unwrap() > 0, "{report}");
            assert_eq!((&delivered["covered"], &delivered["missing"]), (&delivered["owed"], &0.into()), "{report}");
            assert!(delivered["per_read"]["mean"].as_f64().unwrap() >= 1.0, "{report}");
        }
    }
}

#[test]
fn bench_coap_counts_all_messages_clients_and_commands() {
    let server = Server::start_with(tempfile::tempdir().unwrap(), "127.0.0.1:0", &["--set", "listen.coap=127.0.0.1:0"]);
    let bench = |scenario: &[&str]| {
        let common = ["--for", "300ms", "--json", "--coap", server.coap.as_deref().unwrap()];
        server.run(&[&["bench", "coap"][..], scenario, &common].concat())
    };
    let report = |scenario: &[&str]| {
        let output = bench(scenario);
        assert_eq!(output.status.code(), Some(0), "{}{}", stdout(&output), stderr(&output));
        serde_json::from_slice::<serde_json::Value>(&output.stdout).unwrap()
    };

    // Each user gets more messages than the node sends without an acknowledgement.
    let messages = report(&["messages", "--sensors", "2", "--rate", "700", "--warm-up", "100ms"]);
    for forwarder in ["node", "bare_loop"] {
        let counts = ["sent", "received", "lost"].map(|count| messages[forwarder][count].as_u64().unwrap());
        assert_eq!(counts, [280, 280, 0], "{messages}");
    }
    assert_eq!(report(&["idle", "--clients", "70"])["clients"], 70);
    let commands = report(&["commands", "--devices", "3", "--rate", "50", "--warm-up", "100ms"]);
    let measured = |time: &str| &commands[time]["count"];
    let counts = [&commands["sent"], &commands["received"], measured("acknowledged"), measured("answered")];
    assert_eq!(counts.map(|count| count.as_u64().unwrap()), [20, 20, 15, 15], "{commands}");

    let refused = bench(&["idle", "--set", "auth.jwt.hs256_secret=this-is-not-the-secret-of-the-server"]);
    assert_eq!(refused.status.code(), Some(1));
    assert!(stderr(&refused).contains("4.01"), "{}", stderr(&refused));
}

#[test]
fn bench_limit_writes_a_report_and_a_plot() {
    let folder = tempfile::tempdir().unwrap();
    let plot = folder.path().join("limit.svg");
    let mut limit = vec!["bench", "limit", "--sockets", "4", "--rate", "200", "--per-call", "2", "--for", "300ms"];
    limit.extend(["--warm-up", "0s", "--json", "--svg", plot.to_str().unwrap()]);
    let output = run(&limit);
    let report: serde_json::Value =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", stderr(&output)));
    assert_eq!(output.status.code(), Some(0), "{report}");
    assert_eq!(report["delivered"]["deliveries"], 240, "{report}");
    assert!(report["server"]["pid"].as_u64().is_some(), "{report}");
    assert!(std::fs::read_to_string(plot).unwrap().contains("<polyline"));
    fails(&["bench", "ingest", "--svg", "x.svg"], 2, &["--svg"]);
    fails(&["bench", "limit", "--payload", "10"], 2, &["payload"]);
    fails(&["bench", "suite", "--only", "no such load"], 2, &["--only"]);
}

/// Clears the screen, sets the title of the window, and reverses the text after it.
const ESCAPES: &str = "\u{1b}[2J\u{1b}]0;x\u{7}\u{9b}2J\u{202e}";

fn assert_only_text(text: &str) {
    let is_obeyed = |character: char| (character.is_control() && character != '\n') || character == '\u{202e}';
    assert!(!text.contains(is_obeyed), "{text:?}");
}

/// A server that always gives the same answer.
fn answering(status: u16, body: &serde_json::Value) -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let body = body.to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            BufReader::new(&stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).for_each(drop);
            let length = body.len();
            write!(stream, "HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}")
                .unwrap();
            let _ = std::io::copy(&mut stream, &mut std::io::sink());
        }
    });
    url
}

#[test]
fn answers_of_servers_cannot_control_the_terminal() {
    use serde_json::json;
    let name = format!("ann{ESCAPES}\nforged");
    for (command, status, answer) in [
        ("device list", 200, json!({"devices": [name]})),
        ("device send meter-7 restart --reply", 200, json!({"reply": format!("ann{ESCAPES}")})),
        ("device send meter-7 restart --reply", 200, json!({"reply": {"user": name}})),
        ("device send meter-7 restart", 404, json!({"detail": name})),
        ("cluster status", 200, json!({"members": [{"node": name}], "concern": name})),
        ("publish EURUSD --bid 1", 200, json!({"accepted": 0, "rejected": [{"index": 0, "error": name}]})),
    ] {
        let url = answering(status, &answer);
        let output = run(&[command.split(' ').collect(), vec!["--url", &url]].concat());
        let shown = stdout(&output) + &stderr(&output);
        assert_only_text(&shown);
        assert!(shown.contains("ann\\u") && !shown.contains("\nforged"), "{command}: {shown}");
    }
    let answer = json!({"devices": [name]});
    for command in [["device", "list"], ["store", "export"]] {
        let url = answering(200, &answer);
        let flags: &[&str] = if command[0] == "device" { &["--json", "--url", &url] } else { &["--url", &url] };
        let json = stdout(&run(&[&command, flags].concat()));
        assert_only_text(&json);
        assert_eq!(serde_json::from_str::<serde_json::Value>(&json).unwrap(), answer);
    }
}

#[test]
fn files_cannot_control_the_terminal() {
    let server = Server::start();
    let file = server.home.path().join(format!("{ESCAPES}.csv"));
    for text in [format!("{ESCAPES},b\n1,2\n"), format!("time,symbol,bid,ask\n1714555800,A{ESCAPES},1,2\n")] {
        std::fs::write(&file, text).unwrap();
        for command in [&["publish", "--file"][..], &["replay"], &["config", "check", "-c"]] {
            let output = server.run(&[command, &[file.to_str().unwrap()]].concat());
            assert!(stderr(&output).contains("\\u{1b}"), "{command:?}: {}", stderr(&output));
            assert_only_text(&(stdout(&output) + &stderr(&output)));
        }
    }
}

#[test]
fn log_has_one_line_for_each_entry_in_both_formats() {
    let home = tempfile::tempdir().unwrap();
    let name = format!("ann{ESCAPES}\nforged");
    for format in ["log.format=text", "log.format=json"] {
        let ports = ["listen.http=127.0.0.1:0", "listen.grpc=127.0.0.1:0", "listen.admin=127.0.0.1:0"];
        let mut command = tickwire(home.path(), &["serve", "--set", format]);
        command.args(ports.iter().flat_map(|port| ["--set", port]));
        let feeds = serde_json::json!([{"kind": "replay", "path": home.path().join(&name)}]);
        let mut server = command.env("TICKWIRE_FEED", feeds.to_string()).stderr(Stdio::piped()).spawn().unwrap();
        let line = BufReader::new(server.stderr.take().unwrap())
            .lines()
            .map(Result::unwrap)
            .find(|line| line.contains("/ann"));
        server.kill().unwrap();
        server.wait().unwrap();
        let line = line.unwrap();
        assert_only_text(&line);
        assert!(line.contains("\\nforged"), "{line}");
    }
}
