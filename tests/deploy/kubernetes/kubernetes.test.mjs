// Installs the chart and the plain manifests in a real Kubernetes. Each test continues with the state of the previous one.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { X509Certificate, randomBytes } from "node:crypto";
import { once } from "node:events";
import { copyFileSync, mkdirSync, readFileSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import test, { after, afterEach, before, beforeEach, describe } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "node:tls";
import { RECORDED } from "../../core/shares/market.mjs";
import { certificate, certificates } from "../../support/js/certificate.mjs";
import { eventually } from "../../support/js/eventually.mjs";
import { TOKEN_SECRET, tokenOf } from "../../support/js/server.mjs";
import { startReceiver } from "../../support/js/sink-receiver.mjs";
import { CHART, ROOT, TOOLS, render } from "../chart/manifests.mjs";
import { RECIPES, readValues, recipe } from "../chart/manual.mjs";
import { definitions } from "../chart/modules.mjs";
import { Customers, Visitor } from "./audience.mjs";
import { Crowd, Traffic, ask } from "./clients.mjs";
import { ADDRESS, ControlPlane } from "./control-plane.mjs";
import { startDatabase } from "./database.mjs";
import { Observer, request } from "./device.mjs";
import { Exchange, SYMBOLS } from "./exchange.mjs";
import { History } from "./history.mjs";
import { Kubelet } from "./kubelet.mjs";
import { MetricsApi, gaugeOf } from "./metrics-api.mjs";
import { Terminal } from "./terminal.mjs";

/** The last version in a file. */
const version = (pattern, ...file) => [...readFileSync(join(...file), "utf8").matchAll(pattern)].at(-1)[1];
const current = version(/^appVersion: (.+)$/gm, CHART, "Chart.yaml");
const former = version(/^name = "(.+)"$/gm, ROOT, "tests/compat/versions.toml");
const VALUES = join(import.meta.dirname, "values.yaml");
const key = randomBytes(32).toString("hex");

const plane = new ControlPlane();
const { kubectl, helm } = plane;

before(async () => {
  await plane.start();
  for (const file of definitions()) await kubectl("apply", "--server-side", `--filename=${file}`);
  await kubectl("create", "priorityclass", "quotes", "--value=1000");
});
after(() => plane.stop());

/** The output of a command, which must not print warnings. */
async function quietly(action) {
  const { stdout, stderr } = await action;
  assert.equal(stderr, "");
  return stdout;
}

async function namespace(name) {
  await kubectl("create", "namespace", name);
  await kubectl("label", "namespace", name, "pod-security.kubernetes.io/enforce=restricted", "pod-security.kubernetes.io/warn=restricted");
}

/** The names of all objects in a namespace, except events. */
async function inventory(namespace) {
  const kinds = (await kubectl("api-resources", "--namespaced", "--verbs=list", "--output=name")).stdout.trim().split("\n");
  const { stdout } = await kubectl("get", kinds.filter((kind) => !kind.startsWith("events")).join(), "--output=name", `--namespace=${namespace}`);
  return stdout.trim().split("\n").sort();
}

/** Waits until the API has accepted the current pods of each Deployment and StatefulSet. No kubelet runs them, so a rollout stops after its first pods. */
async function populated(namespace) {
  await eventually(async () => {
    const list = async (kind) => (await plane.api("GET", `/apis/apps/v1/namespaces/${namespace}/${kind}`)).items;
    const items = await list("deployments");
    const hasPods = ({ metadata, status }) => status.observedGeneration === metadata.generation && status.replicas > 0;
    if (!(await list("statefulsets")).every(hasPods)) return false;
    for (const { status } of items) {
      const failure = status.conditions?.find(({ type }) => type === "ReplicaFailure");
      if (failure) throw new Error(failure.message);
    }
    return items.every(({ metadata, status }) => status.observedGeneration === metadata.generation && status.updatedReplicas > 0);
  }, { what: `the pods of ${namespace} are made`, within: 30_000 });
}

const files = readdirSync(join(CHART, "ci"));
files.forEach((file, index) => {
  test(`a release with ${file} can be installed, upgraded, rolled back and removed completely`, async () => {
    const name = `with-${file.replace("-values.yaml", "")}`;
    // Kubernetes lets no upgrade change the volumes or the Service of a StatefulSet, and a site has other ones than its neighbours.
    const following = files[(index + 1) % files.length];
    const next = [file, following].includes("site-values.yaml") ? "ha-values.yaml" : following;
    await namespace(name);
    const before = await inventory(name);
    const release = (...args) => quietly(helm(...args, `--namespace=${name}`));
    await release("install", "quotes", CHART, `--values=${join(CHART, "ci", file)}`);
    await populated(name);
    await release("upgrade", "quotes", CHART, `--values=${join(CHART, "ci", next)}`);
    await populated(name);
    await release("rollback", "quotes");
    await populated(name);
    await release("uninstall", "quotes");
    // Kubernetes keeps the volumes of a StatefulSet.
    await kubectl("delete", "persistentvolumeclaims", "--all", "--wait=false", `--namespace=${name}`);
    await eventually(async () => assert.deepEqual(await inventory(name), before) ?? true, { what: "all objects are removed", within: 30_000 });
  });
});

for (const [overlay, name] of [["dev", "tickwire-dev"], ["prod", "tickwire"], ["locked", "tickwire"]]) {
  test(`k8s/overlays/${overlay} can be applied, and a second apply changes nothing`, async () => {
    await namespace(name);
    const folder = join(ROOT, "k8s/overlays", overlay);
    await quietly(kubectl("apply", `--kustomize=${folder}`));
    await populated(name);
    await quietly(kubectl("apply", "--server-side", "--field-manager=another", "--force-conflicts", `--kustomize=${folder}`));
    assert.equal(await quietly(kubectl("diff", `--kustomize=${folder}`)), "");
    await quietly(kubectl("delete", `--kustomize=${folder}`));
    await kubectl("delete", "namespace", name);
  });
}

test("Kubernetes adds no defaults to the routes, which Argo CD would report as drift", async () => {
  const routes = render(join(CHART, "ci/ha-values.yaml"), "--namespace=default").filter(({ kind }) => kind.endsWith("Route"));
  assert.equal(routes.length, 2);
  for (const route of routes) {
    const { spec } = await plane.api("POST", `/apis/${route.apiVersion}/namespaces/default/${route.kind.toLowerCase()}s?dryRun=All`, route);
    assert.deepEqual(spec, route.spec);
  }
});

const kubelet = new Kubelet(plane, { [current]: process.env.TICKWIRE_BIN, [former]: join(TOOLS, "../versions", former, "tickwire") });
const release = (command, ...args) => helm(command, "quotes", ...args, "--namespace=market");
const upgrade = (...args) => quietly(release("upgrade", CHART, `--values=${VALUES}`, "--wait", "--timeout=5m", ...args));
const market = (...args) => quietly(kubectl("--namespace=market", ...args));
const nodes = async (namespace = "market") => (await plane.api("GET", `/api/v1/namespaces/${namespace}/pods?labelSelector=app.kubernetes.io/name=tickwire`)).items;

/** What a node says about the cluster. Each namespace has its admin key in the same Secret. */
async function reportOf({ podIP }, namespace) {
  const { data } = await plane.api("GET", `/api/v1/namespaces/${namespace}/secrets/tickwire-keys`);
  return (await fetch(`http://${podIP}:4040/cluster`, { headers: { authorization: `Bearer ${atob(data.operations)}` } })).json();
}

/** Waits until the cluster has this number of nodes with the expected versions, and each node sees all others through the expected discovery. */
const united = (count, discovery = "kubernetes", namespace = "market") =>
  eventually(async () => {
    const pods = await nodes(namespace);
    assert.equal(pods.length, count);
    for (const { spec, status } of pods) {
      const { version, members, discovery: { kind, found, error } } = await reportOf(status, namespace);
      assert.ok(spec.containers[0].image.endsWith(`:${version}`), `${version} runs as ${spec.containers[0].image}`);
      assert.deepEqual(members.map(({ node, state }) => `${node} ${state}`).sort(), pods.map(({ metadata }) => `${metadata.name} ready`).sort());
      assert.deepEqual({ kind, error }, { kind: discovery, error: null });
      for (const { status } of pods) assert.ok(found.includes(`${status.podIP}:4100`), `${status.podIP} is not among ${found}`);
    }
    return pods;
  }, { what: `${count} nodes are one server`, within: 60_000 });

const clusterIp = async (service) => (await plane.api("GET", `/api/v1/namespaces/market/services/${service}`)).spec.clusterIP;
const serviceAddress = async () => `${await clusterIp("quotes-tickwire")}:4000`;

/** Creates volumes in folders of this machine. */
async function createVolumes(names, storageClassName) {
  for (const name of names) {
    const spec = { storageClassName, capacity: { storage: "100Gi" }, accessModes: ["ReadWriteOnce"], hostPath: { path: join(plane.folder, `volume-${name}`) } };
    await plane.api("POST", "/api/v1/persistentvolumes", { metadata: { name }, spec });
  }
}

/** Runs `action` while numbers are published through the Service. Clients must not lose any of them. Returns their longest time without an update. */
async function underLoad(action, service) {
  const traffic = new Traffic(service ?? { address: await serviceAddress(), key }, 4);
  try {
    await traffic.start();
    await action();
    await sleep(1000);
    return await traffic.conclude();
  } finally {
    await traffic.stop();
  }
}

/** Starts the machines, and creates the Secrets of the releases. The tests above need a cluster that runs no pods. */
async function startMachines() {
  await kubelet.start("machine-a", "machine-b", "machine-c");
  await namespace("market");
  await market("create", "secret", "generic", "tickwire-cluster", `--from-literal=secret=${randomBytes(32).toString("hex")}`);
  await market("create", "secret", "generic", "tickwire-keys", `--from-literal=publisher=${key}`, `--from-literal=operations=${randomBytes(32).toString("hex")}`);
}
let started;
const machines = () => (started ??= startMachines());

describe("a running release", () => {
  before(async () => {
    await machines();
    await quietly(release("install", CHART, `--values=${VALUES}`, "--wait", "--timeout=2m"));
  });
  after(() => release("uninstall", "--wait"));

  test("nodes find each other by EndpointSlices, and `helm test` passes", async () => {
    const pods = await united(3);
    assert.equal(new Set(pods.map(({ spec }) => spec.nodeName)).size, 3);
    assert.match(await quietly(release("test", "--logs")), /ok {2}cluster +3 nodes are ready, 3 expected\nok {2}join .+\nok {2}publish .+\nok {2}update /);
  });

  test("a deleted pod is replaced, even while the API restarts", async () => {
    const [pod] = await nodes();
    await underLoad(async () => {
      await market("delete", "pod", pod.metadata.name);
      await united(3);
      await plane.stopApi();
      await sleep(3000);
      await plane.startApi();
      await market("delete", "pod", (await nodes())[0].metadata.name);
      await united(3);
    });
    const logs = await market("logs", "--selector=app.kubernetes.io/name=tickwire", "--tail=-1");
    assert.match(logs, /"message":"a node is gone"/);
    assert.doesNotMatch(logs, /"level":"ERROR"|"no link to a node"/);
  });

  test("restarts, upgrades and scaling lose no update", async () => {
    await underLoad(async () => {
      await market("rollout", "restart", "deployment/quotes-tickwire");
      await market("rollout", "status", "deployment/quotes-tickwire", "--timeout=5m");
      await upgrade(`--set=image.tag=${former}`);
      await united(3);
      await upgrade(`--set=image.tag=${current}`);
      await market("rollout", "undo", "deployment/quotes-tickwire");
      await market("rollout", "status", "deployment/quotes-tickwire", "--timeout=5m");
      await upgrade("--set=replicas=5");
      await united(5);
      await upgrade("--set=replicas=2");
      await united(2);
    });
  });

  const byAddress = { TICKWIRE_CLUSTER__DISCOVERY: "dns", TICKWIRE_CLUSTER__DNS_NAME: "quotes-tickwire-headless" };
  const extraEnv = JSON.stringify(Object.entries(byAddress).map(([name, value]) => ({ name, value })));
  for (const [records, kind, ...values] of [["SRV", "dns_srv"], ["A", "dns", `--set-json=extraEnv=${extraEnv}`]]) {
    test(`switching to ${records} records of the headless Service loses no update`, async () => {
      await underLoad(async () => {
        await upgrade("--set=cluster.discovery=dns", ...values);
        await united(3, kind);
      });
    });
  }

  test("draining several machines together stops one node at a time", async () => {
    await upgrade();
    await united(3);
    await underLoad(async () => {
      const drains = await Promise.all(["machine-a", "machine-b"].map((machine) => kubectl("drain", machine)));
      assert.match(drains.map(({ stderr }) => stderr).join(""), /Cannot evict pod as it would violate the pod's disruption budget/);
      assert.deepEqual((await united(3)).map(({ spec }) => spec.nodeName), ["machine-c", "machine-c", "machine-c"]);
    });
  });
});

describe("a release with autoscaling", () => {
  const GAUGE = "tickwire_connections";
  const metrics = new MetricsApi(plane, GAUGE);

  before(async () => {
    await machines();
    await metrics.start();
    await quietly(release("install", CHART, `--values=${VALUES}`, `--values=${join(import.meta.dirname, "autoscaling-values.yaml")}`, "--wait", "--timeout=2m"));
  });
  after(async () => {
    await release("uninstall", "--wait");
    await metrics.stop();
  });

  /** Waits until at least this many sockets are open, and no node has more than 110 % of the average. Returns the sockets of each node. */
  const balanced = (least) =>
    eventually(async () => {
      const sockets = await Promise.all((await nodes()).map((pod) => gaugeOf(pod, GAUGE)));
      const total = sockets.reduce((sum, own) => sum + own);
      assert.ok(total >= least && Math.max(...sockets) <= (1.1 * total) / sockets.length, `${sockets}`);
      return sockets;
    }, { what: "the sockets are balanced", within: 90_000 });

  test("the autoscaler adds a node for many sockets, some of them move to it, and it is removed again", async (t) => {
    await united(2);
    await underLoad(async () => {
      const crowd = new Crowd({ address: await serviceAddress() }, 600);
      try {
        await united(3);
        // The first two nodes were new too, and may have moved some clients.
        crowd.moves.fill(0);
        const sockets = await balanced(600);
        t.diagnostic(`sockets: ${sockets}; ${crowd.moves.filter(Boolean).length} of 600 clients have moved`);
        assert.equal(Math.max(...crowd.moves), 1);
      } finally {
        crowd.leave();
      }
      await united(2);
    });
    const events = await market("get", "events", "--field-selector=reason=SuccessfulRescale");
    assert.match(events, /New size: 3; reason: pods metric tickwire_connections above target/);
    assert.match(events, /New size: 2; reason: All metrics below target/);
  });
});

/** Returns a folder with the chart of the last release in deploy/helm. */
function previousSource() {
  const commit = version(/^commit = "(.+)"$/gm, ROOT, "tests/compat/versions.toml");
  const folder = join(plane.folder, "previous");
  mkdirSync(folder, { recursive: true });
  execFileSync("tar", ["--extract", "--directory", folder], { input: execFileSync("git", ["archive", commit, "deploy/helm"], { cwd: ROOT, maxBuffer: 1 << 26 }) });
  return folder;
}

/** Checks that all nodes have saved their newest values. */
const saved = (namespace) =>
  eventually(async () => {
    for (const { status } of await nodes(namespace)) {
      const metrics = await (await fetch(`http://${status.podIP}:4040/metrics`)).text();
      assert.match(metrics, /^tickwire_store_up 1$/m);
    }
    return true;
  }, { what: "all nodes use their store" });

/** Runs a step under load. No client may wait for an update for longer than in a rolling update that replaces the nodes one by one. */
async function step(t, name, action, service) {
  const silence = await underLoad(action, service);
  t.diagnostic(`${name}: clients waited for at most ${Math.round(silence)} ms`);
  assert.ok(silence < 15_000, name);
}

describe("a release of the previous version", () => {
  const redis = join(plane.folder, "redis");
  let server;

  before(async () => {
    await machines();
    await kubectl("uncordon", "machine-a", "machine-b");
    mkdirSync(redis);
    server = spawn("redis-server", ["--bind", ADDRESS, "--protected-mode", "no", "--save", "", "--appendonly", "yes", "--dir", redis], { stdio: "ignore" });
    await market("create", "secret", "generic", "tickwire-store", `--from-literal=url=redis://${ADDRESS}:6379`);
  });
  after(() => server.kill());

  beforeEach(async () => {
    await quietly(release("install", join(previousSource(), "deploy/helm/tickwire"), `--values=${VALUES}`, "--wait", "--timeout=2m"));
    await united(3);
  });
  afterEach(() => release("uninstall", "--wait"));

  test("gets a database and is rolled back without a lost update", async (t) => {
    await step(t, "upgrade", async () => {
      await upgrade("--set=store.kind=redis,store.existingSecret=tickwire-store");
      await united(3);
      await saved();
    });
    await step(t, "rollback", async () => {
      await quietly(release("rollback", "--wait", "--timeout=5m"));
      await united(3);
    });
  });
});

describe("a release with CoAP", () => {
  const secret = randomBytes(16).toString("hex");
  let udp;

  before(async () => {
    await machines();
    await market("create", "secret", "generic", "device-keys", `--from-literal=meter=${secret}`);
    await quietly(release("install", CHART, `--values=${VALUES}`, `--values=${join(import.meta.dirname, "devices-values.yaml")}`, "--wait", "--timeout=2m"));
    await united(3);
    udp = await clusterIp("quotes-tickwire-udp");
    await eventually(() => request(`coap://${udp}/.well-known/core`), { what: "the UDP Service answers" });
  });
  after(() => release("uninstall", "--wait"));

  const holder = (what) =>
    eventually(async () => {
      // A new pod has no address at first.
      for (const pod of await nodes()) if ((await gaugeOf(pod, "tickwire_coap_observations").catch(() => 0)) === 1) return pod;
    }, { what, within: 60_000 });

  /** Sends a command at another pod than that of the device. It is `delivered` when the acknowledgement has come back through the Service. */
  async function command(observer, held, body) {
    const { status } = (await nodes()).find(({ metadata }) => metadata.uid !== held.metadata.uid);
    const response = await fetch(`http://${status.podIP}:4000/v1/devices/meter/commands`, { method: "POST", body, headers: { authorization: `Bearer ${key}` } });
    assert.equal((await response.json()).status, "delivered", observer.log);
    await eventually(() => observer.messages.includes(body), { what: `the device has ${body}` });
  }

  test("the datagrams of an address reach one pod, whatever their port is", async () => {
    const pods = await nodes();
    const counts = () => Promise.all(pods.map((pod) => gaugeOf(pod, "tickwire_coap_requests_total")));
    const before = await counts();
    for (let count = 0; count < 12; count++) await request(`coap://${udp}/.well-known/core`);
    assert.equal((await counts()).filter((count, index) => count > before[index]).length, 1);
  });

  test("a device publishes over DTLS, and reads its message over TCP", async () => {
    await request("-u", "meter", "-k", secret, "-m", "put", "-e", "21.5", `coaps://${udp}/ps/device/meter/temperature?retain=1`);
    const tcp = `coap+tcp://${await clusterIp("quotes-tickwire")}`;
    const token = await request("-m", "post", "-e", secret, `${tcp}/login`);
    assert.equal(await request(`${tcp}/ps/device/meter/temperature?t=${token}`), "21.5");
  });

  test("a device gets commands through the UDP Service, and continues with its token after its pod is deleted", async () => {
    const token = await request("-m", "post", "-e", secret, `coap://${udp}/login?id=valve`);
    const observer = new Observer(`coap://${udp}/ps/device/meter/commands/%23?t=${token}`);
    try {
      const first = await holder("the device observes");
      await command(observer, first, "open");
      await market("delete", "pod", first.metadata.name);
      const second = await holder("the device observes at another pod");
      assert.match(observer.log, /^5\.03 coap_busy/);
      await united(3);
      await command(observer, second, "close");
      assert.deepEqual(observer.messages, ["open", "close"]);
    } finally {
      await observer.stop();
    }
  });

  // Only a network plugin enforces policies, and this cluster has none.
  test("the NetworkPolicy admits clients to exactly the ports to which the Services lead", async () => {
    const { items } = await plane.api("GET", "/apis/discovery.k8s.io/v1/namespaces/market/endpointslices?labelSelector=app.kubernetes.io/component!=mesh");
    const served = new Set(items.flatMap(({ ports }) => ports).map(({ protocol, port }) => `${protocol} ${port}`));
    assert.deepEqual([...served].sort(), ["TCP 4000", "TCP 4001", "TCP 5683", "UDP 5683", "UDP 5684"]);
    const { spec } = await plane.api("GET", "/apis/networking.k8s.io/v1/namespaces/market/networkpolicies/quotes-tickwire");
    const [{ ports }] = (await nodes())[0].spec.containers;
    // A name in a rule counts only if the pod has it with the same protocol.
    const numberOf = ({ protocol, port }) => (Number.isInteger(port) ? port : ports.find((own) => own.name === port && own.protocol === protocol)?.containerPort);
    const admitted = spec.ingress.filter(({ from }) => !from).flatMap((rule) => rule.ports).map((rule) => `${rule.protocol} ${numberOf(rule)}`);
    assert.deepEqual(new Set(admitted), served);
  });
});

const get = async (address, path) => (await fetch(`http://${address}:4000${path}`)).json();
const keyWith = (...scopes) => ({ name: "publisher", scopes, existingSecret: "tickwire-keys", secretKey: "publisher" });

async function publish({ status }, quotes) {
  const headers = { authorization: `Bearer ${key}`, "content-type": "application/json" };
  const report = await (await fetch(`http://${status.podIP}:4000/v1/quotes`, { method: "POST", body: JSON.stringify(quotes), headers })).json();
  assert.equal(report.accepted, quotes.length, JSON.stringify(report));
}

/** Deletes the nodes of a StatefulSet. kubectl can wait for ever, because their successors have the same names. */
async function replacePods(namespace) {
  const path = `/api/v1/namespaces/${namespace}/pods?labelSelector=app.kubernetes.io/name=tickwire`;
  const ids = async (method) => (await plane.api(method, path)).items.map(({ metadata }) => metadata.uid);
  const deleted = await ids("DELETE");
  assert.notEqual(deleted.length, 0);
  await eventually(async () => !(await ids("GET")).some((id) => deleted.includes(id)), { what: "the pods are gone", within: 90_000 });
}

/** Copies the Service of a release to the address in its certificate, and returns the copy as `ask` needs it. */
async function publicService({ namespace, folder }, clusterIP) {
  const path = `/api/v1/namespaces/${namespace}/services`;
  const { spec: { selector, ports } } = await plane.api("GET", `${path}/quotes-tickwire`);
  await plane.api("POST", path, { metadata: { name: "public" }, spec: { selector, ports, clusterIP } });
  const service = { address: `${clusterIP}:4000`, ca: join(folder, "ca.crt") };
  await eventually(async () => (await servedCertificate(service)).subject, { what: "the Service answers", within: 60_000 });
  return service;
}

async function servedCertificate({ address, ca }) {
  const [host, port] = address.split(":");
  const socket = connect({ host, port, ca: readFileSync(ca) });
  await once(socket, "secureConnect", { signal: AbortSignal.timeout(2000) }).catch((error) => socket.destroy() && Promise.reject(error));
  const served = socket.getPeerX509Certificate();
  socket.destroy();
  return served;
}

/** Installs the last release as the manual says, with TLS and tokens. Returns its Service, but no key. */
async function installByManual(terminal) {
  const { namespace: name, folder } = terminal;
  const clusterIP = "10.96.0.200";
  const tls = certificate(clusterIP, `quotes-tickwire.${name}.svc`, `quotes-tickwire-headless.${name}.svc`);
  const create = (kind, object) => plane.api("POST", `/api/v1/namespaces/${name}/${kind}`, object);
  await namespace(name);
  await create("secrets", { metadata: { name: "certificate" }, stringData: tls });
  await create("secrets", { metadata: { name: "tickwire-tokens" }, stringData: { secret: TOKEN_SECRET } });
  const storageClass = { metadata: { name: "expandable" }, provisioner: "kubernetes.io/no-provisioner", allowVolumeExpansion: true };
  await plane.api("POST", "/apis/storage.k8s.io/v1/storageclasses", storageClass);
  await createVolumes(Array.from({ length: 9 }, (_, index) => `data-${index}`), "expandable");

  const [install, { values }] = recipe("Install");
  terminal.checkOut(previousSource());
  terminal.edit(values);
  // The last release had no store by default. The test adds the volumes later.
  terminal.edit({ store: { kind: "none" } });
  terminal.edit({ ...readValues(join(import.meta.dirname, "manual-values.yaml")), image: { tag: former } });
  await terminal.follow([install]);

  writeFileSync(join(folder, "ca.crt"), tls["ca.crt"]);
  return { ...(await publicService(terminal, clusterIP)), token: tokenOf("ann") };
}

test("the recipes of the manual follow each other, and lose no bar", async (t) => {
  await machines();
  const terminal = new Terminal(kubelet, "manual");
  const service = await installByManual(terminal);
  t.after(() => terminal.run("helm uninstall quotes --wait"));
  const keyOf = async (name) => atob((await plane.api("GET", "/api/v1/namespaces/manual/secrets/tickwire-keys")).data[name]);
  service.key = await keyOf("publisher");
  const history = new History(service);
  const receiver = await startReceiver(t, ADDRESS);
  const rowsOf = (prefix) => receiver.rows.filter(({ symbol }) => symbol.startsWith(prefix));
  const received = (prefix, count) =>
    eventually(() => rowsOf(prefix).length >= count, { what: "the sink has the ticks", within: 60_000, detail: () => `${rowsOf(prefix).length} rows` });

  const followed = new Set();
  const stepsOf = (heading) => followed.add(heading) && recipe(heading);
  const follow = (heading) => terminal.follow(stepsOf(heading));
  const upgradeWith = (values) => terminal.follow([{ values }, ...stepsOf("Changing a release")]);
  const running = (count) => united(count, "kubernetes", "manual");
  const podIds = async (count) => (await running(count)).map(({ metadata }) => metadata.uid);
  const claimSizes = async () => (await plane.api("GET", "/api/v1/namespaces/manual/persistentvolumeclaims")).items.map(({ spec }) => spec.resources.requests.storage);
  const expecting = (count) =>
    eventually(async () => {
      for (const { status } of await nodes("manual")) assert.equal((await reportOf(status, "manual")).expected, count);
      return true;
    }, { what: `all nodes expect ${count}`, within: 60_000 });

  /** After the action, a plain upgrade must change nothing, and all bars must be there. */
  async function verify(name, count, action) {
    let hasPassed = false;
    await t.test(name, async () => {
      await action();
      const state = async () => [await podIds(count), await terminal.run("helm get manifest quotes")];
      const before = await state();
      await upgradeWith({});
      assert.deepEqual(await state(), before);
      await history.assertWhole();
      hasPassed = true;
    });
    assert.ok(hasPassed, `the remaining steps depend on "${name}"`);
  }
  const verifyUnderLoad = (name, count, action) => verify(name, count, () => step(t, name, () => action().then(() => running(count)), service));

  await verify("the last release is installed", 3, () => running(3).then(() => history.publish("MEMORY", 100)));

  await verifyUnderLoad("the current chart adds volumes", 3, async () => {
    terminal.checkOut(ROOT);
    await follow("Adding volumes");
    assert.deepEqual((await running(3)).map(({ metadata }) => metadata.name).sort(), [0, 1, 2].map((index) => `quotes-tickwire-${index}`));
    await saved("manual");
    await expecting(3);
  });

  await verifyUnderLoad("a canary joins, and stores bars", 4, async () => {
    const [values, commands] = stepsOf("Adding a canary");
    await terminal.follow([values, { values: { image: { tag: former }, canary: { image: { tag: current } } } }, commands]);
    await running(4);
    await expecting(3);
    // More than the memory keeps.
    await history.publish("LIVE", 1000);
    await history.import("PAST", terminal.folder, await keyOf("operations"));
  });

  await verifyUnderLoad("the canary is removed", 3, () => follow("Removing a canary"));

  await verifyUnderLoad("all nodes are upgraded", 3, async () => {
    terminal.edit(recipe("Install")[1].values);
    await follow("Upgrading all nodes");
    for (const { spec } of await running(3)) assert.ok(spec.containers[0].image.endsWith(current));
  });

  const [{ revision }] = JSON.parse(await terminal.run("helm list --output json"));
  const enlarged = Array(3).fill(recipe("Enlarging volumes")[0].values.store.volume.size);
  await verify("the volumes are enlarged while the nodes keep running", 3, async () => {
    const before = await podIds(3);
    assert.match(await follow("Enlarging volumes"), /WARNING: the values ask for .+ also after adding nodes/);
    assert.deepEqual([await claimSizes(), await podIds(3)], [enlarged, before]);
  });

  await verify("a rollback to the smaller size keeps the larger volumes", 3, async () => {
    await terminal.run(`REVISION=${revision}\n${stepsOf("Rolling back")[0].commands}`);
    assert.deepEqual(await claimSizes(), enlarged);
  });

  await verifyUnderLoad("volumes outlive a node that is removed without retiring", 3, async () => {
    for (const replicas of [2, 3]) {
      await upgradeWith({ replicas });
      await running(replicas);
      assert.deepEqual(await claimSizes(), enlarged);
    }
  });

  await verifyUnderLoad("a second volume is added for a sink", 3, async () => {
    terminal.edit({ config: { sink: [{ kind: "http", url: receiver.url }] } });
    await follow("Adding a second volume");
  });

  await verify("bars, and the ticks that a sink could not send, survive the deletion of all pods", 3, async () => {
    const quotes = Array.from({ length: 60 }, (_, index) => ({ symbol: `S${index}`, last: `${index + 1}` }));
    assert.equal((await ask(service, "/v1/quotes", quotes)).accepted, quotes.length);
    await replacePods("manual");
    await running(3);
    receiver.isUp = true;
    await received("S", quotes.length);
    const prices = (list) => list.map(({ symbol, last }) => `${symbol} ${last}`).sort();
    assert.deepEqual(prices(rowsOf("S")), prices(quotes));
  });

  await verifyUnderLoad("a node retires without a lost tick, and the others stop expecting it without a restart", 2, async () => {
    const before = await podIds(3);
    receiver.isUp = false;
    const ticks = await history.publish("BARS", 2000);
    await history.import("OLD", terminal.folder, await keyOf("operations"));
    await history.assertWhole();
    const scaled = follow("Scaling down");
    const waits = eventually(() => terminal.progress.includes("waits for: sinks"), { what: "only the sink is left", within: 120_000, detail: () => terminal.progress });
    await Promise.all([scaled, waits.then(() => (receiver.isUp = true))]);
    assert.deepEqual(await podIds(2), before.slice(0, 2));
    assert.equal((await claimSizes()).length, 4);
    await received("BARS", ticks);
    assert.equal(rowsOf("BARS").length, ticks);
    await expecting(2);
  });

  await verifyUnderLoad("the cluster secret is rotated", 2, () => follow("Rotating the cluster secret"));

  await verify("an API key is rotated", 2, async () => {
    await terminal.follow(stepsOf("Keys and instruments without a rollout").slice(0, 1));
    service.key = await keyOf("publisher");
    await eventually(() => ask(service, "/v1/quotes", { symbol: "ACME", last: "1" }), { what: "the new key is accepted", within: 60_000 });
  });

  await verifyUnderLoad("the retired node returns with new volumes", 3, async () => {
    await upgradeWith({ replicas: 3 });
    await expecting(3);
    await terminal.run("helm test quotes --logs");
  });

  await t.test("a rollback to the last release removes the volumes without a lost update", async () => {
    // The first revision names the first Secret, which needs the rotated value.
    const { data } = await plane.api("GET", "/api/v1/namespaces/manual/secrets/tickwire-cluster-2");
    await plane.api("PATCH", "/api/v1/namespaces/manual/secrets/tickwire-cluster", { data }, "application/merge-patch+json");
    const commands = recipe("Adding volumes")[1].commands.replaceAll("deployment", "statefulset").replace(/^helm .*/m, recipe("Rolling back")[0].commands);
    await step(t, "rollback", () => terminal.run(`REVISION=1\n${commands}`).then(() => running(3)), service);
    await follow("Removing volumes");
    assert.deepEqual(await claimSizes(), []);
  });

  const changesRelease = (heading) => RECIPES.get(heading).some(({ commands }) => /helm (upgrade|rollback)/.test(commands));
  assert.deepEqual([...RECIPES.keys()].filter((heading) => changesRelease(heading) && !followed.has(heading)), []);
});

test("a site", async (t) => {
  await machines();
  await namespace("paris");
  await createVolumes(["site"]);
  const secret = `--from-literal=key=${randomBytes(32).toString("hex")}`;
  const paris = (...args) => quietly(kubectl("--namespace=paris", ...args));
  for (const place of [market, paris]) await place("create", "secret", "generic", "tickwire-site", secret);
  await paris("create", "secret", "generic", "tickwire-keys", `--from-literal=publisher=${key}`);
  const siteKey = { name: "paris", scopes: ["edge"], allow: ["ticker:*"], publish: ["plant/paris/*"], existingSecret: "tickwire-site", secretKey: "key" };
  const adminKey = { ...keyWith("admin"), name: "operations", secretKey: "operations" };
  const keys = `--set-json=auth.keys=${JSON.stringify([keyWith("publish", "devices"), adminKey, siteKey])}`;
  await upgrade("--install", keys, `--values=${join(import.meta.dirname, "core-values.yaml")}`);
  t.after(() => release("uninstall", "--wait"));
  await quietly(helm("install", "paris", CHART, "--namespace=paris", `--values=${join(import.meta.dirname, "site-values.yaml")}`, "--wait", "--timeout=3m"));
  t.after(() => helm("uninstall", "paris", "--namespace=paris", "--wait"));
  const site = (await plane.api("GET", "/api/v1/namespaces/paris/services/paris-tickwire")).spec.clusterIP;
  const shows = (last, status) =>
    eventually(async () => {
      const quote = await get(site, "/v1/quotes/ACME");
      return assert.deepEqual([quote.last, quote.status], [last, status]) ?? true;
    }, { what: `the site shows ${last} as ${status}`, within: 90_000 });
  const coap = async (address, path, ...args) => {
    const token = await request("-m", "post", "-e", key, `coap+tcp://${address}/login`);
    return request(...args, `coap+tcp://${address}/ps/${path}t=${token}`);
  };

  await t.test("passes `helm test`, and follows the core through a rollout", async () => {
    await quietly(helm("test", "paris", "--namespace=paris"));
    await publish((await united(2))[0], [{ symbol: "ACME", last: "1" }]);
    await shows("1", "ok");
    await market("rollout", "restart", "deployment/quotes-tickwire");
    await market("rollout", "status", "deployment/quotes-tickwire", "--timeout=5m");
    await publish((await united(2))[0], [{ symbol: "ACME", last: "2" }]);
    await shows("2", "ok");
  });

  await t.test("keeps the message of a device while the core is away and its own pod is replaced", async () => {
    await market("scale", "deployment/quotes-tickwire", "--replicas=0");
    await united(0);
    await shows("2", "stale");
    await coap(site, "plant/paris/heat?retain=1&", "-m", "put", "-e", "21.5");
    await replacePods("paris");
    await eventually(() => paris("wait", "--for=condition=Ready", "pod/paris-tickwire-0"), { what: "the site is ready without the core", within: 90_000 });
    await market("scale", "deployment/quotes-tickwire", "--replicas=2");
    const [{ status }] = await united(2);
    await eventually(async () => (await coap(status.podIP, "plant/paris/heat?")) === "21.5", { what: "the core has the message", within: 120_000 });
  });
});

test("the production set-up keeps its delayed prices and its session records", RECORDED, async (t) => {
  await machines();
  const name = "broker";
  const clusterIP = "10.96.0.201";
  const terminal = new Terminal(kubelet, name);
  const database = await startDatabase(t);
  const receiver = Object.assign(await startReceiver(t, ADDRESS), { isUp: true, authorization: "Bearer first" });
  const metrics = new MetricsApi(plane, "tickwire_connections");
  await metrics.start();
  t.after(() => metrics.stop());

  const publicNames = [clusterIP, `quotes-tickwire.${name}.svc`];
  const meshNames = [`quotes-tickwire-headless.${name}.svc`];
  const [tls, mesh, nextTls, nextMesh] = certificates(publicNames, meshNames, publicNames, meshNames);
  const files = {
    ...tls,
    "mesh.crt": mesh["tls.crt"],
    "mesh.key": mesh["tls.key"],
    "database-ca.crt": database.authority,
    "database.url": await database.newPassword(),
    "reports.headers": `Authorization: ${receiver.authorization}`,
    "instruments.csv": `symbol,exchange\n${SYMBOLS.map((symbol) => `${symbol},NYSE\n`).join("")}`,
  };
  for (const [file, content] of Object.entries(files)) writeFileSync(join(terminal.folder, file), content);

  const example = join(CHART, "ci/ha-values.yaml");
  const changes = readValues(join(import.meta.dirname, "production-values.yaml"));
  copyFileSync(example, join(terminal.folder, "values.yaml"));
  terminal.checkOut(ROOT);
  terminal.edit(changes);
  terminal.edit({ config: { sink: readValues(example).config.sink.map((sink) => ({ ...sink, url: receiver.url })) } });
  await namespace(name);
  t.after(() => kubelet.keepLogs(name, join(TOOLS, "../test-logs/production")));
  await terminal.follow(recipe("The production set-up"));
  t.after(() => terminal.run("helm uninstall quotes --wait"));

  const secretPath = (secret) => `/api/v1/namespaces/${name}/secrets/${secret}`;
  const secretOf = async (secret, key) => atob((await plane.api("GET", secretPath(secret))).data[key]);
  const replace = (secret, stringData) => plane.api("PATCH", secretPath(secret), { stringData }, "application/merge-patch+json");
  const running = (count) => united(count, "dns_srv", name);
  const wait = (what, check) => eventually(check, { what, within: 90_000 });

  const delay = parseInt(changes.config.market.delay["*"]) * 1000;
  const service = { ...(await publicService(terminal, clusterIP)), key: await secretOf("tickwire-keys", "publisher") };
  const exchange = new Exchange(service);
  const visitor = new Visitor(service, exchange, delay);
  const customers = new Customers(service, await secretOf("tickwire-tokens", "secret"));
  t.after(() => Promise.all([exchange.stop(), visitor.stop(), customers.stop()]));
  await running(3);
  await wait("the visitor sees delayed prices", () => visitor.checked.ticker > 0);

  /** The sessions that were open around the death of a pod. */
  const excused = new Set();
  const recordsOf = ({ user }) => receiver.rows.filter((row) => row.user === user);
  async function assertRecorded() {
    const ended = customers.sessions.filter((session) => session.to && !excused.has(session));
    const isWhole = (session) => [...new Set(recordsOf(session).map(({ event }) => event))].sort().join() === "end,start";
    const incomplete = () => ended.filter((session) => !isWhole(session)).map((session) => JSON.stringify([session, recordsOf(session)]));
    await eventually(() => incomplete().length === 0, { what: "each session has a start and an end", within: 60_000, detail: () => incomplete().join("\n") });
    assert.notEqual(ended.length, 0);
  }

  await t.test("a rollout loses no session record and no delayed trade", async () => {
    const silent = exchange.silenceSome();
    await terminal.run("kubectl rollout restart deployment/quotes-tickwire && kubectl rollout status deployment/quotes-tickwire --timeout=5m");
    await running(3);
    await assertRecorded();

    // A repair would restore only the close and the bars.
    const delayedTrades = async (symbol) => (await ask(service, `/v1/trades/DELAYED.${symbol}?limit=1000`)).trades.length;
    const counts = silent.map((symbol) => exchange.sent.get(symbol).length);
    await wait("the copies have all trades", async () => assert.deepEqual(await Promise.all(silent.map(delayedTrades)), counts) ?? true);
  });

  await t.test("the autoscaler adds a node and removes one, which loses no session record", async () => {
    const crowd = new Crowd(service, 140);
    try {
      await running(4);
    } finally {
      crowd.leave();
    }
    exchange.silenceSome();
    await running(3);
    await assertRecorded();
  });

  await t.test("a killed pod loses only records of its own sessions", async () => {
    const openAt = ({ metadata }) => customers.sessions.filter((session) => !session.to && recordsOf(session)[0]?.node === metadata.name).length;
    const [victim] = (await nodes(name)).sort((one, other) => openAt(other) - openAt(one));
    await assertRecorded();
    const from = Date.now() - 5000;
    exchange.silenceSome();
    // The grace period ends during `preStop`, so the node gets no signal but SIGKILL.
    await terminal.run(`kubectl delete pod ${victim.metadata.name} --grace-period=1`);
    const to = Date.now();
    await running(3);

    const isElsewhere = (session) => recordsOf(session).some(({ node }) => node !== victim.metadata.name);
    for (const session of customers.sessions) if (session.from < to && session.to > from && !isElsewhere(session)) excused.add(session);
    assert.ok([...excused].some((session) => recordsOf(session).length === 1), "the pod was killed with open sessions");
    await assertRecorded();
  });

  await t.test("all secrets are rotated, which loses no session record", async () => {
    const pods = await running(3);
    const old = { ...service };
    service.key = randomBytes(32).toString("hex");
    customers.secret = randomBytes(32).toString("hex");
    receiver.authorization = "Bearer second";
    await replace("tickwire-keys", { publisher: service.key });
    await replace("tickwire-tokens", { secret: customers.secret });
    await replace("tickwire-reports", { headers: `Authorization: ${receiver.authorization}` });
    await replace("tickwire-store", { url: await database.newPassword() });
    await replace("tickwire-tls", nextTls);
    await replace("tickwire-mesh", nextMesh);
    await database.disconnect();

    const rotatedAt = Date.now();
    const { serialNumber } = new X509Certificate(nextTls["tls.crt"]);
    await wait("the old key is refused", () => ask(old, "/v1/quotes", []).then(() => false, ({ message }) => message.startsWith("401")));
    await wait("new tokens are accepted", () => customers.sessions.at(-1).from > rotatedAt);
    await wait("the new certificate is served", async () => (await servedCertificate(service)).serialNumber === serialNumber);
    await wait("all nodes use the new password", async () => (await database.clients()).length === pods.length);
    await assertRecorded();
    const lives = (list) => list.map(({ metadata, status }) => [metadata.uid, status.containerStatuses[0].restartCount]);
    assert.deepEqual(lives(await running(3)), lives(pods));

    exchange.silenceSome();
    await terminal.follow(recipe("Rotating the cluster secret"));
    await running(3);
    await customers.stop();
    await assertRecorded();
    t.diagnostic(`${customers.sessions.length} sessions, of which ${excused.size} were at the killed pod`);
  });

  await t.test("one delay after the last trade, each delayed close and closed bar equals the live one", async () => {
    await exchange.stop();
    // Bars that end with the next five seconds hold the last trades.
    const until = Math.ceil(exchange.endedAt / 5000) * 5000;
    await wait("the delay has passed", () => Date.now() >= until + delay);
    let differences = [];
    const detail = () => `\n${differences.length} differences:\n${differences.join("\n")}`;
    await eventually(async () => (differences = await exchange.differences(until)).length === 0, { what: "the copies equal their originals", detail });
    t.diagnostic(`${[...exchange.sent.values()].flat().length} trades; compared ${Date.now() - until - delay} ms after they were due`);
  });

  await t.test("the visitor has seen no price early", () => {
    t.diagnostic(`checked: ${JSON.stringify(visitor.checked)}`);
    assert.deepEqual(visitor.leaks, []);
    assert.ok(Object.values(visitor.checked).every((count) => count > 100));
  });
});
