//! Own ports, commands and messages to users, on three nodes.

use std::{
    net::SocketAddr,
    sync::{Arc, Barrier},
    time::Duration,
};

use serde_json::Value;
use tickwire::{App, Connection, Error, Node, json};
use tickwire_examples::{
    tcp_gateway::{self, COMMAND, ERROR, HEARTBEAT, LOGIN, MESSAGE, OK, SUBSCRIBE},
    udp_gateway,
};
use tickwire_testing::{Cluster, KEY, eventually, start_with};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpStream, UdpSocket},
    time::timeout,
};

const PORT: &str = "listen.app.gateway=127.0.0.1:0";
const PATIENCE: Duration = Duration::from_secs(30);

/// A client of the example's protocol.
struct Device<S = TcpStream>(S);

impl Device {
    async fn connect(cluster: &Cluster<Node>, node: usize) -> Self {
        Self(TcpStream::connect(cluster.port(node, "app.gateway")).await.unwrap())
    }

    async fn login(cluster: &Cluster<Node>, node: usize, claims: Value) -> Self {
        let mut device = Self::connect(cluster, node).await;
        assert_eq!(device.ask(LOGIN, cluster.token(claims)).await, "ok");
        device
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Device<S> {
    /// Sends a frame, and returns `ok` or the code of its error.
    async fn ask(&mut self, kind: u8, body: impl AsRef<[u8]>) -> String {
        let length = u16::try_from(body.as_ref().len()).unwrap().to_be_bytes();
        self.0.write_all(&[&[kind], &length[..], body.as_ref()].concat()).await.unwrap();
        match self.frame().await {
            (OK, _) => "ok".to_owned(),
            (ERROR, code) => String::from_utf8(code).unwrap(),
            other => panic!("{other:?}"),
        }
    }

    async fn frame(&mut self) -> (u8, Vec<u8>) {
        let kind = timeout(PATIENCE, self.0.read_u8()).await.unwrap().unwrap();
        let mut body = vec![0; self.0.read_u16().await.unwrap().into()];
        self.0.read_exact(&mut body).await.unwrap();
        (kind, body)
    }

    async fn text(&mut self, kind: u8) -> String {
        let (seen, body) = self.frame().await;
        assert_eq!(seen, kind);
        String::from_utf8(body).unwrap()
    }

    /// Replies to the next command with its payload in reverse.
    async fn reverse_command(&mut self) {
        let (kind, mut body) = self.frame().await;
        body[8..].reverse();
        assert_eq!((kind, &*self.ask(COMMAND, body).await), (COMMAND, "ok"));
    }

    /// The reason that the gateway names before it closes the connection.
    async fn goodbye(mut self) -> String {
        let reason = self.text(ERROR).await;
        assert_eq!(rest(self.0).await, "");
        reason
    }
}

/// Everything up to the end of a connection.
async fn rest(mut stream: impl AsyncRead + Unpin) -> String {
    let mut text = String::new();
    timeout(PATIENCE, stream.read_to_string(&mut text)).await.unwrap().unwrap();
    text
}

async fn post(address: SocketAddr, path: &str, body: &str) -> String {
    let head = format!(
        "Host: localhost\r\nAuthorization: Bearer {KEY}\r\nContent-Type: application/json\r\nConnection: close"
    );
    let request = format!("POST {path} HTTP/1.1\r\n{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    rest(stream).await
}

#[tokio::test]
async fn commands_of_all_nodes_reach_the_newest_connection_of_a_device() {
    let cluster = start_with(3, &[PORT], tcp_gateway::app).await;
    let command = async |node, deadline| cluster.value(node).command("meter-7", b"\x00\xff", deadline).await;
    assert_eq!(command(0, PATIENCE).await.unwrap_err().code(), "device_offline");
    let mut older = Device::login(&cluster, 0, json!({"sub": "meter-7"})).await;
    let mut device = Device::login(&cluster, 1, json!({"sub": "meter-7"})).await;
    for node in 0..3 {
        assert_eq!(tokio::join!(command(node, PATIENCE), device.reverse_command()).0.unwrap(), b"\xff\x00");
    }
    let request = post(cluster.address(2), "/v1/devices/meter-7/commands?reply=true", "open");
    let (response, ()) = tokio::join!(request, device.reverse_command());
    assert!(response.ends_with(r#"{"status":"replied","reply":"nepo"}"#), "{response}");
    let response = post(cluster.address(2), "/v1/devices/meter-7/commands", "close").await;
    assert!(response.ends_with(r#"{"status":"delivered"}"#), "{response}");
    assert_eq!(command(2, Duration::from_millis(20)).await.unwrap_err().code(), "timeout");
    assert_eq!(older.ask(HEARTBEAT, "").await, "ok", "it has got no command");
    drop((older, device));
    let is_offline = async || command(2, Duration::ZERO).await.unwrap_err().code() == "device_offline";
    eventually("the device is offline", is_offline).await;
    let rows = cluster.observe(0, "tasks").await;
    let failures: Vec<_> = rows.iter().filter(|row| row["task"] == "gateway").map(|row| &row["failures"]).collect();
    assert_eq!(failures, [0, 0, 0], "a client that leaves is not a failure");
    cluster.stop().await;
}

#[tokio::test]
async fn devices_exchange_messages_with_other_protocols_and_follow_tickers() {
    let cluster = start_with(3, &[PORT], tcp_gateway::app).await;
    let mut sensor = Device::login(&cluster, 0, json!({"sub": "sensor"})).await;
    let mut display = Device::login(&cluster, 1, json!({"sub": "display"})).await;
    let browser = cluster.join(2, "sensors:7").await;
    assert_eq!(display.ask(SUBSCRIBE, "sensors/+").await, "ok");
    for number in 0..5 {
        assert_eq!(sensor.ask(MESSAGE, format!("sensors/7\0{number}")).await, "ok");
    }
    browser.push("message", json!({"reset": true})).await.unwrap();
    for payload in ["0", "1", "2", "3", "4", r#"{"reset":true}"#] {
        assert_eq!(display.text(MESSAGE).await, format!("sensors/7\0{payload}"));
    }
    cluster.value(2).send_message("sensors/mean", b"2").await.unwrap();
    assert_eq!(display.text(MESSAGE).await, "sensors/mean\x002");
    assert_eq!(cluster.value(2).send_message("device/sensor/a", b"").await.unwrap_err().code(), "unmatched_topic");
    let mut ann = cluster.join_as(0, "user:ann", json!({"sub": "ann"}), json!({})).await.unwrap();
    assert_eq!(sensor.ask(MESSAGE, "user/sensor\0hot").await, "ok");
    cluster.value(0).send_to_user("ann", json!("hot")).await.unwrap();
    assert_eq!(ann.receive("message").await, json!({"from": null, "payload": "hot"}));
    cluster.publish(2, json!({"symbol": "EURUSD", "bid": "1.10"})).await;
    assert_eq!(display.ask(SUBSCRIBE, "ticker/EURUSD").await, "ok");
    assert!(display.text(MESSAGE).await.starts_with("ticker/EURUSD\0{\"symbol\":\"EURUSD\",\"bid\":\"1.10\""));
    cluster.publish(0, json!({"symbol": "EURUSD", "bid": "1.20"})).await;
    assert!(display.text(MESSAGE).await.contains(r#""bid":"1.20""#));
    cluster.stop().await;
}

#[tokio::test]
async fn operators_see_open_connections_among_the_sockets() {
    let cluster = start_with(3, &[PORT], tcp_gateway::app).await;
    let device = Device::login(&cluster, 1, json!({"sub": "meter-7"})).await;
    let _other = Device::login(&cluster, 1, json!({"sub": "meter-8"})).await;
    let _browser = cluster.join(2, "sensors:7").await;
    let rows = cluster.observe(0, "sockets").await;
    assert_eq!(rows.len(), 3, "{rows:?}");
    let row = rows.iter().find(|row| row["user"] == "meter-7").unwrap();
    let address = device.0.local_addr().unwrap().to_string();
    assert_eq!([&row["node"], &row["client"], &row["address"]], ["n1", "app.gateway", &address]);
    assert_eq!(cluster.observe(0, "nodes").await[1]["sockets"], 2);
    for (query, user) in [("filter=METER-8", "meter-8"), ("sort=age_s&limit=1", "meter-7")] {
        let mut stream = TcpStream::connect(cluster.port(0, "admin")).await.unwrap();
        let head =
            format!("GET /observe/sockets?{query} HTTP/1.0\r\nHost: localhost\r\nAuthorization: Bearer {KEY}\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        let response = rest(stream).await;
        assert!(response.contains(user) && response.matches("meter-").count() == 1, "{response}");
    }
    drop(device);
    eventually("the row is gone", async || cluster.observe(0, "sockets").await.len() == 2).await;
    cluster.stop().await;
}

#[tokio::test]
async fn devices_have_the_rights_and_limits_of_mqtt_clients() {
    let cluster =
        start_with(3, &[PORT, "mqtt.packet_bytes=1KiB", "limits.connections_per_user=1"], tcp_gateway::app).await;
    let mut stranger = Device::connect(&cluster, 0).await;
    assert_eq!(stranger.ask(LOGIN, "a.b.c").await, "token_invalid");
    assert_eq!(rest(stranger.0).await, "");
    let mut device = Device::login(&cluster, 0, json!({"sub": "meter-7"})).await;
    let token = cluster.token(json!({"sub": "meter-7"}));
    assert_eq!(Device::connect(&cluster, 0).await.ask(LOGIN, token).await, "connections_per_user");
    for (kind, body, code) in [
        (SUBSCRIBE, "device/meter-8/commands/#", "forbidden"),
        (SUBSCRIBE, "user/ann", "forbidden"),
        (SUBSCRIBE, "ticker/#", "invalid_topic"),
        (SUBSCRIBE, "a/#/b", "invalid_topic"),
        (MESSAGE, "device/meter-8/replies/1\0", "forbidden"),
        (MESSAGE, "ticker/EURUSD\0{}", "forbidden"),
        (MESSAGE, "sensors/+\0", "invalid_topic"),
        (MESSAGE, &format!("sensors/7\0{}", "x".repeat(1_025)), "message_too_big"),
        (MESSAGE, "device/meter-7/state\0on", "ok"),
    ] {
        assert_eq!(device.ask(kind, body).await, code, "{body:?}");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn device_learns_why_the_node_closes_its_connection() {
    let mut cluster = start_with(3, &[PORT, "limits.messages_per_second=1"], tcp_gateway::app).await;
    let banned = Device::login(&cluster, 1, json!({"sub": "banned"})).await;
    let response = post(cluster.address(0), "/v1/disconnect", r#"{"user":"banned"}"#).await;
    assert!(response.starts_with("HTTP/1.1 20"), "{response}");
    assert_eq!(banned.goodbye().await, "disconnected");
    let mut hasty = Device::login(&cluster, 1, json!({"sub": "hasty"})).await;
    while hasty.ask(MESSAGE, "sensors/7\0").await == "ok" {}
    assert_eq!(hasty.goodbye().await, "message_rate");
    let device = Device::login(&cluster, 1, json!({"sub": "meter-7"})).await;
    assert_eq!(tokio::join!(cluster.drain(1), device.goodbye()).1, "shutdown");
    cluster.stop().await;
}

/// A function blocks its thread here, until the test arrives too.
struct Gate(Arc<Barrier>);

/// A protocol in which the server speaks first. The client's first byte chooses the next step.
async fn greeter(gate: Arc<Gate>, mut connection: Connection) -> Result<(), Error> {
    connection.write_all(connection.peer().ip().to_string().as_bytes()).await?;
    connection.flush().await?;
    match connection.read_u8().await? {
        b'P' => panic!("on purpose"),
        b'B' => drop(gate.0.wait()),
        b'L' => {
            let mut session = connection.login(KEY).await?;
            connection.set_idle_timeout(Duration::from_millis(50));
            let again = connection.login(KEY).await.unwrap_err();
            let end = session.receive().await.unwrap_err();
            connection.write_all(format!(" {} {}", again.code(), end.code()).as_bytes()).await?;
        }
        _ => {}
    }
    Ok(())
}

async fn greet(address: SocketAddr, bytes: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(bytes.as_bytes()).await.unwrap();
    rest(stream).await
}

fn greeter_app(gate: &Arc<Barrier>) -> App<Gate> {
    let gate = Gate(Arc::clone(gate));
    App::new(async |_| Ok(gate)).port("gateway", greeter)
}

#[tokio::test]
async fn port_survives_a_panic_and_closes_a_client_without_a_heartbeat() {
    let cluster = start_with(3, &[PORT], || greeter_app(&Arc::new(Barrier::new(1)))).await;
    let address = cluster.port(1, "app.gateway");
    assert_eq!(greet(address, "P").await, "127.0.0.1");
    let panics = r#"tickwire_app_failures_total{kind="port",name="gateway",cause="panic"}"#;
    eventually("the panic is counted", async || cluster.metric(1, panics).await == Some(1.0)).await;
    assert_eq!(greet(address, "L").await, "127.0.0.1 repeated_login idle_timeout");
    cluster.stop().await;
}

#[tokio::test]
async fn node_closes_clients_without_a_login_also_while_own_code_blocks() {
    let gate = Arc::new(Barrier::new(2));
    let cluster = start_with(3, &[PORT, "limits.header_timeout=2s"], || greeter_app(&gate)).await;
    let address = cluster.port(1, "app.gateway");
    let (silent, blocked) = tokio::join!(greet(cluster.port(0, "app.gateway"), ""), greet(address, "B"));
    assert_eq!([silent, blocked], ["127.0.0.1"; 2]);
    gate.wait();
    cluster.stop().await;
}

#[tokio::test]
async fn port_serves_while_a_task_blocks() {
    let gate = Arc::new(Barrier::new(2));
    let block = async |gate: Arc<Gate>| {
        gate.0.wait();
        gate.0.wait();
        Ok(())
    };
    let cluster = start_with(1, &[PORT], || greeter_app(&gate).task("block", block)).await;
    let entering = Arc::clone(&gate);
    tokio::task::spawn_blocking(move || entering.wait()).await.unwrap();
    assert_eq!(greet(cluster.port(0, "app.gateway"), ".").await, "127.0.0.1");
    gate.wait();
    cluster.stop().await;
}

#[tokio::test]
async fn trusted_proxy_names_the_client() {
    let settings = [PORT, "mqtt.proxy_protocol=true", r#"limits.trusted_proxies=["127.0.0.1"]"#];
    let cluster = start_with(1, &settings, || greeter_app(&Arc::new(Barrier::new(1)))).await;
    let address = cluster.port(0, "app.gateway");
    assert_eq!(greet(address, "PROXY TCP4 127.0.0.9 127.0.0.1 5000 7000\r\n.").await, "127.0.0.9");
    cluster.stop().await;
}

#[tokio::test]
async fn certificate_names_a_device_on_the_port_with_tls() {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, "meter-7");
    let certificate = params.signed_by(&key, &authority).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let files = [("cert", certificate.pem()), ("key", key.serialize_pem()), ("client_ca", authority.pem())];
    let [cert, private, client_ca] = files.map(|(name, pem)| {
        std::fs::write(folder.path().join(name), pem).unwrap();
        format!("listen.tls.{name}={}", folder.path().join(name).display())
    });
    let settings = ["listen.app_tls.gateway=127.0.0.1:0", &cert, &private, &client_ca];
    let cluster = start_with(3, &settings, tcp_gateway::app).await;

    let mut roots = rustls::RootCertStore::empty();
    roots.add(authority.der().clone()).unwrap();
    let config = rustls::ClientConfig::builder_with_provider(tickwire_trust::crypto_provider());
    let config = config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
    let config = config.with_client_auth_cert(vec![certificate.der().clone()], key.serialize_der().try_into().unwrap());
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config.unwrap()));
    let stream = TcpStream::connect(cluster.port(1, "app_tls.gateway")).await.unwrap();
    let mut device = Device(connector.connect("localhost".try_into().unwrap(), stream).await.unwrap());
    assert_eq!(device.ask(LOGIN, "").await, "ok");
    let node = cluster.value(0);
    assert_eq!(tokio::join!(node.command("meter-7", b"on", PATIENCE), device.reverse_command()).0.unwrap(), b"no");
    cluster.stop().await;
}

async fn datagram(socket: &UdpSocket) -> String {
    let mut bytes = [0; 2048];
    let length = timeout(PATIENCE, socket.recv(&mut bytes)).await.unwrap().unwrap();
    String::from_utf8(bytes[..length].to_vec()).unwrap()
}

#[tokio::test]
async fn udp_gateway_delivers_across_nodes_and_logs_missed_messages() {
    let settings = ["app.udp=127.0.0.1:0", r#"channel=[{"pattern":"user:*","kind":"topic","offline_messages":0}]"#];
    let cluster = start_with(3, &settings, udp_gateway::app).await;
    let ask = async |socket: &UdpSocket, line: &str| {
        socket.send(line.as_bytes()).await.unwrap();
        datagram(socket).await
    };
    let connect = async |node| {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        socket.connect(cluster.value(node).socket.local_addr().unwrap()).await.unwrap();
        socket
    };
    let login = |user: &str| format!("login {}", cluster.token(json!({"sub": user})));
    let ann = connect(0).await;
    let bob = connect(2).await;
    assert_eq!(ask(&ann, "login a.b.c").await, "token_invalid");
    assert_eq!(ask(&ann, &login("ann")).await, "ok");
    assert_eq!(ask(&ann, "send bob are you there?").await, "offline");
    assert_eq!(ask(&bob, &login("bob")).await, "ok");
    assert_eq!(ask(&ann, "send bob hello").await, "ok");
    assert_eq!(datagram(&bob).await, r#"{"from":null,"payload":{"sender":"ann","text":"hello"}}"#);
    assert_eq!(ask(&bob, "ping").await, "ok");
    let logs = cluster.call(1, "missed", Value::Null).await;
    let missed: Vec<_> = logs.iter().flat_map(|log| log["answer"].as_array().unwrap()).collect();
    assert_eq!(missed, ["ann to bob (offline): are you there?"]);
    cluster.stop().await;
}

#[tokio::test]
async fn session_without_a_connection_unsubscribes_and_ends_with_the_drain() {
    let mut cluster = start_with(3, &[PORT], tcp_gateway::app).await;
    let peer = cluster.address(0);
    let mut reader = cluster.value(0).login(&cluster.token(json!({"sub": "ann"})), peer).await.unwrap();
    let mut writer = cluster.value(1).login(&cluster.token(json!({"sub": "bob"})), peer).await.unwrap();
    for topic in ["news/old", "news/new", "ticker/EURUSD"] {
        reader.subscribe(topic).await.unwrap();
    }
    reader.unsubscribe("news/old");
    reader.unsubscribe("ticker/EURUSD");
    cluster.publish(0, json!({"symbol": "EURUSD", "bid": "1.10"})).await;
    for topic in ["news/old", "news/new"] {
        writer.publish(topic, b"").await.unwrap();
    }
    assert_eq!(reader.receive().await.unwrap().topic(), "news/new");
    let (end, ()) = tokio::join!(timeout(PATIENCE, reader.receive()), cluster.drain(0));
    assert_eq!(end.unwrap().unwrap_err().code(), "shutdown");
    cluster.stop().await;
}

#[tokio::test]
#[should_panic(expected = "listen.app_tls: needs a certificate")]
async fn port_with_tls_needs_a_certificate() {
    start_with(1, &["listen.app_tls.gateway=127.0.0.1:0"], tcp_gateway::app).await;
}

#[tokio::test]
#[should_panic(expected = r#"listen.app: gateway = "7000" is not an address:port"#)]
async fn wrong_address_is_named_by_its_port() {
    start_with(1, &["listen.app.gateway=7000"], tcp_gateway::app).await;
}
