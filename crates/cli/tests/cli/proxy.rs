//! Commands whose address has a path: that of a proxy, of a socket, or both.

use std::{
    io::{self, BufRead as _, BufReader, Write as _},
    net::{Shutdown, TcpListener, TcpStream},
    sync::mpsc,
};

use super::{Server, stderr};

/// A host that serves nodes below some paths, and another application everywhere else.
pub(super) struct Host {
    pub(super) url: String,
    strays: mpsc::Receiver<String>,
}

impl Host {
    /// Each route has a path, which is removed from requests, and the URL of a port.
    pub(super) fn start(routes: &[(&str, &str)]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let routes: Vec<_> = routes.iter().map(|(path, url)| (format!(" {path}/"), (*url).to_owned())).collect();
        let (sender, strays) = mpsc::sync_channel(1024);

        std::thread::spawn(move || {
            for client in listener.incoming().map(Result::unwrap) {
                let (routes, sender) = (routes.clone(), sender.clone());
                std::thread::spawn(move || serve(client, &routes, &sender));
            }
        });
        Self { url, strays }
    }

    /// The requests with credentials that the other application has received.
    pub(super) fn leaks(&self) -> Vec<String> {
        self.strays.try_iter().filter(|head| head.to_lowercase().contains("authorization:")).collect()
    }
}

/// Serves one request.
fn serve(mut client: TcpStream, routes: &[(String, String)], strays: &mpsc::SyncSender<String>) -> io::Result<()> {
    let mut reader = BufReader::new(client.try_clone()?);
    let lines = (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let head: String = lines.map(|line| line + "\r\n").collect();

    let Some((path, url)) = routes.iter().find(|(path, _)| head.contains(path)) else {
        let _ = strays.send(head);
        return client.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 2\r\n\r\n{}");
    };
    let Ok(mut node) = TcpStream::connect(url.trim_start_matches("http://")) else {
        return client.write_all(b"HTTP/1.1 502 Bad Gateway\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
    };

    let close = if head.contains("/websocket") { "" } else { "connection: close\r\n" };
    write!(node, "{}{close}\r\n", head.replacen(path, " /", 1))?;
    let mut upstream = node.try_clone()?;
    std::thread::spawn(move || io::copy(&mut reader, &mut upstream).and_then(|_| upstream.shutdown(Shutdown::Write)));
    io::copy(&mut node, &mut client)?;
    client.shutdown(Shutdown::Write)
}

const KEY: &str = "the-key-of-the-operator";

/// A node with a store, a key, and a second socket at `/live`.
fn node() -> Server {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("node.toml");
    let config = format!(
        "auth.key = [{{ name = 'all', secret = '{KEY}', scopes = ['publish', 'admin', 'devices'] }}]
        socket = [{{ path = '/socket' }}, {{ path = '/live' }}]
        store = {{ kind = 'embedded', path = '{}' }}",
        home.path().join("store").display()
    );
    std::fs::write(&file, config).unwrap();
    Server::start_with(home, "127.0.0.1:0", &["-c", file.to_str().unwrap()])
}

fn outcome(server: &Server, line: &str) -> (Option<i32>, String) {
    let output = server.run(&line.split(' ').chain(["--key", KEY]).collect::<Vec<_>>());
    (output.status.code(), stderr(&output))
}

fn assert_works(server: &Server, line: &str) {
    let (code, messages) = outcome(server, line);
    assert_eq!(code, Some(0), "{line}: {messages}");
}

fn assert_public_commands_work(server: &Server, url: &str) {
    let import = format!("import {} --interval 1d", server.file("A.csv", "start,close\n2024-01-02,1\n"));
    let replay = format!("replay {}", server.file("ticks.csv", "symbol,time,bid,ask\nB,2026-01-05T13:00:00Z,1,2\n"));
    let others = ["publish A --last 1", "symbols", "bars A", "watch A --count 1", "check", "device list"];
    for line in [import.as_str(), &replay].into_iter().chain(others) {
        assert_works(server, &format!("{line} --url {url}"));
    }
}

#[test]
fn commands_work_below_the_path_of_a_proxy() {
    let server = node();
    let host = Host::start(&[("/eu/markets", &server.http), ("/ops", &server.admin)]);
    for path in ["/eu/markets", "/eu/markets/socket", "/eu/markets/live/"] {
        assert_public_commands_work(&server, &format!("{}{path}", host.url));
    }
    for line in ["cluster status", "observe --once", "store status", "store export", "check --expect 1"] {
        assert_works(&server, &format!("{line} --admin {}/ops/", host.url));
    }
    assert_eq!(host.leaks(), [""; 0]);
}

#[test]
fn path_of_a_socket_does_not_apply_to_requests() {
    let server = node();
    for path in ["/socket", "/live", "/live/websocket"] {
        assert_public_commands_work(&server, &format!("{}{path}", server.http));
    }
    assert_works(&server, &format!("cluster status --admin {}/cluster", server.admin));
}

#[test]
fn key_stays_here_unless_the_node_of_the_path_answers() {
    let server = node();
    let host = Host::start(&[("/markets", &server.http)]);
    let (code, messages) = outcome(&server, &format!("publish A --last 1 --url {}/misspelt", host.url));
    assert_eq!(host.leaks(), [""; 0]);
    assert!(code == Some(1) && messages.contains("no Tickwire node"), "{messages}");

    let bench = format!("bench ingest --via json --rate 10 --for 100ms --warm-up 0s --url {}/markets", host.url);
    let (code, messages) = outcome(&server, &bench);
    assert!(code == Some(2) && messages.contains("below a path"), "{messages}");

    let host = Host::start(&[("/stopped", "127.0.0.1:1"), ("", &server.http)]);
    let (code, messages) = outcome(&server, &format!("publish A --last 1 --url {}/stopped", host.url));
    assert!(code == Some(3) && messages.contains("502"), "{messages}");
}
