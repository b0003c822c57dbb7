//! The nodes of a test.

use std::{
    any::Any,
    fmt,
    marker::PhantomData,
    net::SocketAddr,
    sync::{Arc, Weak},
};

use reqwest::{Method, RequestBuilder, redirect::Policy};
use serde_json::{Value, json};
use tickwire::{
    App,
    axum::http::{HeaderName, Request, Response},
};
use tickwire_client::{ConnectError, Options};
use tickwire_config::Sources;
use tickwire_custom::Program;
use tickwire_runtime::cluster::SimulatedCluster;
use tickwire_server::{Addresses, Failed, Stop};
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;

use crate::{Client, KEY, eventually, in_time, token};

/// Running nodes of a program with the value `T`. Methods take the number of a node, from 0. Dropping the cluster stops
/// all nodes at once.
pub struct Cluster<T> {
    network: SimulatedCluster,
    settings: Vec<String>,
    nodes: Vec<TestNode>,
    http: reqwest::Client,
    value: PhantomData<fn() -> T>,
}

struct TestNode {
    addresses: Addresses,
    custom_addresses: Vec<(String, SocketAddr)>,
    value: Weak<dyn Any + Send + Sync>,
    stop: Stop,
    /// `None` after the node has ended.
    run: Option<JoinHandle<Result<(), Failed>>>,
}

