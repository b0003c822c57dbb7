//! Tests of the ports over real connections.

use std::convert::Infallible;

use axum::{body::Body, extract::Request, routing::get};
use futures_util::StreamExt;
use tickwire_config::Config;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::*;

/// A port that ends with its test.
struct TestPort {
    address: std::net::SocketAddr,
    tasks: Tasks,
}

impl TestPort {
    fn start(connections: usize, keep_alive: Duration) -> Self {
        let Bound { listener, address } = bind("listen.http", "127.0.0.1:0".parse().unwrap()).unwrap();
        let limiter = Arc::new(ConnectionLimiter::new(connections, &Config::default().limits));
        let parts =
            PortParts { limiter, tls: None, timeouts: HttpTimeouts { header: Duration::from_secs(10), keep_alive } };
        let router = Router::new().route("/", get(|| async { "hello" })).route("/endless", get(two_parts));
        let port = Arc::new(Port::new(PortKind::HTTP, listener, router, &parts));
        let tasks = Tasks::default();
        tasks.spawn("accept", serve(port, tasks.clone()));
        Self { address, tasks }
    }

    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }
}

impl Drop for TestPort {
    fn drop(&mut self) {
        self.tasks.cancelled().cancel();
    }
}

/// An endless response whose second part comes when the HTTP server is dropped. That cancels the upgrade which the
/// request offers.
async fn two_parts(request: Request) -> Response {
    let upgrade = hyper::upgrade::on(request);
    let first = futures_util::stream::iter([Ok::<_, Infallible>("first")]);
    let second = futures_util::stream::once(async move {
        assert!(upgrade.await.is_err());
        Ok::<_, Infallible>("the second part")
    });
    let mut response = Response::new(Body::from_stream(StreamExt::chain(first, second)));
    response.extensions_mut().insert(EndlessBody);
    response
}

/// A request for [`two_parts`] without its last line, and the end of the response.
const ENDLESS_REQUEST: &str = "GET /endless HTTP/1.1\r\nhost: x\r\nupgrade: x\r\n";
const ENDLESS_CHUNKS: &str = "\r\n\r\n5\r\nfirst\r\nF\r\nthe second part\r\n0\r\n\r\n";

/// Sends requests at once, and returns all bytes until the node closes the connection.
async fn exchange(port: &TestPort, requests: &str) -> String {
    let mut stream = port.connect().await;
    stream.write_all(requests.as_bytes()).await.unwrap();
    let mut responses = String::new();
    let read = tokio::time::timeout(Duration::from_secs(60), stream.read_to_string(&mut responses)).await;
    assert!(matches!(read, Ok(Ok(_))), "{read:?} after {responses:?}");
    responses
}

/// Sends a request and returns the first line of the response.
async fn request(stream: &mut TcpStream) -> String {
    begin_request(stream).await;
    finish_request(stream).await
}

async fn begin_request(stream: &mut TcpStream) {
    stream.write_all(b"GET / HTTP/1.1\r\n").await.unwrap();
}

async fn finish_request(stream: &mut TcpStream) -> String {
    stream.write_all(b"host: x\r\n\r\n").await.unwrap();
    let mut response = vec![0; 1024];
    let length = stream.read(&mut response).await.unwrap();
    String::from_utf8_lossy(&response[..length]).lines().next().unwrap_or_default().to_owned()
}

#[tokio::test]
async fn idle_connection_makes_room_for_a_new_one() {
    const OK: &str = "HTTP/1.1 200 OK";
    let port = TestPort::start(2, Duration::from_secs(620));
    let (mut first, mut second) = (port.connect().await, port.connect().await);
    assert_eq!([request(&mut first).await, request(&mut second).await], [OK, OK]);
    begin_request(&mut first).await;
    begin_request(&mut second).await;
    // The node has to read these bytes first.
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(request(&mut port.connect().await).await.contains("503"), "both connections are in use");
    assert_eq!([finish_request(&mut first).await, finish_request(&mut second).await], [OK, OK]);
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    assert_eq!(request(&mut second).await, OK);
    assert_eq!(request(&mut port.connect().await).await, OK);
    assert_eq!(first.read(&mut [0; 16]).await.unwrap(), 0, "the node has closed the idle connection");
    assert_eq!(request(&mut second).await, OK);
}

#[tokio::test]
async fn requests_behind_an_endless_response_are_answered() {
    let port = TestPort::start(2, Duration::from_secs(620));
    let last = "GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    let text = exchange(&port, &format!("{ENDLESS_REQUEST}\r\n{ENDLESS_REQUEST}\r\n{last}")).await;
    let responses: Vec<_> = text.split("HTTP/1.1 200 OK").skip(1).collect();
    assert_eq!(responses.len(), 3, "{text}");
    for response in &responses[..2] {
        assert!(response.contains("transfer-encoding: chunked") && response.ends_with(ENDLESS_CHUNKS), "{text}");
    }
    assert!(responses[2].ends_with("hello"), "{text}");
}

#[tokio::test]
async fn connection_closes_after_an_endless_response_if_the_client_asks() {
    let port = TestPort::start(2, Duration::from_secs(620));
    let text = exchange(&port, &format!("{ENDLESS_REQUEST}connection: close\r\n\r\n")).await;
    assert!(text.contains("connection: close") && text.ends_with(ENDLESS_CHUNKS), "{text}");
}

#[tokio::test]
async fn keep_alive_timeout_applies_after_an_endless_response() {
    let port = TestPort::start(2, Duration::from_millis(100));
    let text = exchange(&port, &format!("{ENDLESS_REQUEST}\r\n")).await;
    assert!(!text.contains("connection: close") && text.ends_with(ENDLESS_CHUNKS), "{text}");
}

/// Without a GOAWAY, a client cannot know whether the node has handled its last request.
#[tokio::test]
async fn idle_http2_connection_ends_with_a_goaway() {
    const PING: u8 = 6;
    const GOAWAY: u8 = 7;
    const ACK: u8 = 1;
    let port = TestPort::start(2, Duration::from_millis(400));
    let mut stream = port.connect().await;
    let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    // GET http://x/, as the end of the headers and of stream 1.
    let headers = [0, 0, 6, 1, 5, 0, 0, 0, 1, 0x82, 0x86, 0x84, 0x41, 1, b'x'];
    stream.write_all(&[&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &settings, &headers].concat()).await.unwrap();
    let mut kinds = Vec::new();
    let mut head = [0; 9];
    while stream.read_exact(&mut head).await.is_ok() {
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        stream.read_exact(&mut payload).await.unwrap();
        kinds.push(head[3]);
        if head[3] == PING && head[4] & ACK == 0 {
            stream.write_all(&[&[0, 0, 8, PING, ACK, 0, 0, 0, 0][..], &payload].concat()).await.unwrap();
        }
    }
    assert_eq!(kinds.last(), Some(&GOAWAY), "{kinds:?}");
}
