//! The receiver of an HTTP sink. It takes a request only when the test asks for one, so the test decides where the cursor stops.

use std::collections::HashMap;

use serde_json::{Value, json};
use tickwire_tests::soon;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
};

pub(super) struct Receiver(TcpListener);

/// A request that has no answer yet.
pub(super) struct Batch {
    pub(super) token: String,
    rows: Vec<Value>,
    stream: BufReader<TcpStream>,
}

impl Receiver {
    pub(super) async fn start() -> Self {
        Self(TcpListener::bind("127.0.0.1:0").await.unwrap())
    }

    /// The entry of its sink in the settings.
    pub(super) fn sink(&self, name: &str, what: &str) -> Value {
        let url = format!("http://{}/", self.0.local_addr().unwrap());
        json!({"kind": "http", "name": name, "what": what, "url": url, "every": "100ms"})
    }

    pub(super) async fn next_batch(&self) -> Batch {
        loop {
            let (stream, _) = soon("a connection of the sink", self.0.accept()).await.unwrap();
            if let Some(batch) = soon("a request of the sink", Batch::read(stream)).await {
                return batch;
            }
        }
    }

    /// Confirms batches until they have at least so many rows.
    pub(super) async fn take(&self, count: usize) -> Vec<Value> {
        let mut rows = Vec::new();
        while rows.len() < count {
            rows.extend(self.next_batch().await.confirm().await);
        }
        rows
    }
}

impl Batch {
    /// `None` if the sink only tests whether the port is open.
    async fn read(stream: TcpStream) -> Option<Self> {
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            stream.read_line(&mut head).await.ok().filter(|length| *length > 0)?;
        }
        let headers: HashMap<_, _> = head.lines().filter_map(|line| line.split_once(": ")).collect();
        let mut body = vec![0; headers["content-length"].parse().unwrap()];
        stream.read_exact(&mut body).await.unwrap();
        let rows = serde_json::Deserializer::from_slice(&body).into_iter().map(Result::unwrap).collect();
        Some(Self { token: headers["idempotency-key"].to_owned(), rows, stream })
    }

    pub(super) async fn confirm(mut self) -> Vec<Value> {
        self.stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await.unwrap();
        self.rows
    }
}
