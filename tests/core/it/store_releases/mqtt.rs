//! Sessions of MQTT with their subscriptions and waiting messages, messages for absent users, and retained messages.

use std::net::SocketAddr;

use rumqttc::{
    Outgoing,
    v5::{
        AsyncClient, Event, EventLoop, MqttOptions,
        mqttbytes::{
            QoS,
            v5::{ConnectProperties, Packet, Publish, PublishProperties},
        },
    },
};
use tickwire_tests::{PATIENCE, TOKEN_SECRET, binary, command, soon};

/// The client that is offline while the messages are published.
const DISPLAY: &str = "display";

/// A client with a session that outlives its connection.
pub(super) struct Device {
    client: AsyncClient,
    events: EventLoop,
    had_session: bool,
}

impl Device {
    pub(super) async fn connect(broker: SocketAddr, id: &str) -> Self {
        Self::connect_with(MqttOptions::new(id, broker.ip().to_string(), broker.port())).await
    }

    async fn log_in(broker: SocketAddr, user: &str) -> Self {
        let mut options = MqttOptions::new("phone", broker.ip().to_string(), broker.port());
        options.set_credentials(user, token(user).await);
        Self::connect_with(options).await
    }

    async fn connect_with(mut options: MqttOptions) -> Self {
        let properties = ConnectProperties { session_expiry_interval: Some(u32::MAX), ..ConnectProperties::new() };
        options.set_clean_start(false).set_connect_properties(properties).set_connection_timeout(PATIENCE.as_secs());
        let (client, events) = AsyncClient::new(options, 10);
        let mut device = Self { client, events, had_session: false };
        let Event::Incoming(Packet::ConnAck(accepted)) = device.next_event().await else { panic!("no CONNACK") };
        device.had_session = accepted.session_present;
        device
    }

    async fn next_event(&mut self) -> Event {
        soon("a packet", self.events.poll()).await.unwrap()
    }

    pub(super) async fn subscribe(&mut self, filter: &str, qos: QoS) {
        self.client.subscribe(filter, qos).await.unwrap();
        while !matches!(self.next_event().await, Event::Incoming(Packet::SubAck(_))) {}
    }

    pub(super) async fn publish(&mut self, topic: &str, qos: QoS, is_retained: bool, payload: &str) {
        let properties = PublishProperties { user_properties: user_properties(), ..PublishProperties::default() };
        self.client.publish_with_properties(topic, qos, is_retained, payload.to_owned(), properties).await.unwrap();
        while !matches!(self.next_event().await, Event::Incoming(Packet::PubAck(_) | Packet::PubComp(_))) {}
    }

    /// Checks the next message, and returns it.
    pub(super) async fn expect(&mut self, topic: &str, qos: QoS, payload: &str) -> Publish {
        loop {
            let event = soon(&format!("{payload} on {topic}"), self.events.poll()).await.unwrap();
            let Event::Incoming(Packet::Publish(message)) = event else { continue };
            assert_eq!((&*message.topic, message.qos, &*message.payload), (topic.as_bytes(), qos, payload.as_bytes()));
            let mut properties = message.properties.clone().unwrap().user_properties;
            // The core adds these to the messages of a site.
            properties.retain(|(name, _)| name != "site" && name != "position");
            assert_eq!(properties, user_properties());
            return message;
        }
    }

    pub(super) async fn disconnect(mut self) {
        self.client.disconnect().await.unwrap();
        while !matches!(self.next_event().await, Event::Outgoing(Outgoing::Disconnect)) {}
    }
}

fn user_properties() -> Vec<(String, String)> {
    vec![("floor".to_owned(), "3".to_owned())]
}

/// It is also valid for a release whose clock is ahead.
async fn token(user: &str) -> String {
    let mut command = command(binary());
    command
        .args(["token", "--sub", user, "--publish", "user:*", "--ttl", "3660d"])
        .env("TICKWIRE_AUTH__JWT__HS256_SECRET", TOKEN_SECRET);
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

pub(super) async fn write(broker: SocketAddr) {
    let mut display = Device::connect(broker, DISPLAY).await;
    display.subscribe("hall/+/temperature", QoS::AtLeastOnce).await;
    display.subscribe("hall/alarms/#", QoS::ExactlyOnce).await;
    display.disconnect().await;
    let mut sensor = Device::connect(broker, "sensor").await;
    sensor.publish("hall/3/temperature", QoS::AtLeastOnce, false, "21.5").await;
    sensor.publish("hall/alarms/door", QoS::ExactlyOnce, false, "open").await;
    sensor.publish("hall/3/temperature", QoS::AtLeastOnce, false, "22.0").await;
    sensor.publish("hall/3/state", QoS::AtLeastOnce, true, "starting").await;
    sensor.publish("hall/3/state", QoS::AtLeastOnce, true, "online").await;
    sensor.disconnect().await;
    let mut sender = Device::log_in(broker, "bob").await;
    sender.publish("user/ann", QoS::AtLeastOnce, false, "hello").await;
    sender.disconnect().await;
}

pub(super) async fn expect(broker: SocketAddr) {
    let mut display = Device::connect(broker, DISPLAY).await;
    assert!(display.had_session);
    display.expect("hall/3/temperature", QoS::AtLeastOnce, "21.5").await;
    display.expect("hall/alarms/door", QoS::ExactlyOnce, "open").await;
    display.expect("hall/3/temperature", QoS::AtLeastOnce, "22.0").await;

    // The subscriptions still select new messages, each with its QoS.
    let mut sensor = Device::connect(broker, "sensor").await;
    sensor.publish("hall/4/temperature", QoS::ExactlyOnce, false, "19.0").await;
    display.expect("hall/4/temperature", QoS::AtLeastOnce, "19.0").await;
    sensor.publish("hall/alarms/fire", QoS::ExactlyOnce, false, "test").await;
    display.expect("hall/alarms/fire", QoS::ExactlyOnce, "test").await;

    let mut newcomer = Device::connect(broker, "newcomer").await;
    newcomer.subscribe("hall/+/state", QoS::AtLeastOnce).await;
    assert!(newcomer.expect("hall/3/state", QoS::AtLeastOnce, "online").await.retain);

    let mut user = Device::log_in(broker, "ann").await;
    // MQTT allows the message to arrive before the SUBACK.
    user.client.subscribe("user/ann", QoS::AtLeastOnce).await.unwrap();
    user.expect("user/ann", QoS::AtLeastOnce, r#"{"from":"bob","payload":"hello"}"#).await;
}
