//! Runs the examples in the documentation against a real server: every code block marked `sh test` or `js test`.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Stdio,
};

use tickwire_tests::{Process, binary, eventually, soon};
use tokio::{io::AsyncReadExt as _, process::Command};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The Markdown files in a folder and its subfolders.
fn pages_below(folder: &Path) -> Vec<PathBuf> {
    let mut pages = Vec::new();
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            pages.extend(pages_below(&path));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            pages.push(path);
        }
    }
    pages
}

/// The marked code blocks of all pages, each with the name of its page.
fn examples(language: &str) -> Vec<(String, String)> {
    let mut pages = pages_below(&root().join("docs"));
    pages.push(root().join("README.md"));
    pages.sort();
    let fence = format!("```{language} test\n");
    let blocks = |page: PathBuf| {
        let text = fs::read_to_string(&page).unwrap();
        let name = page.file_name().unwrap().to_string_lossy().into_owned();
        let blocks: Vec<_> =
            text.split(&fence).skip(1).map(|rest| rest.split("```").next().unwrap().to_owned()).collect();
        blocks.into_iter().map(move |block| (name.clone(), block))
    };
    pages.into_iter().flat_map(blocks).collect()
}

/// A server as in the README: with a simulated market and without a configured key.
async fn server() -> Process {
    let server = Process::start_bare(vec!["feed=[{kind=\"simulated\"}]".to_owned()]).await;

    // The feed starts only when the server is ready.
    eventually("the first bar", async || (server.get("/v1/bars/EURUSD?interval=1d").await.0 == 200).then_some(()))
        .await;
    server
}

#[tokio::test]
async fn only_a_node_with_the_development_key_refuses_the_name_of_another_host() {
    let status = async |server: &Process, host: &str| {
        server.client.get(server.url("/v1/quotes")).header("host", host).send().await.unwrap().status().as_u16()
    };

    let trial = Process::start_bare(Vec::new()).await;
    assert_eq!([status(&trial, "rebound.example:4000").await, status(&trial, "localhost:4000").await], [403, 200]);
    assert_eq!(status(&Process::start(&[]).await, "prices.example").await, 200);

    for (host, expected) in [("rebound.example:4000", 403), ("localhost:4000", 101)] {
        let mut upgrade = trial.client.get(trial.url("/socket/websocket?vsn=2.0.0")).header("host", host);
        let key = ("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA==");
        for (name, value) in [("connection", "upgrade"), ("upgrade", "websocket"), ("sec-websocket-version", "13"), key]
        {
            upgrade = upgrade.header(name, value);
        }
        // The listener reads an upgrade by itself only if it is the first request of its connection.
        let answer = reqwest::Client::new().execute(upgrade.build().unwrap()).await.unwrap();
        assert_eq!(answer.status(), expected, "{host}");
    }
}

/// Replaces the addresses and paths in an example with those of this server.
fn adapted(example: &str, server: &Process) -> String {
    let ports = [("4000", server.http.port()), ("4001", server.grpc.port()), ("4040", server.admin.port())];
    with_ports(example, &ports).replace("target/quick/tickwire", binary().to_str().unwrap())
}

/// Replaces the ports of loopback addresses in one pass, because a new port may begin with the digits of an old one.
fn with_ports(text: &str, ports: &[(&str, u16)]) -> String {
    let replace_port = |piece: &str| {
        let replaced = ports.iter().find_map(|(old, new)| Some(format!("{new}{}", piece.strip_prefix(old)?)));
        replaced.unwrap_or_else(|| piece.to_owned())
    };
    text.split_inclusive("127.0.0.1:").map(replace_port).collect()
}

#[test]
fn replaced_port_is_not_replaced_again() {
    let adapted = with_ports("curl 127.0.0.1:4000/a 127.0.0.1:4001", &[("4000", 40_015), ("4001", 33_439)]);
    assert_eq!(adapted, "curl 127.0.0.1:40015/a 127.0.0.1:33439");
}

/// The first output of a command that may never exit. If it exits, it must succeed, and the whole output is returned.
async fn first_output(mut command: Command, what: &str) -> String {
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut output = child.stdout.take().unwrap();
    let mut output_text = Vec::new();
    loop {
        let count = soon(what, output.read_buf(&mut output_text)).await.unwrap();
        if count == 0 {
            let status = soon(what, child.wait()).await.unwrap();
            assert!(status.success(), "{what}: {status}");
        }
        // More than one line, because the first one may be a header.
        let enough = output_text.iter().filter(|byte| **byte == b'\n').count() >= 2;
        if enough || count == 0 {
            return String::from_utf8(output_text).unwrap();
        }
    }
}

#[tokio::test]
#[ignore = "needs curl"]
async fn documented_commands_work() {
    let examples = examples("sh");
    assert!(examples.len() >= 4, "{examples:?}");
    let server = server().await;
    let quiet = tempfile::tempdir().unwrap();
    fs::write(quiet.path().join(".curlrc"), "silent\nshow-error\n").unwrap();
    for (page, block) in examples {
        let block = adapted(&block, &server).replace("\\\n", " ");
        let (settings, lines): (Vec<_>, Vec<_>) =
            block.lines().filter(|line| !line.trim().is_empty()).partition(|line| line.starts_with("tickwire="));
        for line in lines {
            let what = format!("{page}: {line}");
            let mut command = tickwire_tests::command("bash");
            server.environment(&mut command);
            command.arg("-c").arg(format!("{}\n{line}", settings.join("\n")));
            command
                .env("TICKWIRE_URL", server.url(""))
                .env("KEY", server.development_key())
                .env("ADMIN", server.admin.to_string());
            command.env("CURL_HOME", quiet.path());
            let output_text = first_output(command, &what).await;
            assert!(!output_text.is_empty() && !output_text.contains("\"detail\""), "{what}: {output_text:?}");
        }
    }
    assert_eq!(server.get("/v1/quotes/ACME").await.1["bid"], "12.30", "expected the quote of the quick start");
}

#[tokio::test]
#[ignore = "needs Node.js"]
async fn documented_javascript_works() {
    let modules = root().join("tests/node_modules");
    assert!(modules.join("phoenix18").is_dir(), "the client libraries are missing; make test-all installs them");
    let examples = examples("js");
    assert!(examples.len() >= 2, "{examples:?}");
    let server = server().await;
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("node_modules")).unwrap();
    for (name, module) in [("phoenix", "phoenix18"), ("ws", "ws")] {
        symlink(modules.join(module), folder.path().join("node_modules").join(name)).unwrap();
    }
    // The examples are written for a browser. One of them shows its prices in the title of the page.
    let browser = "import WebSocket from 'ws'; globalThis.WebSocket = WebSocket;
        globalThis.document = { set title(text) { console.log(text); } };";
    fs::write(folder.path().join("browser.mjs"), browser).unwrap();
    for (page, block) in examples {
        fs::write(folder.path().join("page.mjs"), adapted(&block, &server)).unwrap();
        let mut command = tickwire_tests::command("node");
        command.current_dir(folder.path()).args(["--import", "./browser.mjs", "page.mjs"]);
        let output_text = first_output(command, &page).await;
        assert!(output_text.bytes().any(|byte| byte.is_ascii_digit()), "{page}: expected prices, got {output_text:?}");
    }
}
