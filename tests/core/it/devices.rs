//! Devices and users over MQTT: commands over gRPC, the PROXY protocol, limits, and the tools of operators.
#![expect(clippy::disallowed_methods, reason = "tasks end with the runtime of their test")]

use std::{net::SocketAddr, time::Duration};

use rumqttc::{AsyncClient, Event, EventLoop, MqttOptions, Packet, QoS};
use serde_json::{Value, json};
use tickwire_proto::v1::{
    ListDevicesRequest, SendCommandRequest, device_service_client::DeviceServiceClient, send_command_response::Status,
};
use tickwire_tests::{PUBLISH_KEY, Process, Signal, cluster::free_port, eventually, soon};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use tonic::{Code, Request};

const DEVICE_KEY: &str = "a-key-for-the-device-of-the-tests";

/// A server with MQTT, and its address for clients.
async fn start(sets: &[&str]) -> (Process, SocketAddr) {
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let keys = json!([
        {"name": "tests", "secret": PUBLISH_KEY, "scopes": ["publish", "admin", "devices"]},
        {"name": "meter-7", "secret": DEVICE_KEY},
    ]);
    let own = [format!("listen.mqtt={address}"), format!("auth.key={keys}")];
    let sets: Vec<_> = own.iter().map(String::as_str).chain(sets.iter().copied()).collect();
    (Process::start(&sets).await, address)
}

/// A device that has subscribed to its commands.
async fn device(address: SocketAddr) -> (AsyncClient, EventLoop) {
    let mut options = MqttOptions::new("meter", address.ip().to_string(), address.port());
    options.set_credentials("any", DEVICE_KEY);
    let (client, mut events) = AsyncClient::new(options, 10);
    client.subscribe("device/meter-7/commands/#", QoS::AtLeastOnce).await.unwrap();
    while !matches!(events.poll().await.unwrap(), Event::Incoming(Packet::SubAck(_))) {}
    (client, events)
}

/// The client is gone, and its node stops before the delay of the will has ended.
#[tokio::test]
async fn will_with_a_delay_survives_a_restart() {
    use rumqttc::v5::{
        AsyncClient, Event, MqttOptions,
        mqttbytes::{
            QoS,
            v5::{ConnectProperties, LastWill, LastWillProperties, Packet},
        },
    };
    let folder = tempfile::tempdir().unwrap();
    let path = format!("store.path={}", folder.path().display());
    let (mut server, address) = start(&["store.kind=embedded", &path]).await;
    let mut options = MqttOptions::new("meter", address.ip().to_string(), address.port());
    options.set_credentials("any", DEVICE_KEY);
    options.set_connect_properties(ConnectProperties { session_expiry_interval: Some(60), ..ConnectProperties::new() });
    let properties = LastWillProperties {
        delay_interval: Some(2),
        payload_format_indicator: None,
        message_expiry_interval: None,
        content_type: None,
        response_topic: None,
        correlation_data: None,
        user_properties: Vec::new(),
    };
    let topic = "device/meter-7/state";
    options.set_last_will(LastWill::new(topic, "gone", QoS::AtLeastOnce, true, Some(properties)));
    let (client, mut events) = AsyncClient::new(options, 10);
    while !matches!(events.poll().await.unwrap(), Event::Incoming(Packet::ConnAck(_))) {}
    drop((client, events));
    server.restart(Signal::TERM).await;
    let mut options = MqttOptions::new("operator", address.ip().to_string(), address.port());
    options.set_credentials("any", PUBLISH_KEY);
    let (operator, mut events) = AsyncClient::new(options, 10);
    operator.subscribe(topic, QoS::AtLeastOnce).await.unwrap();
    let will = async {
        loop {
            if let Event::Incoming(Packet::Publish(message)) = events.poll().await.unwrap() {
                return message.payload;
            }
        }
    };
    assert_eq!(soon("the will", will).await, "gone");
}

/// Another topic has the only retained message that fits.
#[tokio::test]
async fn full_retained_store_acknowledges_nothing_and_still_delivers_a_will() {
    let (_server, address) = start(&["mqtt.retained=1"]).await;
    let options = |name: &str| {
        let mut options = MqttOptions::new(name, address.ip().to_string(), address.port());
        options.set_credentials("any", PUBLISH_KEY);
        options
    };
    let (operator, mut watched) = AsyncClient::new(options("operator"), 10);
    operator.subscribe("hall/state", QoS::AtLeastOnce).await.unwrap();
    operator.publish("hall/name", QoS::AtLeastOnce, true, "north").await.unwrap();
    while !matches!(watched.poll().await.unwrap(), Event::Incoming(Packet::PubAck(_))) {}
    let mut with_will = options("sensor");
    with_will.set_last_will(rumqttc::LastWill::new("hall/state", "gone", QoS::AtLeastOnce, true));
    let (sensor, mut events) = AsyncClient::new(with_will, 10);
    sensor.publish("hall/state", QoS::AtLeastOnce, true, "here").await.unwrap();
    let end = async {
        while let Ok(event) = events.poll().await {
            assert!(!matches!(event, Event::Incoming(Packet::PubAck(_))), "the message is acknowledged");
        }
    };
    soon("the end of the connection", end).await;
    let will = async {
        loop {
            if let Event::Incoming(Packet::Publish(message)) = watched.poll().await.unwrap() {
                return message.payload;
            }
        }
    };
    assert_eq!(soon("the will", will).await, "gone");
}

