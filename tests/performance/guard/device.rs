//! A blocking client of MQTT 3.1.1 that checks every packet.

use std::{io::Read as _, net::SocketAddr};

use anyhow::{Result, ensure};

use crate::socket::Http;

/// The secret of the key that devices log in with.
pub(crate) const KEY: &str = "guard-key-of-all-devices-0123456789";

const TOPIC: &str = "hall/3/temperature";
const READING: &[u8] = br#"{"celsius":21.5,"humidity":40.2,"battery":97,"at":"2026-01-02T03:04:05Z"}"#;

const CONNECT: u8 = 0x10;
const CONNACK: u8 = 0x20;
const PUBLISH: u8 = 0x30;
const PUBACK: u8 = 0x40;
const SUBSCRIBE: u8 = 0x82;
const SUBACK: u8 = 0x90;

/// A device with a clean session. All its packets are shorter than 128 bytes, so their length takes one byte.
pub(crate) struct Device {
    connection: Http,
    qos: u8,
}

impl Device {
    /// Connects a device that sends and subscribes with QoS 0 or 1.
    pub(crate) fn connect(address: SocketAddr, id: &str, qos: u8) -> Result<Self> {
        let mut device = Self { connection: Http::connect(address)?, qos };
        // Version 3.1.1; user name, password and clean session; no keep alive.
        let options = vec![4, 0xc2, 0, 0];
        device.send(CONNECT, &[text("MQTT")?, options, text(id)?, text("guard")?, text(KEY)?].concat())?;
        let answer = device.receive(CONNACK)?;
        ensure!(answer == [0, 0], "the connection was refused: {answer:?}");
        Ok(device)
    }

    pub(crate) fn subscribe(&mut self) -> Result<()> {
        self.send(SUBSCRIBE, &[vec![0, 1], text(TOPIC)?, vec![self.qos]].concat())?;
        let answer = self.receive(SUBACK)?;
        ensure!(answer == [0, 1, self.qos], "the subscription was refused: {answer:?}");
        Ok(())
    }

    /// Sends a reading, and waits until the subscriber has it and all acknowledgements are sent.
    pub(crate) fn send_reading(&mut self, subscriber: &mut Self) -> Result<()> {
        let packet_id: &[u8] = if self.qos == 0 { &[] } else { &[0, 1] };
        let header = PUBLISH | self.qos << 1;
        self.send(header, &[&text(TOPIC)?, packet_id, READING].concat())?;
        let message = subscriber.receive(header)?;
        ensure!(message.ends_with(READING), "another message arrived: {message:?}");
        if self.qos > 0 {
            subscriber.send(PUBACK, &message[2 + TOPIC.len()..][..2])?;
            self.receive(PUBACK)?;
        }
        Ok(())
    }

    fn send(&mut self, header: u8, body: &[u8]) -> Result<()> {
        ensure!(body.len() < 128, "a packet has {} bytes", body.len());
        self.connection.send(&[&[header, u8::try_from(body.len())?], body].concat())
    }

    fn receive(&mut self, header: u8) -> Result<Vec<u8>> {
        let mut head = [0; 2];
        self.connection.0.read_exact(&mut head)?;
        ensure!(head[0] == header && head[1] < 128, "expected a short packet {header:#x}, got {head:x?}");
        self.connection.body(head[1].into())
    }
}

fn text(text: &str) -> Result<Vec<u8>> {
    Ok([&u16::try_from(text.len())?.to_be_bytes(), text.as_bytes()].concat())
}
