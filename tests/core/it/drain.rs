//! Draining, restarting and starting a server, as clients and operators see it.

use std::{
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use serde_json::json;
use tickwire_client::{Backoff, Change, Client, Follow, Options, Snapshot, Ticker};
use tickwire_tests::{
    PUBLISH_KEY, Process, Signal, command, eventually,
    fixtures::{quote_csv, write},
    socket::{End, Socket},
    soon,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    signal::unix::{SignalKind, signal},
    task::JoinSet,
};

const SOCKETS: usize = 200;
const SPREAD: Duration = Duration::from_secs(2);

/// If all sockets closed at once, all clients would reconnect to the next node in the same moment.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drain_spreads_1012_closes_and_exits_with_0() {
    let mut server = Process::start(&["drain.spread=2s", "drain.deadline=30s"]).await;
    server.publish(json!({"symbol": "EURUSD", "bid": "1.10"})).await;
    let mut sockets = JoinSet::new();
    for _ in 0..SOCKETS {
        let mut socket = Socket::open(&server).await;
        socket.join("ticker:EURUSD", &json!({})).await.unwrap();
        sockets.spawn(async move { (socket.end().await, Instant::now()) });
    }
    server.signal(Signal::TERM);
    let mut closed = Vec::new();
    while let Some(ended) = sockets.join_next().await {
        let (end, at) = ended.unwrap();
        assert_eq!(end, End::Closed(1012, "shutdown".to_owned()));
        closed.push(at);
    }
    assert_eq!(server.ended().await.code(), Some(0));
    closed.sort();
    let spread = closed[SOCKETS - 1] - closed[0];
    assert!(spread > SPREAD / 4, "all sockets closed within {spread:?}, expected a longer spread");
    assert!(server.log().contains("\"ended\""), "{}", server.log());
}

#[tokio::test]
async fn second_signal_aborts_drain() {
    let mut server = Process::start(&["drain.spread=1h", "drain.deadline=2h"]).await;
    let mut sockets = Vec::new();
    for _ in 0..20 {
        sockets.push(Socket::open(&server).await);
    }
    server.signal(Signal::TERM);
    // The node is not ready from the first moment of the drain, but still serves its clients.
    eventually("the node is unready", async || (server.admin("/readyz").await.0 == 503).then_some(())).await;
    server.signal(Signal::TERM);
    // Without the second signal it would take two hours.
    assert_eq!(server.ended().await.code(), Some(0));
    assert!(server.log().contains("drain aborted; stopping at once"), "{}", server.log());
}

/// An unfinished request must not block the shutdown.
#[tokio::test]
async fn drain_deadline_aborts_open_requests() {
    let mut server = Process::start(&["drain.spread=0s", "drain.deadline=1s"]).await;
    let mut request = TcpStream::connect(server.http).await.unwrap();
    let head = format!(
        "POST /v1/quotes HTTP/1.1\r\nhost: tickwire\r\nauthorization: Bearer {PUBLISH_KEY}\r\n\
         content-type: application/json\r\nexpect: 100-continue\r\ncontent-length: 1000\r\n\r\n"
    );
    request.write_all(head.as_bytes()).await.unwrap();
    let mut answer = [0; 12];
    soon("the server reads the body", request.read_exact(&mut answer)).await.unwrap();
    assert_eq!(&answer, b"HTTP/1.1 100");
    assert_eq!(server.drain().await, Some(0));
    assert!(server.log().contains("drain deadline reached; stopping at once"), "{}", server.log());
}