impl<T: Send + Sync + 'static> Cluster<T> {
    pub(crate) fn new(settings: &[&str]) -> Self {
        tickwire_trust::install_crypto_provider();
        // With a key in the settings, a node writes no development key into the user's home directory.
        let key = json!([{"name": "test", "secret": KEY, "scopes": ["publish", "admin", "devices"]}]);
        let defaults = [
            "listen.http=127.0.0.1:0",
            "listen.grpc=127.0.0.1:0",
            "listen.admin=127.0.0.1:0",
            "drain.delay=0s",
            "drain.spread=0s",
            "runtime.workers=1",
            // The token secret below is the test's, so it must not close a server that the program leaves public.
            "auth.anonymous.read=true",
            "topics.built_in=market,devices",
            &format!("auth.key={key}"),
            &format!("auth.jwt.hs256_secret={}", token::SECRET),
        ];
        let http = reqwest::Client::builder().no_proxy().redirect(Policy::none()).tls_certs_only([]).build();
        Self {
            network: SimulatedCluster::default(),
            settings: defaults.iter().chain(settings).map(|setting| (*setting).to_owned()).collect(),
            nodes: Vec::new(),
            http: http.expect("a client without certificates needs nothing from the system"),
            value: PhantomData,
        }
    }

    /// Starts one more node, waits until it is ready, and returns its number. It may run another version of the
    /// program.
    pub async fn add<U: Send + Sync + 'static>(&mut self, app: App<U>) -> usize {
        let number = self.nodes.len();
        let program = Program::from(app);
        let sets = self.settings.iter().cloned().chain([format!("node.id={}", name(number))]).collect();
        let config = program
            .load(Sources { sets, ..Sources::default() }, tickwire_server::EXTENSIONS)
            .unwrap_or_else(|errors| panic!("{errors}"));
        let built = Box::pin(tickwire_server::App::build_program(config, program, Some(&self.network))).await;
        let node = built.unwrap_or_else(|error| panic!("{error}"));
        let started = in_time("the start of the program", node.start_program()).await;
        let node = started.unwrap_or_else(|error| panic!("the program cannot start: {error}"));
        let value = node.program_value().expect("the program has started");
        self.nodes.push(TestNode {
            addresses: node.addresses(),
            custom_addresses: node.custom_addresses().to_vec(),
            value: Arc::downgrade(&value),
            stop: node.stop_handle(),
            run: Some(TaskTracker::new().spawn(Box::pin(node.run()))),
        });
        let is_ready =
            async || self.admin(number, Method::GET, "/startupz").send().await.is_ok_and(|it| it.status() == 200);
        eventually("the node is ready", is_ready).await;
        number
    }

    /// The value of the program on a running node.
    #[must_use]
    pub fn value(&self, node: usize) -> Arc<T> {
        let value = self.nodes[node].value.upgrade().expect("the node is running");
        value.downcast().unwrap_or_else(|_| panic!("the node {node} runs a program with another type of value"))
    }

    /// The address of a node for sockets and the HTTP API.
    #[must_use]
    pub fn address(&self, node: usize) -> SocketAddr {
        self.nodes[node].addresses.http
    }

    /// The address of a port by the name of its setting below `listen`, such as `admin`, `mqtt` or `app.gateway`.
    #[must_use]
    pub fn port(&self, node: usize, name: &str) -> SocketAddr {
        let addresses = self.nodes[node].addresses;
        let address = match name {
            "http" => Some(addresses.http),
            "grpc" => Some(addresses.grpc),
            "admin" => Some(addresses.admin),
            "mqtt" => addresses.mqtt,
            "mqtts" => addresses.mqtts,
            _ => {
                self.nodes[node].custom_addresses.iter().find(|own| own.0 == format!("listen.{name}")).map(|own| own.1)
            }
        };
        address.unwrap_or_else(|| panic!("the node does not listen on listen.{name}"))
    }

    /// A client token with these claims, such as `{"sub": "ann"}`. Without `allow`, it gets `["*"]`, unless the
    /// settings grant topics by roles or entitlements.
    #[must_use]
    pub fn token(&self, mut claims: Value) -> String {
        let is_grant = |setting: &String| setting.starts_with("auth.role") || setting.contains("entitlements_claim");
        if claims.get("allow").is_none() && !self.settings.iter().any(is_grant) {
            claims["allow"] = json!(["*"]);
        }
        token::sign(claims)
    }

    /// Joins a topic as the user `test`.
    pub async fn join(&self, node: usize, topic: &str) -> Client {
        let joined = self.join_as(node, topic, json!({"sub": "test"}), json!({})).await;
        joined.unwrap_or_else(|response| panic!("cannot join {topic:?}: {response}"))
    }

    /// Joins a topic with a token that has these claims, and with these parameters. If the claims are `null`, the
    /// client has no token.
    ///
    /// # Errors
    /// The response of the refusal.
    pub async fn join_as(&self, node: usize, topic: &str, claims: Value, params: Value) -> Result<Client, Value> {
        let token = (!claims.is_null()).then(|| self.token(claims));
        let connected = tickwire_client::Client::connect(self.socket_options(node).token(token)).await;
        Client::join(connected.unwrap_or_else(|error| panic!("cannot connect: {error}")), topic, params).await
    }

    /// Joins a topic with a socket that has these headers and parameters for the connect hook, such as
    /// `&[("cookie", "session=7")]` and `json!({"token": "abc"})`.
    ///
    /// # Errors
    /// `{"reason": CODE}` if the socket is refused, or the response of a refused join.
    pub async fn join_with(
        &self,
        node: usize,
        topic: &str,
        headers: &[(&str, &str)],
        socket_params: Value,
    ) -> Result<Client, Value> {
        let mut options = self.socket_options(node);
        for (name, value) in headers {
            let name: HeaderName = name.parse().expect("the name of the header is valid");
            options.headers.append(name, value.parse().expect("the value of the header is valid"));
        }
        for (name, value) in socket_params.as_object().into_iter().flatten() {
            options.params.push((name.clone(), value.as_str().map_or_else(|| value.to_string(), str::to_owned)));
        }
        match tickwire_client::Client::connect(options).await {
            Ok(socket) => Client::join(socket, topic, json!({})).await,
            Err(ConnectError::Refused { reason, .. }) => Err(json!({"reason": reason.trim_matches([' ', '(', ')'])})),
            Err(error) => panic!("cannot connect: {error}"),
        }
    }

    fn socket_options(&self, node: usize) -> Options {
        let mut options = Options::new(&format!("ws://{}", self.address(node))).expect("an address makes a valid URL");
        options.timeout = crate::PATIENCE;
        options
    }

    /// Sends a request such as `Request::get("/api/orders").body("")`, and returns the whole response as text. It adds
    /// no credentials, and follows no redirect.
    pub async fn request(&self, node: usize, request: Request<impl Into<Vec<u8>>>) -> Response<String> {
        let (head, body) = request.into_parts();
        let body: Vec<u8> = body.into();
        let request = self.http.request(head.method, format!("http://{}{}", self.address(node), head.uri));
        response_to(request.headers(head.headers).body(body)).await
    }

    /// Publishes a quote or a list of quotes, such as `{"symbol": "EURUSD", "bid": "1.1", "ask": "1.2"}`.
    pub async fn publish(&self, node: usize, quotes: Value) {
        let request = self.http.post(format!("http://{}/v1/quotes", self.address(node))).bearer_auth(KEY);
        let report = parse(&send(request.json(&quotes)).await);
        assert!(report["rejected"].as_array().is_none_or(Vec::is_empty), "quotes were rejected: {report}");
    }

    /// Runs a call on all nodes, like `tickwire call`. Each result has the keys `node`, `result`, and `answer` or
    /// `message`.
    pub async fn call(&self, node: usize, name: &str, arguments: Value) -> Vec<Value> {
        let path = format!("/calls/{name}?deadline_ms={}", crate::PATIENCE.as_millis() / 2);
        list(&send(self.admin(node, Method::POST, &path).json(&arguments)).await, "nodes")
    }

    /// The rows of `tickwire observe VIEW --json` for the whole cluster. Views are `tasks`, `events`, `nodes` and so
    /// on.
    pub async fn observe(&self, node: usize, view: &str) -> Vec<Value> {
        list(&send(self.admin(node, Method::GET, &format!("/observe/{view}?limit=1000"))).await, "rows")
    }

    /// The value of a series in the `/metrics` of a node, such as `orders_total{side="buy"}`. Labels that you have
    /// added are sorted by name.
    ///
    /// Your metrics and `tickwire_app_…` belong to this node. Most others count for the whole process.
    pub async fn metric(&self, node: usize, series: &str) -> Option<f64> {
        let text = send(self.admin(node, Method::GET, "/metrics")).await;
        text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
    }

    /// Drains a node, as SIGTERM does, and waits until it has ended.
    pub async fn drain(&mut self, node: usize) {
        self.nodes[node].stop.drain();
        self.ended(node).await;
    }

    /// Stops a node as if it had crashed. The others notice at once.
    pub async fn kill(&mut self, node: usize) {
        self.network.disconnect(&name(node));
        self.nodes[node].stop_at_once();
        self.ended(node).await;
        self.network.declare_dead(&name(node));
    }

    /// Stops all nodes at once, and waits until they have ended.
    pub async fn stop(mut self) {
        self.nodes.iter().for_each(TestNode::stop_at_once);
        for node in 0..self.nodes.len() {
            self.ended(node).await;
        }
    }

    async fn ended(&mut self, node: usize) {
        let Some(run) = self.nodes[node].run.take() else { return };
        let ended = in_time("the end of the node", run).await.expect("the node does not panic");
        ended.unwrap_or_else(|failed| panic!("{failed}"));
    }

    fn admin(&self, node: usize, method: Method, path: &str) -> RequestBuilder {
        self.http.request(method, format!("http://{}{path}", self.nodes[node].addresses.admin)).bearer_auth(KEY)
    }
}

