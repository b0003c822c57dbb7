//! A fake Kubernetes API that lists and watches EndpointSlices over plain HTTP.

use std::{collections::BTreeMap, io, net::SocketAddr};

use serde_json::{Value, json};
use tickwire_cluster::discovery::Upstream;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::{AbortHandle, JoinSet},
};

/// An API server that ends with its test.
pub(super) struct Api {
    address: SocketAddr,
    cluster: watch::Sender<Cluster>,
    task: AbortHandle,
}

/// The state of the API server.
#[derive(Default)]
struct Cluster {
    version: u64,
    slices: BTreeMap<String, Value>,
    /// Changes since the version `oldest`, with their versions.
    events: Vec<(u64, String)>,
    oldest: u64,
    /// Whether a watch from a version that is too old is rejected with a status. Otherwise it gets an event.
    refuses_old: bool,
    /// If set, all requests are answered with this status.
    failure: Option<u16>,
    /// How many times all watches were ended, and whether the last time was a regular end.
    ended_watches: (u64, bool),
    requests: Vec<String>,
}

impl Cluster {
    fn happen(&mut self, kind: &str, mut object: Value) -> Value {
        self.version += 1;
        object["metadata"]["resourceVersion"] = self.version.to_string().into();
        self.events.push((self.version, json!({"type": kind, "object": object}).to_string()));
        object
    }
}

impl Drop for Api {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Api {
    #[expect(clippy::disallowed_methods, reason = "the task ends with the test")]
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, cluster) = (listener.local_addr().unwrap(), watch::Sender::new(Cluster::default()));
        let task = tokio::spawn(accept(listener, cluster.clone())).abort_handle();
        Self { address, cluster, task }
    }

    /// Makes discovery ask this server.
    pub(super) fn upstream(&self) -> Upstream {
        Upstream { name_servers: Vec::new(), kubernetes: Some(format!("http://{}", self.address)) }
    }

    /// Adds or changes a slice with its endpoints and, if any, its named port.
    pub(super) fn apply(&self, name: &str, endpoints: Value, port: Option<(&str, u16)>) {
        let ports = port.map(|(name, port)| json!([{"name": name, "port": port, "protocol": "TCP"}]));
        let slice = json!({
            "kind": "EndpointSlice", "apiVersion": "discovery.k8s.io/v1",
            "metadata": {"name": name, "namespace": "ns", "labels": {"kubernetes.io/service-name": "tickwire"}},
            "addressType": "IPv4", "endpoints": endpoints, "ports": ports,
        });
        self.cluster.send_modify(|cluster| {
            let kind = if cluster.slices.contains_key(name) { "MODIFIED" } else { "ADDED" };
            let slice = cluster.happen(kind, slice);
            cluster.slices.insert(name.to_owned(), slice);
        });
    }

    pub(super) fn delete(&self, name: &str) {
        self.cluster.send_modify(|cluster| {
            let slice = cluster.slices.remove(name).unwrap();
            cluster.happen("DELETED", slice);
        });
    }

    /// Sends a bookmark with the current version to all watches, as the real API does from time to time.
    pub(super) fn bookmark(&self) {
        let slice = json!({
            "kind": "EndpointSlice", "apiVersion": "discovery.k8s.io/v1",
            "metadata": {"creationTimestamp": null}, "addressType": "", "endpoints": null, "ports": null,
        });
        self.cluster.send_modify(|cluster| {
            cluster.happen("BOOKMARK", slice);
        });
    }

    /// Ends all watches.
    pub(super) fn end_watches(&self, properly: bool) {
        self.cluster.send_modify(|cluster| cluster.ended_watches = (cluster.ended_watches.0 + 1, properly));
    }

    /// Forgets all changes. Watches from an older version then get an error, either as a status or as an event.
    pub(super) fn compact(&self, by_status: bool) {
        self.cluster.send_modify(|cluster| {
            // Other objects of the cluster have changed too.
            cluster.version += 10;
            (cluster.oldest, cluster.refuses_old) = (cluster.version, by_status);
            cluster.events.clear();
        });
    }

    /// Answers all requests with this status, or normally again if it is `None`.
    pub(super) fn fail(&self, status: Option<u16>) {
        self.cluster.send_modify(|cluster| cluster.failure = status);
    }

    /// The targets of all requests so far.
    pub(super) fn requests(&self) -> Vec<String> {
        self.cluster.borrow().requests.clone()
    }
}

