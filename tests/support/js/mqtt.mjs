// mqtt.js, with a record of the messages that it has received.
import { once } from "node:events";
import mqtt from "mqtt";
import { eventually } from "./eventually.mjs";

/** The messages that a client received: `{ topic, payload, qos, retain }`, in order. */
export class Client {
  received = [];

  /** The messages of one topic. */
  on(topic) { return this.received.filter((message) => message.topic === topic); }

  /** Waits for a number of messages of one topic, and returns them. */
  async get(topic, count = 1) {
    await eventually(() => this.on(topic).length >= count, {
      what: `${count} messages of ${topic}`,
      detail: () => `${JSON.stringify(this.received)} ${this.log ?? ""}`,
    });
    return this.on(topic);
  }
}

/** mqtt.js in this process. */
export class MqttJs extends Client {
  /** @param {object} options further options of the library */
  static async open(url, clientId, topics = [], options = {}) {
    const client = new MqttJs();
    client.connection = mqtt.connect(url, {
      clientId,
      clean: false,
      reconnectPeriod: 50,
      ...(options.protocolVersion === 5 && { properties: { sessionExpiryInterval: 600 } }),
      ...options,
    });
    client.connection.on("message", (topic, payload, { qos, retain }) => client.received.push({ topic, payload: String(payload), qos, retain }));
    await once(client.connection, "connect");
    if (topics.length > 0) await client.connection.subscribeAsync(topics, { qos: 1 });
    return client;
  }

  publish({ topic, payload, ...options }) { return this.connection.publishAsync(topic, payload, options); }
  close() { return this.connection.endAsync(); }
}