impl TestNode {
    fn stop_at_once(&self) {
        self.stop.drain();
        self.stop.request();
    }
}

impl<T> Drop for Cluster<T> {
    fn drop(&mut self) {
        self.nodes.iter().for_each(TestNode::stop_at_once);
    }
}

impl<T> fmt::Debug for Cluster<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.nodes.iter().map(|node| node.addresses.http)).finish()
    }
}

fn name(node: usize) -> String {
    format!("n{node}")
}

/// Sends a request, and returns the body of its successful response.
async fn send(request: RequestBuilder) -> String {
    let (head, body) = response_to(request).await.into_parts();
    assert!(head.status.is_success(), "{}: {body}", head.status);
    body
}

async fn response_to(request: RequestBuilder) -> Response<String> {
    let answered = async {
        let received = request.send().await?;
        let mut response = Response::new(String::new());
        *response.status_mut() = received.status();
        *response.headers_mut() = received.headers().clone();
        *response.body_mut() = received.text().await?;
        Ok::<_, reqwest::Error>(response)
    };
    in_time("a response", answered).await.unwrap_or_else(|error| panic!("{error}"))
}

fn parse(body: &str) -> Value {
    serde_json::from_str(body).unwrap_or_else(|error| panic!("{error}: {body}"))
}

fn list(body: &str, key: &str) -> Vec<Value> {
    parse(body)[key].as_array().cloned().unwrap_or_else(|| panic!("no list {key:?}: {body}"))
}