async fn accept(listener: TcpListener, cluster: watch::Sender<Cluster>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        connections.spawn(serve(stream, cluster.clone()));
    }
}

/// Answers the requests of a connection.
async fn serve(mut stream: TcpStream, cluster: watch::Sender<Cluster>) -> io::Result<()> {
    loop {
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            request.push(stream.read_u8().await?);
        }
        let request = String::from_utf8(request).unwrap();
        let target = request.split(' ').nth(1).unwrap().to_owned();
        cluster.send_modify(|cluster| cluster.requests.push(target.clone()));
        let failure = cluster.borrow().failure;
        if let Some(code) = failure {
            answer(&mut stream, code, &status(code, "internal failure")).await?;
        } else if target.contains("watch=true") {
            return watch(&mut stream, &target, cluster.subscribe()).await;
        } else {
            let list = list(&cluster.borrow());
            answer(&mut stream, 200, &list).await?;
        }
    }
}

fn list(cluster: &Cluster) -> Value {
    let items: Vec<_> = cluster.slices.values().collect();
    let metadata = json!({"resourceVersion": cluster.version.to_string()});
    json!({"kind": "EndpointSliceList", "apiVersion": "discovery.k8s.io/v1", "metadata": metadata, "items": items})
}

fn status(code: u16, message: &str) -> Value {
    let reason = match code {
        403 => "Forbidden",
        410 => "Expired",
        _ => "InternalError",
    };
    json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {},
        "status": "Failure", "message": message, "reason": reason, "code": code,
    })
}

async fn answer(stream: &mut TcpStream, code: u16, body: &Value) -> io::Result<()> {
    let body = body.to_string();
    let head = format!("HTTP/1.1 {code} -\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n", body.len());
    stream.write_all((head + &body).as_bytes()).await
}

async fn watch(stream: &mut TcpStream, target: &str, mut cluster: watch::Receiver<Cluster>) -> io::Result<()> {
    let since = target.split(['?', '&']).find_map(|part| part.strip_prefix("resourceVersion=")).unwrap();
    let mut seen: u64 = since.parse().unwrap();
    let (oldest, refuses_old, (ended_watches, _)) = {
        let cluster = cluster.borrow();
        (cluster.oldest, cluster.refuses_old, cluster.ended_watches)
    };
    let gone = status(410, "too old resource version");
    if seen < oldest && refuses_old {
        return answer(stream, 410, &gone).await;
    }
    stream
        .write_all(b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ntransfer-encoding: chunked\r\n\r\n")
        .await?;
    if seen < oldest {
        chunk(stream, &json!({"type": "ERROR", "object": gone}).to_string()).await?;
        return chunk(stream, "").await;
    }
    loop {
        let (events, version, ended) = {
            let cluster = cluster.borrow_and_update();
            let news = cluster.events.iter().filter(|(version, _)| *version > seen);
            let events: Vec<_> = news.map(|(_, event)| event.clone()).collect();
            (events, cluster.version, (cluster.ended_watches.0 > ended_watches).then_some(cluster.ended_watches.1))
        };
        seen = version;
        for event in events {
            chunk(stream, &event).await?;
        }
        match ended {
            Some(true) => return chunk(stream, "").await,
            Some(false) => return Ok(()),
            None => {}
        }
        if cluster.changed().await.is_err() {
            return Ok(());
        }
    }
}

/// Writes a line as one chunk. An empty line ends the response.
async fn chunk(stream: &mut TcpStream, line: &str) -> io::Result<()> {
    let text = if line.is_empty() { "0\r\n\r\n".to_owned() } else { format!("{:x}\r\n{line}\n\r\n", line.len() + 1) };
    stream.write_all(text.as_bytes()).await
}
