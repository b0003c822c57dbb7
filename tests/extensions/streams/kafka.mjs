// A real Kafka broker with a client. All brokers of the tests have the same methods.
import { randomUUID } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import kafkajs from "kafkajs";
import { Daemon, JAVA_OPTIONS, TOOLS, eventually, freePorts, run, temporaryFolder } from "../../support/js/harness.mjs";
import { FILES, PASSWORD } from "./secrets.mjs";

export class Kafka {
  kind = "kafka";

  static async start() {
    const kafka = new Kafka();
    const [plain, secure, controller] = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
    const folder = temporaryFolder();
    const settings = join(folder, "server.properties");
    writeFileSync(settings, `process.roles=broker,controller
node.id=1
controller.quorum.voters=1@${controller}
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://${plain},SASL_SSL://${secure},CONTROLLER://${controller}
advertised.listeners=PLAINTEXT://${plain},SASL_SSL://${secure}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT
log.dirs=${folder}/data
auto.create.topics.enable=false
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
group.initial.rebalance.delay.ms=0
broker.heartbeat.interval.ms=500
broker.session.timeout.ms=6000
log.cleaner.dedupe.buffer.size=2000000
num.io.threads=2
num.network.threads=1
ssl.keystore.type=PEM
ssl.keystore.location=${FILES.serverBundle}
ssl.truststore.type=PEM
ssl.truststore.location=${FILES.ca}
listener.name.sasl_ssl.ssl.client.auth=required
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER
listener.name.sasl_ssl.oauthbearer.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \\
  unsecuredLoginStringClaim_sub="broker";
listener.name.sasl_ssl.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \\
  user_tickwire="${PASSWORD}" user_visitor="${PASSWORD}";
listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS;User:tickwire
`);
    const java = [...JAVA_OPTIONS, "-Xmx512m", "-cp", join(TOOLS, "kafka/*")];
    const users = [256, 512].flatMap((bits) => ["--add-scram", `SCRAM-SHA-${bits}=[name=tickwire,password=${PASSWORD}]`]);
    await run("java", [...java, "kafka.tools.StorageTool", "format", "--cluster-id", "dGlja3dpcmUtdGVzdHMtMQ", "--config", settings, ...users]);
    const client = new kafkajs.Kafka({ brokers: [plain], logLevel: kafkajs.logLevel.NOTHING, retry: { initialRetryTime: 100, maxRetryTime: 1_000, retries: 20 } });
    Object.assign(kafka, { server: plain, protectedServer: secure, client, admin: client.admin() });
    kafka.producer = client.producer({ createPartitioner: kafkajs.Partitioners.DefaultPartitioner });
    kafka.daemon = new Daemon("java", [...java, "kafka.Kafka", settings], async () => {
      await kafka.admin.connect();
      return (await kafka.admin.describeCluster()).brokers.length > 0;
    });
    await kafka.up();
    return kafka;
  }

  async up() {
    await this.daemon.up();
    for (const topic of await this.admin.listTopics()) await this.#untilServed(topic);
    await this.producer.connect();
  }

  /** Partitions start one by one. If one refuses its part of a batch, the client sends the whole batch again. */
  async #untilServed(topic) {
    await eventually(async () => {
      const { topics: [{ partitions }] } = await this.admin.fetchTopicMetadata({ topics: [topic] });
      return partitions.every(({ leader }) => leader >= 0) && (await this.admin.fetchTopicOffsets(topic)).length === partitions.length;
    }, { what: `${topic} has leaders`, within: 60_000 });
  }

  async kill() {
    await Promise.all([this.admin.disconnect(), this.producer.disconnect()]);
    await this.daemon.kill();
  }

  /** Creates a topic, and returns the `topic` of a sink that writes to it. */
  async create(topic, numPartitions = 1, compression = "uncompressed") {
    // Tickwire compresses with LZ4, which the client of the tests cannot read. So the broker unpacks the records.
    const configEntries = [{ name: "compression.type", value: compression }];
    await this.admin.createTopics({ topics: [{ topic, numPartitions, configEntries }], waitForLeaders: false });
    await this.#untilServed(topic);
    return topic;
  }

  async remove(topic) {
    await this.admin.deleteTopics({ topics: [topic] });
    await eventually(async () => !(await this.admin.listTopics()).includes(topic));
  }

  /** Changes the password of SCRAM-SHA-256. */
  async setPassword(password) {
    const program = new URL("java/SetPassword.java", import.meta.url).pathname;
    await run("java", [...JAVA_OPTIONS, "-cp", join(TOOLS, "kafka/*"), program, this.server, password]);
  }

  /** @param {{ key: string, value: string }[]} messages */
  async send(topic, messages) {
    await this.producer.send({ topic, messages });
  }

  /** The values of the first `count` records. */
  async read(topic, count) {
    const consumer = this.client.consumer({ groupId: `tests-${randomUUID()}`, maxWaitTimeInMs: 100 });
    const values = [];
    await consumer.connect();
    await consumer.subscribe({ topic, fromBeginning: true });
    await consumer.run({ autoCommit: false, eachBatch: async ({ batch }) => { values.push(...batch.messages.map(({ value }) => String(value))); } });
    await eventually(() => values.length >= count, { what: `${count} records in ${topic}`, within: 60_000, detail: () => `${values.length} arrived` });
    await consumer.disconnect();
    return values;
  }

  /** The sum of the offsets that a group has committed. */
  async committed(topic, groupId) {
    const [{ partitions }] = await this.admin.fetchOffsets({ groupId, topics: [topic] });
    return partitions.reduce((sum, { offset }) => sum + Math.max(Number(offset), 0), 0);
  }
}
