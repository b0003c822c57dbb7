//! Sessions of MQTT with their subscriptions and waiting messages, and retained messages.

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
use tickwire_tests::soon;

/// The client that is offline while the messages are published.
const DISPLAY: &str = "display";

/// A client with a session that outlives its connection.
struct Device {
    client: AsyncClient,
    events: EventLoop,
    had_session: bool,
}

impl Device {
    async fn connect(broker: SocketAddr, id: &str) -> Self {
        let mut options = MqttOptions::new(id, broker.ip().to_string(), broker.port());
        let properties = ConnectProperties { session_expiry_interval: Some(3_600), ..ConnectProperties::new() };
        options.set_clean_start(false).set_connect_properties(properties);
        let (client, events) = AsyncClient::new(options, 10);
        let mut device = Self { client, events, had_session: false };
        let Event::Incoming(Packet::ConnAck(accepted)) = device.next_event().await else { panic!("no CONNACK") };
        device.had_session = accepted.session_present;
        device
    }

    async fn next_event(&mut self) -> Event {
        soon("a packet", self.events.poll()).await.unwrap()
    }

    async fn subscribe(&mut self, filter: &str, qos: QoS) {
        self.client.subscribe(filter, qos).await.unwrap();
        while !matches!(self.next_event().await, Event::Incoming(Packet::SubAck(_))) {}
    }

    async fn publish(&mut self, topic: &str, qos: QoS, is_retained: bool, payload: &'static str) {
        let properties = PublishProperties { user_properties: user_properties(), ..PublishProperties::default() };
        self.client.publish_with_properties(topic, qos, is_retained, payload, properties).await.unwrap();
        while !matches!(self.next_event().await, Event::Incoming(Packet::PubAck(_) | Packet::PubComp(_))) {}
    }

    /// Checks the next message, and returns it.
    async fn expect(&mut self, topic: &str, qos: QoS, payload: &str) -> Publish {
        loop {
            let Event::Incoming(Packet::Publish(message)) = self.next_event().await else { continue };
            assert_eq!((&*message.topic, message.qos, &*message.payload), (topic.as_bytes(), qos, payload.as_bytes()));
            assert_eq!(message.properties.as_ref().unwrap().user_properties, user_properties());
            return message;
        }
    }

    async fn disconnect(mut self) {
        self.client.disconnect().await.unwrap();
        while !matches!(self.next_event().await, Event::Outgoing(Outgoing::Disconnect)) {}
    }
}

fn user_properties() -> Vec<(String, String)> {
    vec![("floor".to_owned(), "3".to_owned())]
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
}
