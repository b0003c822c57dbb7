// A real RabbitMQ with a client.
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { connect } from "amqplib";
import { Daemon, TOOLS, eventually, freePorts, run, temporaryFolder } from "../../support/js/harness.mjs";
import { FILES, PASSWORD } from "./secrets.mjs";

const PROGRAMS = join(TOOLS, "rabbitmq/bin");

function writeSettings(folder, { plain, secure }) {
  const rights = (user, pattern) => ({ user, vhost: "/", configure: pattern, write: pattern, read: pattern });
  writeFileSync(join(folder, "definitions.json"), JSON.stringify({
    vhosts: [{ name: "/" }],
    users: [["guest", "guest"], ["tickwire", PASSWORD], ["visitor", PASSWORD]].map(([name, password]) => ({ name, password, tags: [] })),
    permissions: [rights("guest", ".*"), rights("tickwire", ".*"), rights("visitor", "^$")],
  }));
  writeFileSync(join(folder, "enabled_plugins"), "[].");
  writeFileSync(join(folder, "rabbitmq.conf"), `listeners.tcp.1 = 127.0.0.1:${plain}
listeners.ssl.1 = 127.0.0.1:${secure}
distribution.listener.interface = 127.0.0.1
ssl_options.cacertfile = ${FILES.ca}
ssl_options.certfile = ${FILES.server.cert}
ssl_options.keyfile = ${FILES.server.key}
ssl_options.verify = verify_peer
ssl_options.fail_if_no_peer_cert = true
definitions.import_backend = local_filesystem
definitions.local.path = ${folder}/definitions.json
message_interceptors.incoming.set_header_timestamp.overwrite = false
max_message_size = 1048576
log.console = true
log.file = false
`);
}

export class RabbitMq {
  kind = "rabbitmq";

  static async start() {
    const rabbit = new RabbitMq();
    const [plain, secure, distribution, names] = await freePorts(4);
    const folder = temporaryFolder();
    writeSettings(folder, { plain, secure });
    const env = {
      PATH: `${PROGRAMS}:${process.env.PATH}`,
      HOME: folder,
      LANG: "C.UTF-8",
      ERL_EPMD_ADDRESS: "127.0.0.1",
      ERL_EPMD_PORT: String(names),
      RABBITMQ_NODENAME: "tests@localhost",
      RABBITMQ_DIST_PORT: String(distribution),
      RABBITMQ_CONFIG_FILE: join(folder, "rabbitmq.conf"),
      RABBITMQ_ENABLED_PLUGINS_FILE: join(folder, "enabled_plugins"),
      RABBITMQ_MNESIA_BASE: join(folder, "data"),
      RABBITMQ_LOG_BASE: join(folder, "log"),
      // One scheduler that does not spin while it waits.
      RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS: "+S 1 +sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}",
      // With this, the start script replaces itself by the server, so that a signal reaches the server.
      RUNNING_UNDER_SYSTEMD: "true",
    };
    // Erlang would start its name server in the background, where it would outlive the tests.
    const epmd = join(PROGRAMS, "epmd");
    await new Daemon(epmd, [], () => run(epmd, ["-names"], { env }), { env }).up();
    Object.assign(rabbit, { server: `127.0.0.1:${plain}`, protectedServer: `127.0.0.1:${secure}` });
    rabbit.daemon = new Daemon(join(PROGRAMS, "rabbitmq-server"), [], ({ log }) => log.includes("Server startup complete"), { env, cwd: folder });
    await rabbit.up();
    return rabbit;
  }

  async up() {
    await this.daemon.up();
    this.client = await connect(`amqp://${this.server}`);
    this.channel = await this.client.createConfirmChannel();
  }

  /** After SIGKILL, RabbitMQ can lack the messages and streams of queues that were created moments before. */
  async kill() {
    await this.client.close();
    await this.daemon.kill("SIGTERM");
  }

  /** Creates a queue, and returns the `topic` of a sink that writes to it. */
  async create(queue, type = "stream") {
    await this.channel.assertQueue(queue, { durable: true, arguments: { "x-queue-type": type } });
    await this.channel.bindQueue(queue, "amq.topic", `${queue}.*`);
    return `amq.topic/${queue}.{symbol}`;
  }

  async remove(queue) {
    await this.channel.deleteQueue(queue);
  }

  /** @param {{ key: string, value: string, id?: string }[]} messages */
  async send(queue, messages) {
    for (const { key, value, id } of messages) this.channel.publish("amq.topic", `${queue}.${key}`, Buffer.from(value), { persistent: true, messageId: id });
    await this.channel.waitForConfirms();
  }

  /** The values of the first `count` messages of a stream. */
  async read(queue, count) {
    const channel = await this.client.createChannel();
    const values = [];
    await channel.prefetch(60_000);
    await channel.consume(queue, ({ content }) => values.push(String(content)), { arguments: { "x-stream-offset": "first" } });
    await eventually(() => values.length >= count, { what: `${count} messages in ${queue}`, within: 60_000, detail: () => `${values.length} arrived` });
    await channel.close();
    return values;
  }
}