#[tokio::test]
async fn command_over_grpc_reaches_its_device_once() {
    let (server, address) = start(&[]).await;
    let (client, mut events) = device(address).await;
    let answering = tokio::spawn(async move {
        let mut commands = 0;
        while let Ok(event) = events.poll().await {
            if let Event::Incoming(Packet::Publish(command)) = event {
                commands += 1;
                let reply = command.topic.replace("/commands/", "/replies/");
                client.publish(reply, QoS::AtLeastOnce, false, format!("{commands}")).await.unwrap();
            }
        }
    });
    let mut devices = DeviceServiceClient::connect(format!("http://{}", server.grpc)).await.unwrap();
    let signed = |mut request: Request<_>| {
        request.metadata_mut().insert("authorization", format!("Bearer {PUBLISH_KEY}").parse().unwrap());
        request
    };
    let mut list = Request::new(ListDevicesRequest {});
    list.metadata_mut().insert("authorization", format!("Bearer {PUBLISH_KEY}").parse().unwrap());
    assert_eq!(devices.list_devices(list).await.unwrap().into_inner().devices, ["meter-7"]);
    let command = SendCommandRequest {
        device: "meter-7".to_owned(),
        payload: "open".into(),
        reply: true,
        idempotency_key: "once".to_owned(),
        ..Default::default()
    };
    let first = devices.send_command(signed(Request::new(command.clone()))).await.unwrap().into_inner();
    assert_eq!((first.status(), &first.reply[..]), (Status::Replied, &b"1"[..]));
    let again = devices.send_command(signed(Request::new(command.clone()))).await.unwrap().into_inner();
    assert_eq!(again.status(), Status::SentBefore);
    let other = SendCommandRequest { device: "meter-8".to_owned(), idempotency_key: String::new(), ..command.clone() };
    assert_eq!(devices.send_command(signed(Request::new(other))).await.unwrap_err().code(), Code::NotFound);
    assert_eq!(devices.send_command(Request::new(command)).await.unwrap_err().code(), Code::Unauthenticated);
    answering.abort();
}

/// Connects without a library, behind a PROXY header. Returns the reason code of the answer.
async fn connect_behind_proxy(address: SocketAddr, client: &str) -> (TcpStream, u8) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let header = format!("PROXY TCP4 {client} 10.0.0.1 5555 1883\r\n");
    // Version 3.1.1, a clean session, a keep-alive of 60 s, and the last digit of the address as the client identifier.
    let connect = b"\x10\x0d\0\x04MQTT\x04\x02\0\x3c\0\x01";
    let identifier = &client.as_bytes()[client.len() - 1..];
    stream.write_all(&[header.as_bytes(), connect, identifier].concat()).await.unwrap();
    let mut answer = [0; 4];
    stream.read_exact(&mut answer).await.unwrap();
    (stream, answer[3])
}

#[tokio::test]
async fn clients_behind_a_proxy_have_their_own_addresses_and_limits() {
    let (server, address) = start(&[
        "mqtt.proxy_protocol=true",
        "limits.trusted_proxies=[\"127.0.0.0/8\"]",
        "limits.connections_per_address=1",
        "auth.anonymous.read=true",
    ])
    .await;
    let (first, accepted) = connect_behind_proxy(address, "203.0.113.1").await;
    let (_second, other) = connect_behind_proxy(address, "203.0.113.2").await;
    assert_eq!((accepted, other), (0, 0));
    let (_, refused) = connect_behind_proxy(address, "203.0.113.1").await;
    assert_eq!(refused, 3, "it is told that the server is unavailable");
    let sockets = observe(&server, "sockets").await;
    let addresses: Vec<_> = sockets.iter().map(|row| row["address"].as_str().unwrap()).collect();
    assert!(addresses.contains(&"203.0.113.1:5555"), "{addresses:?}");
    drop(first);
    eventually("the place is free", async || (connect_behind_proxy(address, "203.0.113.1").await.1 == 0).then_some(()))
        .await;
}

async fn observe(server: &Process, view: &str) -> Vec<Value> {
    let url = format!("http://{}/observe/{view}", server.admin);
    let answer = server.client.get(url).bearer_auth(PUBLISH_KEY).send().await.unwrap();
    let answer: Value = answer.json().await.unwrap();
    answer["rows"].as_array().unwrap_or_else(|| panic!("{answer}")).clone()
}

#[tokio::test]
async fn operators_see_devices_and_disconnect_them() {
    let (server, address) = start(&[]).await;
    let (_client, mut events) = device(address).await;
    let sockets = observe(&server, "sockets").await;
    assert_eq!(sockets[0]["user"], "meter-7");
    assert_eq!(sockets[0]["client"], "mqtt 3.1.1, tcp");
    assert_eq!(sockets[0]["topics"], json!(["device:meter-7/commands/#"]));
    let request = server.client.post(server.url("/v1/disconnect")).bearer_auth(PUBLISH_KEY);
    let answer = request.json(&json!({"user": "meter-7"})).send().await.unwrap();
    assert_eq!(answer.status(), 202);
    let closed = async { while events.poll().await.is_ok() {} };
    tokio::time::timeout(Duration::from_secs(10), closed).await.unwrap();
}
