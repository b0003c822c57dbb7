// A real NATS server with JetStream, and a client.
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { jetstream, jetstreamManager } from "@nats-io/jetstream";
import { connect } from "@nats-io/transport-node";
import { eventually } from "../clients/eventually.mjs";
import { freePorts } from "../clients/server.mjs";
import { Daemon, TOOLS, temporaryFolder } from "./programs.mjs";
import { FILES, PASSWORD } from "./secrets.mjs";

function daemon(address, settings = "") {
  const folder = temporaryFolder();
  writeFileSync(join(folder, "nats.conf"), `listen: "${address}"\njetstream { store_dir: "${folder}" }\n${settings}`);
  return new Daemon(join(TOOLS, "nats-server"), ["-c", join(folder, "nats.conf")], ({ log }) => log.includes("Server is ready"));
}

export class Nats {
  kind = "nats";

  /** With `isProtected`, the server asks for a certificate and a password. */
  static async start(isProtected = false) {
    const nats = new Nats();
    const server = `127.0.0.1:${await freePorts(1)}`;
    const protection = `tls { cert_file: "${FILES.server.cert}", key_file: "${FILES.server.key}", ca_file: "${FILES.ca}", verify: true }
authorization { users: [
  { user: tickwire, password: "${PASSWORD}" }
  { user: visitor, password: "${PASSWORD}", permissions: { publish: { deny: ">" } } }
] }`;
    const login = { user: "tickwire", pass: PASSWORD, tls: { caFile: FILES.ca, certFile: FILES.client.cert, keyFile: FILES.client.key } };
    Object.assign(nats, { server, protectedServer: server, login: isProtected ? login : {}, daemon: daemon(server, isProtected ? protection : "") });
    await nats.up();
    return nats;
  }

  async up() {
    await this.daemon.up();
    this.client = await connect({ servers: this.server, reconnect: false, ...this.login });
    this.streams = (await jetstreamManager(this.client)).streams;
  }

  async kill() {
    await this.client.close();
    await this.daemon.kill();
  }

  /** Creates a stream, and returns the `topic` of a sink that writes to it. */
  async create(name, settings = {}) {
    await this.streams.add({ name, subjects: [`${name}.>`], ...settings });
    return `${name}.{symbol}`;
  }

  /** @param {{ key: string, value: string }[]} messages */
  async send(name, messages) {
    const client = jetstream(this.client);
    await Promise.all(messages.map(({ key, value }) => client.publish(`${name}.${key}`, value)));
  }

  /** The values of all messages, as soon as there are `count`. */
  async read(name, count) {
    const stored = async () => (await this.streams.info(name)).state.messages;
    await eventually(async () => (await stored()) >= count, { what: `${count} messages in ${name}`, within: 60_000 });
    const sequences = Array.from({ length: await stored() }, (_, index) => index + 1);
    return Promise.all(sequences.map(async (seq) => (await this.streams.getMessage(name, { seq })).string()));
  }
}
