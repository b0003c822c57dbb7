"""paho-mqtt with MQTT 5. The arguments and lines are described in adapters/mqtt.mjs."""

import sys

import paho.mqtt.client as mqtt
from driver import read_command, tell
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

port, client_id, *topics = sys.argv[1:]


def connected(client, userdata, flags, reason, properties):
    client.subscribe([(topic, mqtt.SubscribeOptions(qos=1)) for topic in topics])


def subscribed(client, userdata, packet_id, reasons, properties):
    print("subscribed:", ", ".join(map(str, reasons)), flush=True)


def received(client, userdata, message):
    tell(topic=message.topic, payload=message.payload.decode(), qos=message.qos, retain=message.retain)


client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, client_id, protocol=mqtt.MQTTv5)
client.on_connect = connected
client.on_subscribe = subscribed
client.on_message = received
session = Properties(PacketTypes.CONNECT)
session.SessionExpiryInterval = 600
client.connect("127.0.0.1", int(port), clean_start=False, properties=session)
client.loop_start()
while message := read_command():
    client.publish(**message)
client.disconnect()
client.loop_stop()
