//! A client with `rumqttc` and MQTT 5. The arguments and lines are described in `adapters/mqtt.mjs`.

use std::env;
use std::io::stdin;
use std::thread;

use rumqttc::v5::mqttbytes::QoS;
use rumqttc::v5::mqttbytes::v5::{Filter, Publish};
use rumqttc::v5::{Client, Event, Incoming, MqttOptions};
use serde_json::{Value, json};

fn publish(client: &Client, message: &Value) {
    let text = |key: &str| message[key].as_str().expect("a text").to_owned();
    let qos = match message["qos"].as_u64() {
        Some(0) => QoS::AtMostOnce,
        Some(1) => QoS::AtLeastOnce,
        other => panic!("unexpected QoS {other:?}"),
    };
    client.publish(text("topic"), qos, message["retain"] == true, text("payload")).expect("a connection");
}

fn print(message: &Publish) {
    let text = |bytes| String::from_utf8_lossy(bytes);
    let (topic, payload) = (text(&message.topic), text(&message.payload));
    println!("{}", json!({"topic": topic, "payload": payload, "qos": message.qos as u8, "retain": message.retain}));
}

fn main() {
    let mut arguments = env::args().skip(1);
    let port = arguments.next().and_then(|port| port.parse().ok()).expect("a port");
    let mut options = MqttOptions::new(arguments.next().expect("a client ID"), "127.0.0.1", port);
    options.set_clean_start(false).set_session_expiry_interval(Some(600));
    let (client, mut connection) = Client::new(options, 10);
    client.subscribe_many(arguments.map(|topic| Filter::new(topic, QoS::AtLeastOnce))).expect("a connection");
    thread::spawn(move || {
        for line in stdin().lines() {
            publish(&client, &serde_json::from_str(&line.expect("a line")).expect("a message"));
        }
        client.disconnect().expect("a connection");
    });
    for event in connection.iter() {
        match event {
            Ok(Event::Incoming(Incoming::SubAck(_))) => println!("subscribed"),
            Ok(Event::Incoming(Incoming::Publish(message))) => print(&message),
            Ok(_) => {}
            // Also after a disconnect.
            Err(error) => return eprintln!("{error}"),
        }
    }
}
