// Starts real servers with free ports and their own configuration.
import { createHmac } from "node:crypto";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { eventually } from "./eventually.mjs";
import { freePorts } from "./ports.mjs";
import { LoggedProcess, ROOT, TICKWIRE, temporaryFolder } from "./programs.mjs";

export { freePorts };

export const PUBLISH_KEY = "a-key-for-the-tests-that-publish-quotes";
export const TOKEN_SECRET = "a-secret-of-thirty-two-bytes-or-more-for-tests";

/** The claims that tokens need on a node with public keys. */
export const PROVIDER_CLAIMS = { iss: "https://id.example", aud: "tickwire" };

const SHARED_TOPICS = `
[[channel]]
pattern = "room:*"
kind = "room"
broadcast = ["shout", "new_msg"]
echo = ["ping"]

[[channel]]
pattern = "state:*"
kind = "state"

[[channel]]
pattern = "doc:*"
kind = "doc"
`;

/** The arguments for what most tests need, each unless `settings` has its own value: visitors, built-in rules and no store. */
export function usualArgs(settings) {
  const hasPublicKeys = /auth\.jwt\.pem|pem_file|jwks_/.test(settings);
  const usual = [
    [/\bread\s*=/, "auth.anonymous.read=true"],
    [/built_in/, "topics.built_in=market,devices"],
    [/\bcount\s*=\s*"?(connections|logins)/, "sessions.count=logins"],
    [/\[store\]|store\.|store =|\[edge\]/, "store.kind=none"],
    ...(hasPublicKeys ? [[/issuer/, `auth.jwt.issuer=${PROVIDER_CLAIMS.iss}`], [/audience/, `auth.jwt.audience=${PROVIDER_CLAIMS.aud}`]] : []),
  ];
  return usual.filter(([own]) => !own.test(settings)).flatMap(([, setting]) => ["--set", setting]);
}

export class Server extends LoggedProcess {
  /**
   * @param {string} extra additional configuration
   * @param {string[]} args additional command-line arguments
   * @param {boolean} withMqtt whether the server also accepts MQTT clients, on the port `server.mqtt`
   * @param {{ path: string, env: object }} [program] a program with own code, in place of `tickwire`
   */
  static async start(extra = "", args = [], withMqtt = false, program = undefined) {
    const server = new Server();
    const [http, grpc, admin, mqtt] = await freePorts(4);
    // Commands that get only the file must accept it too.
    const builtIn = extra.includes("built_in") ? "" : '[topics]\nbuilt_in = ["market", "devices"]\n';
    const settings = [builtIn, extra, ...args].join("\n");
    const hasRules = /channel/.test(settings);
    Object.assign(server, { http, grpc, admin, mqtt, args: [...usualArgs(settings), ...args], program, folder: temporaryFolder() });
    server.config = join(server.folder, "tickwire.toml");
    // The last release needs an edition for today's defaults, above the first table.
    const [edition = ""] = extra.match(/^edition = .*\n/m) ?? [];
    writeFileSync(
      server.config,
      `${edition}[listen]
http = "127.0.0.1:${http}"
grpc = "127.0.0.1:${grpc}"
admin = "127.0.0.1:${admin}"
${withMqtt ? `mqtt = "127.0.0.1:${mqtt}"` : ""}

[drain]
spread = "500ms"

[[auth.key]]
name = "tests"
secret = "${PUBLISH_KEY}"
scopes = ["publish", "admin"]

[auth.jwt]
hs256_secret = "${TOKEN_SECRET}"

${builtIn}${hasRules ? "" : SHARED_TOPICS}
${extra.replace(edition, "")}`,
    );
    await server.up();
    return server;
  }

  /** Starts a server with a configuration file of the project, but with free ports. */
  static async startFile(path) {
    const server = new Server();
    const [http, grpc, admin] = await freePorts(3);
    const set = { "listen.http": http, "listen.grpc": grpc, "listen.admin": admin };
    Object.assign(server, { http, grpc, admin, config: join(ROOT, path), folder: temporaryFolder() });
    server.args = Object.entries(set).flatMap(([key, port]) => ["--set", `${key}=127.0.0.1:${port}`]).concat("--set", "drain.spread=500ms");
    await server.up();
    return server;
  }

  /** Starts the process and waits until it is ready. */
  async up() {
    const { path = TICKWIRE, env = process.env } = this.program ?? {};
    this.spawn(path, ["serve", "-c", this.config, ...(this.args ?? [])], { env: { ...env, XDG_DATA_HOME: this.folder } });
    await eventually(() => fetch(`http://127.0.0.1:${this.admin}/readyz`).then((answer) => answer.ok), {
      what: "the server is ready",
      detail: () => this.log,
      stop: () => this.process.exitCode !== null,
    });
  }

  /** Drains the server and returns its exit code. */
  async down(signal = "SIGTERM") {
    if (this.process.exitCode === null && this.process.signalCode === null) this.process.kill(signal);
    return this.ended();
  }

  /** Waits until the process exits, and returns its exit code. */
  async ended() {
    const [code] = await this.exited;
    return code;
  }

  async restart(signal = "SIGTERM") {
    await this.down(signal);
    await this.up();
  }

  async stop() {
    await this.down("SIGKILL");
    rmSync(this.folder, { recursive: true, force: true });
  }

  url(path = "/") { return `http://127.0.0.1:${this.http}${path}`; }
  socket(path = "/socket") { return `ws://127.0.0.1:${this.http}${path}`; }

  /** Sends an event to all members of a topic. */
  async broadcast(topic, event, payload) {
    const answer = await fetch(this.url(`/v1/topics/${encodeURIComponent(topic)}/broadcast`), {
      method: "POST",
      headers: { "content-type": "application/json", authorization: `Bearer ${PUBLISH_KEY}` },
      body: JSON.stringify({ event, payload }),
    });
    if (!answer.ok) throw new Error(`broadcast to ${topic}: ${answer.status} ${await answer.text()}`);
  }

  /** Publishes records, and fails unless all are accepted. Old trades need a settled cluster: see `formCluster`. */
  async publish(...quotes) {
    const answer = await fetch(this.url("/v1/quotes"), {
      method: "POST",
      headers: { "content-type": "application/json", authorization: `Bearer ${PUBLISH_KEY}` },
      body: JSON.stringify(quotes),
    });
    const body = await answer.json();
    if (answer.status !== 202 || body.accepted !== quotes.length) {
      throw new Error(`published ${quotes.length} quotes: ${answer.status} ${JSON.stringify(body)}`);
    }
  }
}

/** Creates a client token, as the server of an application does. */
export function mint(claims, secret = TOKEN_SECRET) {
  const part = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");
  const text = `${part({ alg: "HS256", typ: "JWT" })}.${part({ ...claims, exp: Math.floor(claims.exp) })}`;
  return `${text}.${createHmac("sha256", secret).update(text).digest("base64url")}`;
}

/** A token of a user, for an hour. */
export function tokenOf(user, claims = {}) {
  return mint({ sub: user, allow: ["*"], exp: Date.now() / 1000 + 3600, ...claims });
}
