// MQTT clients with the same interface: mqtt.js, the commands of Mosquitto, and small programs for libraries in other languages.
//
// A program gets these arguments: the port, its client ID, and the topics. It opens a persistent session, subscribes with QoS 1, and prints `subscribed`.
// It prints each message that it receives, and publishes each message that it reads, as a line of JSON: {"topic", "payload", "qos", "retain"}.
// The program disconnects and exits when its input closes.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { eventually } from "../../../support/js/eventually.mjs";
import { Client, MqttJs } from "../../../support/js/mqtt.mjs";
import { java, missing, python, tools } from "../clients.mjs";

/** A program for a library in another language. */
class Program extends Client {
  log = "";

  static async open([command, ...args], port, clientId, topics) {
    const client = new this();
    await client.start(command, [...args, port, clientId, ...topics]);
    return client;
  }

  async start(command, args) {
    this.process = spawn(command, args, { stdio: ["pipe", "pipe", "pipe"] });
    this.exited = once(this.process, "exit");
    this.process.stdin.on("error", () => {});
    this.process.stderr.on("data", (chunk) => { this.log += chunk; });
    createInterface({ input: this.process.stdout }).on("line", (line) => {
      if (!line.startsWith("{")) return void (this.log += `${line}\n`);
      const { topic, payload, qos, retain } = JSON.parse(line);
      this.received.push({ topic, payload, qos, retain: Boolean(retain) });
    });
    await eventually(() => /^subscribed/im.test(this.log), {
      what: "subscribed",
      detail: () => this.log,
      stop: () => this.process.exitCode !== null,
    });
  }

  publish(message) { this.process.stdin.write(`${JSON.stringify(message)}\n`); }

  async close() {
    this.process.stdin.end();
    const killer = setTimeout(() => this.process.kill("SIGKILL"), 5_000);
    await this.exited;
    clearTimeout(killer);
  }
}

/** mosquitto_sub, and mosquitto_pub for each message. */
class Mosquitto extends Program {
  static async open(version, port, clientId, topics) {
    const client = new Mosquitto();
    client.server = ["-V", version, "-p", port];
    const subscriptions = topics.flatMap((topic) => ["-t", topic]);
    // With -d it reports that it has subscribed.
    await client.start("mosquitto_sub", [...client.server, "-i", clientId, "-c", "-q", "1", "-d", "-F", "%j", ...subscriptions]);
    return client;
  }

  async publish({ topic, payload, qos, retain }) {
    const [code] = await once(spawn("mosquitto_pub", [...this.server, "-t", topic, "-m", payload, "-q", qos, ...(retain ? ["-r"] : [])]), "exit");
    if (code !== 0) throw new Error(`mosquitto_pub: exit code ${code}`);
  }

  close() {
    this.process.kill();
    return this.exited;
  }
}

const mqttJs = (protocolVersion, url = (server) => `mqtt://127.0.0.1:${server.mqtt}`) => ({
  missing: false,
  open: (server, clientId, topics) => MqttJs.open(url(server), clientId, topics, { protocolVersion }),
});
const mosquitto = (version) => ({
  missing: missing(["mosquitto_sub"]) && "not installed: mosquitto_sub, of the package mosquitto-clients",
  open: (server, clientId, topics) => Mosquitto.open(version, server.mqtt, clientId, topics),
});
const program = (command) => ({
  missing: missing(command),
  open: (server, clientId, topics) => Program.open(command, server.mqtt, clientId, topics),
});

/** Every MQTT client under test: `{ missing, open(server, clientId, topics) }`. */
export const mqttClients = {
  "mqtt.js, MQTT 3.1.1": mqttJs(4),
  "mqtt.js, MQTT 5": mqttJs(5),
  "mqtt.js over WebSocket": mqttJs(5, (server) => server.socket("/mqtt")),
  "Mosquitto, MQTT 3.1.1": mosquitto("mqttv311"),
  "Mosquitto, MQTT 5": mosquitto("mqttv5"),
  "paho-mqtt (Python)": program([python, new URL("../python/mqtt_driver.py", import.meta.url).pathname]),
  "paho.mqtt.golang": program([join(tools, "go-mqtt-driver")]),
  "Eclipse Paho (Java)": program([...java, "MqttDriver"]),
  "rumqttc (Rust)": program([join(tools, "rust-mqtt-driver")]),
};
