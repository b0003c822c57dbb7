// Runs pods as processes, each in its own network namespace, with the DNS names that Kubernetes would give their Services. It follows the arguments,
// environment, files, probes and shutdown rules in the pod's specification.
import { execFileSync, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { createWriteStream, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { eventually } from "../../support/js/eventually.mjs";
import { prepare } from "./container.mjs";
import { TOOLS } from "./manifests.mjs";

const HUB = "10.78.0.254";
const TICKWIRE = process.env.TICKWIRE_BIN;

const ip = (command) => execFileSync("ip", command.split(" "), { stdio: ["ignore", "ignore", "inherit"] });

export class Machine {
  #prefix = `tickwire-chart-${process.pid}`;
  #folder = mkdtempSync(join(tmpdir(), "tickwire-chart-"));
  #namespaces = [];
  #running = [];
  #pods = [];
  #names;

  /** `objects` are those of one or more releases. `secrets` has the contents of Secrets by name. */
  constructor(objects, secrets) {
    this.objects = objects;
    this.secrets = secrets;
    this.hub = this.#network("hub");
    ip(`-n ${this.hub} link add hub type bridge`);
    ip(`-n ${this.hub} addr add ${HUB}/24 dev hub`);
    ip(`-n ${this.hub} link set hub up`);
  }

  #network(name) {
    const namespace = `${this.#prefix}-${name}`;
    ip(`netns add ${namespace}`);
    this.#namespaces.push(namespace);
    ip(`-n ${namespace} link set lo up`);
    return namespace;
  }

  /** Creates the address and the file system of a pod. */
  #place(template, name) {
    const index = this.#pods.length + 1;
    const namespace = this.#network(`p${index}`);
    const address = `10.78.0.${index}`;
    ip(`-n ${this.hub} link add p${index} type veth peer name eth0 netns ${namespace}`);
    ip(`-n ${this.hub} link set p${index} master hub up`);
    ip(`-n ${namespace} addr add ${address}/24 dev eth0`);
    ip(`-n ${namespace} link set eth0 up`);
    const { namespace: of } = template.metadata;
    const domains = [`${of}.svc.cluster.local`, "svc.cluster.local", "cluster.local"];
    mkdirSync(`/etc/netns/${namespace}`, { recursive: true });
    writeFileSync(`/etc/netns/${namespace}/resolv.conf`, `search ${domains.join(" ")}\nnameserver ${HUB}\noptions ndots:5\n`);
    const pod = { name, namespace, address, spec: template.spec, metadata: { ...template.metadata, name }, root: join(this.#folder, name) };
    this.#pods.push(pod);
    return pod;
  }

  async #start(pod) {
    const { args, env } = await prepare(pod, this.objects, this.secrets);
    const process = spawn("ip", ["netns", "exec", pod.namespace, TICKWIRE, ...args], { env, stdio: ["ignore", "pipe", "pipe"] });
    pod.log = join(pod.root, "log");
    const log = createWriteStream(pod.log, { flags: "a" });
    process.stdout.pipe(log, { end: false });
    process.stderr.pipe(log, { end: false });
    pod.process = process;
    pod.exit = once(process, "close").then(async ([code]) => {
      await once(log.end(), "finish");
      return code;
    });
    this.#running.push(process);
  }

  /** Starts a DNS server with the names of the Services. As in Kubernetes, headless Services have SRV records, and others have an address. */
  async #serveNames() {
    const zone = ["$ORIGIN cluster.local.", "@ 0 IN SOA ns admin 1 60 60 60 0"];
    for (const { metadata, spec } of this.objects.filter(({ kind }) => kind === "Service")) {
      const name = `${metadata.name}.${metadata.namespace}.svc`;
      const selected = this.#pods.filter((pod) => Object.entries(spec.selector).every(([key, value]) => pod.metadata.labels[key] === value));
      selected.forEach((pod, index) => {
        zone.push(`${name} 0 IN A ${pod.address}`, `e${index}.${name} 0 IN A ${pod.address}`);
        for (const port of spec.clusterIP === "None" ? spec.ports : []) {
          const number = pod.spec.containers[0].ports.find(({ name }) => name === port.targetPort).containerPort;
          zone.push(`_${port.name}._tcp.${name} 0 IN SRV 0 100 ${number} e${index}.${name}`);
        }
      });
    }
    writeFileSync(join(this.#folder, "zone"), `${zone.join("\n")}\n`);
    writeFileSync(join(this.#folder, "Corefile"), `.:53 {\n bind ${HUB}\n file zone cluster.local\n}\n`);
    // The server of an earlier release does not know the new pods.
    if (this.#names?.kill("SIGKILL")) await once(this.#names, "exit");
    this.#names = spawn("ip", ["netns", "exec", this.hub, join(TOOLS, "coredns"), "-conf", "Corefile"], { cwd: this.#folder, stdio: "ignore" });
    this.#running.push(this.#names);
    const connect = ["netns", "exec", this.hub, "bash", "-c", `exec 3<>/dev/tcp/${HUB}/53`];
    await eventually(() => spawnSync("ip", connect, { stdio: "ignore" }).status === 0, { what: "the DNS server answers" });
  }

  /** Creates and starts the pods of a Deployment or a StatefulSet. */
  async deploy(template, replicas) {
    const pods = Array.from({ length: replicas }, (_, index) => this.#place(template, `${template.metadata.name}-5d9c7b8f6-${index}`));
    await this.#serveNames();
    await this.start(pods);
    return pods;
  }

  /** Starts pods that have an address, for the first time or again, and waits for their startup and readiness probes. */
  async start(pods) {
    for (const pod of pods) await this.#start(pod);
    for (const pod of pods) {
      const { startupProbe, readinessProbe, livenessProbe } = pod.spec.containers[0];
      const { periodSeconds, failureThreshold } = startupProbe;
      await eventually(() => this.probe(pod, startupProbe), { what: `${pod.name} has started: ${pod.log}`, within: periodSeconds * failureThreshold * 1000 });
      this.get(pod, livenessProbe.httpGet);
      await eventually(() => this.probe(pod, readinessProbe), { what: `${pod.name} is ready: ${pod.log}`, within: 60_000 });
    }
  }

  /** Runs a probe. Throws if it fails. */
  probe(pod, { httpGet, timeoutSeconds = 1 }) {
    const port = pod.spec.containers[0].ports.find(({ name }) => name === httpGet.port).containerPort;
    const url = `http://${pod.address}:${port}${httpGet.path}`;
    return execFileSync("ip", ["netns", "exec", this.hub, "curl", "--silent", "--show-error", "--fail", "--max-time", `${timeoutSeconds}`, url], { encoding: "utf8", stdio: ["ignore", "pipe", "pipe"] });
  }

  /** Sends one request, without the short timeout of a probe. Throws if it fails. */
  get(pod, httpGet) {
    return this.probe(pod, { httpGet, timeoutSeconds: 30 });
  }

  /** Runs a pod until it exits. Returns its exit code and its output. */
  async run(template) {
    const pod = this.#place(template, template.metadata.name);
    await this.#start(pod);
    const code = await pod.exit;
    return { code, output: readFileSync(pod.log, "utf8") };
  }

  /** Stops a pod as Kubernetes does, but without `preStop`. Returns its exit code, or "killed" after the grace period. */
  async end(pod) {
    const waits = pod.spec.containers[0].lifecycle?.preStop.sleep.seconds ?? 0;
    pod.process.kill("SIGTERM");
    const grace = (pod.spec.terminationGracePeriodSeconds - waits) * 1000;
    return Promise.race([pod.exit, sleep(grace, "killed", { ref: false })]);
  }

  async stop() {
    for (const process of this.#running.filter(({ exitCode, signalCode }) => exitCode === null && signalCode === null)) {
      process.kill("SIGKILL");
      await once(process, "exit");
    }
    for (const namespace of this.#namespaces) {
      ip(`netns delete ${namespace}`);
      rmSync(`/etc/netns/${namespace}`, { recursive: true, force: true });
    }
    rmSync(this.#folder, { recursive: true });
  }
}