/// After reconnecting, clients get all new updates and learn that a new epoch has begun.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_reconnect_after_restart_with_new_epoch() {
    for signal in [Signal::TERM, Signal::KILL] {
        let mut server = Process::start(&[]).await;
        server.publish(json!([{"symbol": "EURUSD", "bid": "1.10"}, {"symbol": "EURUSD", "bid": "1.20"}])).await;
        let mut options = Options::new(&server.socket()).unwrap();
        options.reconnect = Some(Backoff { first: Duration::from_millis(20), cap: Duration::from_millis(200) });
        let client = Client::connect(options).await.unwrap();
        let mut ticker = Ticker::join(&client, "EURUSD", Follow::default()).await.unwrap();
        let Some(Change::Snapshot(before)) = ticker.next().await else { panic!("expected the join reply first") };
        assert_eq!((before.mark.seq, before.quote.unwrap().bid.as_deref()), (2, Some("1.20")));

        server.restart(signal).await;
        let after = eventually_snapshot(&mut ticker).await;
        assert_ne!(after.mark.epoch, before.mark.epoch);
        assert!(!after.recovered && after.missed.is_empty());
        server.publish(json!({"symbol": "EURUSD", "bid": "1.30"})).await;
        loop {
            match soon("an update", ticker.next()).await.unwrap() {
                Change::Update { update, fault } => {
                    assert_eq!((update.quote.bid.as_deref(), fault), (Some("1.30"), None));
                    break;
                }
                Change::Status(_) => {}
                other => panic!("{other:?}"),
            }
        }
        let tally = ticker.tally();
        assert_eq!((tally.lost, tally.disordered), (0, 0), "{tally:?}");
    }
}

async fn eventually_snapshot(ticker: &mut Ticker) -> Snapshot {
    loop {
        match soon("a snapshot", ticker.next()).await.unwrap() {
            Change::Snapshot(snapshot) => return snapshot,
            Change::Interrupted(_) | Change::Status(_) => {}
            other => panic!("{other:?}"),
        }
    }
}

/// This is what `make run DATA=path` does after the build.
#[tokio::test]
async fn run_local_replays_recording_and_prints_url() {
    let folder = tempfile::tempdir().unwrap();
    let file = write(folder.path(), "oanda-eurusd-20140508-quote.csv.gz", &quote_csv(1_000).0);
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/run-local");
    let mut run = command(script);
    run.arg(tickwire_tests::binary()).args(["", file.to_str().unwrap(), "1"]).env("XDG_RUNTIME_DIR", folder.path());
    for port in ["HTTP", "GRPC", "ADMIN"] {
        run.env(format!("TICKWIRE_LISTEN__{port}"), "127.0.0.1:0");
    }
    // Under `nohup`, the script would inherit that SIGHUP is ignored. It inherits no handler.
    let _hangup = signal(SignalKind::hangup()).unwrap();
    let mut child = run.process_group(0).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
    let url = loop {
        let line = soon("the address", lines.next_line())
            .await
            .unwrap()
            .expect("expected a line with the URL before the end of the output");
        if let Some((_, url)) = line.split_once(" is at ") {
            break url.trim().to_owned();
        }
    };
    tickwire_trust::install_crypto_provider();
    let client = reqwest::Client::new();
    let answer = eventually("the recording is played", async || {
        let answer = client.get(format!("{url}v1/quotes/EURUSD")).send().await.ok()?;
        answer.status().is_success().then_some(answer)
    })
    .await;
    assert!(answer.text().await.unwrap().contains("\"bid\":\"1.3"));
    assert!(client.get(&url).send().await.unwrap().status().is_success(), "expected the web page");
    let group = rustix::process::Pid::from_raw(child.id().unwrap().try_into().unwrap()).unwrap();
    rustix::process::kill_process_group(group, Signal::HUP).unwrap();
    assert!(soon("the node ends with its terminal", child.wait()).await.unwrap().success());

    for (feed, data, word) in [("nonsense", "", "FEED=nonsense"), ("", "/no/such/path", "DATA=/no/such/path")] {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/run-local");
        let output = command(script).arg(tickwire_tests::binary()).args([feed, data, "1"]).output().await.unwrap();
        assert_eq!(output.status.code(), Some(2));
        assert!(String::from_utf8_lossy(&output.stderr).contains(word));
    }
}
