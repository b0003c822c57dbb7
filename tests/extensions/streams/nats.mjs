// A real NATS server with JetStream, and a client.
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { jetstream, jetstreamManager } from "@nats-io/jetstream";
import { connect, credsAuthenticator, nkeys } from "@nats-io/transport-node";
import { Daemon, TOOLS, eventually, freePorts, temporaryFolder } from "../../support/js/harness.mjs";
import { FILES, PASSWORD } from "./secrets.mjs";

function daemon(address, settings = "") {
  const folder = temporaryFolder();
  writeFileSync(join(folder, "nats.conf"), `listen: "${address}"\njetstream { store_dir: "${folder}" }\n${settings}`);
  return Object.assign(new Daemon(join(TOOLS, "nats-server"), ["-c", join(folder, "nats.conf")], ({ log }) => log.includes("Server is ready")), { folder });
}

/** A JWT in which the key `issuer` describes the key `subject`. */
function claim(issuer, subject, nats) {
  const parts = [{ typ: "JWT", alg: "ed25519-nkey" }, { iss: issuer.getPublicKey(), sub: subject.getPublicKey(), nats: { ...nats, version: 2 } }];
  const signed = parts.map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  return `${signed}.${Buffer.from(issuer.sign(Buffer.from(signed))).toString("base64url")}`;
}

const UNLIMITED = { subs: -1, data: -1, payload: -1 };

/** The content of a creds file. Without an account, no server knows the user. */
export function creds(account = nkeys.createAccount()) {
  const user = nkeys.createUser();
  const block = (title, text) => `-----BEGIN ${title}-----\n${text}\n------END ${title}------\n\n`;
  return block("NATS USER JWT", claim(account, user, { type: "user", ...UNLIMITED })) + block("USER NKEY SEED", Buffer.from(user.getSeed()));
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

  /** A server that takes only the users of its `account`. */
  static async startWithOperator() {
    const server = `127.0.0.1:${await freePorts(1)}`;
    const operator = nkeys.createOperator();
    const system = nkeys.createAccount();
    const account = nkeys.createAccount();
    const known = (key, limits) => `${key.getPublicKey()}: "${claim(operator, key, { type: "account", limits: { ...UNLIMITED, conn: -1, ...limits } })}"`;
    const settings = `operator: "${claim(operator, operator, { type: "operator" })}"
system_account: ${system.getPublicKey()}
resolver: MEMORY
resolver_preload: { ${known(system)}, ${known(account, { mem_storage: -1, disk_storage: -1, streams: -1, consumer: -1 })} }`;
    const login = { authenticator: credsAuthenticator(Buffer.from(creds(account))) };
    const nats = Object.assign(new Nats(), { server, account, login, daemon: daemon(server, settings) });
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

  async remove(name) {
    await this.streams.delete(name);
  }

  /** @param {{ key: string, value: string }[]} messages */
  async send(name, messages) {
    const client = jetstream(this.client, { timeout: 30_000 });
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
