// Checks the chart and the plain manifests without running them: with the schemas of Kubernetes, its security standard, and the server itself.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { cpSync, mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import test from "node:test";
import { parse } from "yaml";
import { prepare } from "./container.mjs";
import { CHART, ROOT, TOOLS, build, complaints, podsOf, render, tool } from "./manifests.mjs";
import { RECIPES } from "./manual.mjs";
import { secrets } from "./secrets.mjs";

const FOLDERS = ["base", ...readdirSync(join(ROOT, "k8s/overlays")).map((name) => `overlays/${name}`)];

const read = (...path) => readFileSync(join(CHART, ...path), "utf8");

/** Violations of the security standard "restricted", except for those of init containers and sidecars from other projects. */
function restricted(objects) {
  const pods = podsOf(objects).map(({ metadata, spec }) => ({ metadata, spec: { ...spec, initContainers: [], containers: spec.containers.slice(0, 1) } }));
  const { stdout, status, stderr } = spawnSync(join(TOOLS, "restricted"), { input: JSON.stringify(pods), encoding: "utf8" });
  assert.equal(status, 0, stderr);
  return stdout;
}

/** Lets the server check the configuration of all nodes. */
async function checkConfigurations(objects) {
  for (const pod of podsOf(objects.filter(({ kind }) => kind !== "Pod"))) {
    const root = mkdtempSync(join(tmpdir(), "tickwire-pod-"));
    const { args, env } = await prepare({ ...pod, address: "10.0.0.1", root }, objects, secrets);
    assert.equal(args[0], "serve");
    const { status, stderr } = spawnSync(process.env.TICKWIRE_BIN, ["config", "check", ...args.slice(1)], { env, encoding: "utf8" });
    rmSync(root, { recursive: true });
    assert.equal(status, 0, `${pod.metadata.name}: ${stderr}`);
  }
}

/** Kubernetes never updates these mounts, so a key that is revoked in its Secret would stay valid. */
const frozenMounts = (objects) => podsOf(objects).flatMap(({ spec }) => spec.containers[0].volumeMounts ?? []).filter((mount) => mount.subPath ?? mount.subPathExpr);

async function good(objects) {
  assert.deepEqual(frozenMounts(objects), []);
  assert.deepEqual(complaints(objects), []);
  assert.equal(restricted(objects), "");
  await checkConfigurations(objects);
}

for (const file of readdirSync(join(CHART, "ci"))) {
  test(`the chart with ${file} is valid for Kubernetes and the server`, async () => {
    tool("helm", "lint", "--strict", CHART, `--values=${join(CHART, "ci", file)}`);
    await good(render(join(CHART, "ci", file)));
  });
}

for (const folder of FOLDERS) {
  test(`k8s/${folder} is valid for Kubernetes and the server`, () => good(build(folder)));
}

test("a site with several nodes and no volume is valid for Kubernetes and the server", () => {
  return good(render(join(CHART, "ci/site-values.yaml"), "--set=edge.volume.enabled=false,autoscaling.enabled=true,canary.replicas=1"));
});

test("the production values with the live feed allow the port of its exchange", async () => {
  const objects = render(join(CHART, "ci/ha-values.yaml"), `--values=${join(CHART, "examples/live-feed-values.yaml")}`);
  await good(objects);
  const [{ profile }] = parse(read("examples/live-feed-values.yaml")).config.feed;
  const [, url] = spawnSync(process.env.TICKWIRE_BIN, ["feed", "show", profile], { encoding: "utf8" }).stdout.match(/^url = "(wss:.*)"/m);
  const { egress } = objects.find(({ kind }) => kind === "NetworkPolicy").spec;
  const toInternet = egress.find(({ to }) => to?.[0].ipBlock?.cidr === "0.0.0.0/0");
  assert.deepEqual(toInternet.ports, [{ port: Number(new URL(url).port || 443), protocol: "TCP" }]);
  const [toDatabase] = parse(read("ci/ha-values.yaml")).networkPolicy.extraEgress;
  assert.deepEqual(egress.at(-2), toDatabase);
});

test("the values in docs/kubernetes.md are valid", async () => {
  const blocks = [...RECIPES.values()].flat().flatMap(({ values }) => values ?? []);
  assert.notEqual(blocks.length, 0);
  const folder = mkdtempSync(join(tmpdir(), "tickwire-values-"));
  for (const block of blocks) {
    writeFileSync(join(folder, "values.yaml"), JSON.stringify(block));
    const secret = block.edge ? [] : ["--set=cluster.existingSecret=tickwire-cluster"];
    // The blocks are merged into the values of "Install", which have a store.
    const store = block.edge || block.store ? [] : ["--set=store.kind=embedded"];
    await good(render(join(folder, "values.yaml"), ...secret, ...store));
  }
  rmSync(folder, { recursive: true });
});

test("each `helm upgrade` in the manual takes all values from the file, and is on the page whose recipes are tested", () => {
  for (const page of readdirSync(join(ROOT, "docs"), { recursive: true }).filter((path) => path.endsWith(".md"))) {
    for (const command of readFileSync(join(ROOT, "docs", page), "utf8").match(/helm upgrade \w.*/g) ?? []) {
      assert.match(`${page}: ${command}`, /^kubernetes\.md: helm upgrade quotes \S+ --values values\.yaml( --wait)?( &&)?$/);
    }
  }
});

test("nodes expect the number of replicas, unless the values decide otherwise", async (t) => {
  const root = mkdtempSync(join(tmpdir(), "tickwire-pod-"));
  t.after(() => rmSync(root, { recursive: true }));
  for (const [values, ...expected] of [
    ["replicas=5,canary.replicas=2", 5, 5],
    ["autoscaling.enabled=true,autoscaling.minReplicas=4,store.kind=none", 4],
    ["autoscaling.enabled=true,store.kind=embedded", null],
    ["replicas=1,cluster.enabled=false", null],
    ["config.cluster.expect=2,config.cluster.require=true", 2],
    ["config.cluster.require=true", "needs cluster.expect"],
    ["canary.replicas=1,canary.config.cluster.expect=2", 3, 2],
    ["extraEnv[0].name=TICKWIRE_CLUSTER__EXPECT,extraEnv[0].value=2", 2],
  ]) {
    const objects = render(join(CHART, "ci/default-values.yaml"), `${values.startsWith("extraEnv") ? "--set-string" : "--set"}=${values}`);
    const found = [];
    for (const pod of podsOf(objects.filter(({ kind }) => kind !== "Pod"))) {
      const { args, env } = await prepare({ ...pod, address: "10.0.0.1", root }, objects, secrets);
      const { stdout, stderr } = spawnSync(process.env.TICKWIRE_BIN, ["config", "print", "--json", ...args.slice(1)], { env, encoding: "utf8" });
      found.push(stderr.match(/needs cluster\.expect/)?.[0] ?? JSON.parse(stdout).find(({ key }) => key === "cluster.expect").value);
    }
    assert.deepEqual({ values, found }, { values, found: expected });
  }
});

test("a parent chart can let OpenShift choose the user ids", (t) => {
  const parent = mkdtempSync(join(tmpdir(), "tickwire-parent-"));
  t.after(() => rmSync(parent, { recursive: true }));
  cpSync(CHART, join(parent, "charts/tickwire"), { recursive: true });
  writeFileSync(join(parent, "Chart.yaml"), "{apiVersion: v2, name: parent, version: 1.0.0, dependencies: [{name: tickwire, version: '*'}]}");
  writeFileSync(join(parent, "values.yaml"), "tickwire: {openShift: true, store: {kind: none}, cluster: {existingSecret: tickwire-cluster}}");
  const manifests = tool("helm", "template", "quotes", parent);
  assert.match(manifests, /runAsNonRoot: true/);
  assert.doesNotMatch(manifests, /runAsUser|runAsGroup|fsGroup/);
});

test("the plain manifests and the chart have the same pods", () => {
  // An overlay has the expected number of nodes and the store in its configuration file.
  const [ours] = podsOf(render(join(CHART, "ci/default-values.yaml"), "--set=fullnameOverride=tickwire,config.cluster.expect=3"));
  const [container] = ours.spec.containers;
  container.env = container.env.filter(({ name }) => !name.startsWith("TICKWIRE_STORE__"));
  const [plain] = podsOf(build("base"));
  // Kustomize adds a hash to the name of a ConfigMap. The release has a service account and another name.
  const alike = ({ serviceAccountName, ...spec }) =>
    JSON.parse(JSON.stringify(spec).replaceAll(/"tickwire-[0-9a-z]{10}"/g, '"tickwire"').replaceAll(/("app.kubernetes.io\/instance"):"quotes"/g, '$1:"tickwire"'));
  assert.deepEqual(alike(plain.spec), alike(ours.spec));
});

test("no plain manifest runs without a store, or keeps it in a directory that ends with the pod", async (t) => {
  const root = mkdtempSync(join(tmpdir(), "tickwire-pod-"));
  t.after(() => rmSync(root, { recursive: true }));
  for (const folder of FOLDERS) {
    const objects = build(folder);
    const [pod] = podsOf(objects);
    const { args, env } = await prepare({ ...pod, address: "10.0.0.1", root }, objects, secrets);
    const { stdout } = spawnSync(process.env.TICKWIRE_BIN, ["config", "print", "--json", ...args.slice(1)], { env, encoding: "utf8" });
    const settings = Object.fromEntries(JSON.parse(stdout).map(({ key, value }) => [key, value]));

    const mount = pod.spec.containers[0].volumeMounts.find(({ mountPath }) => join(root, mountPath) === settings["store.path"]);
    const hasClaim = pod.spec.volumes.some(({ name, persistentVolumeClaim }) => name === mount?.name && persistentVolumeClaim);
    assert.ok(settings["store.kind"] === "postgres" || hasClaim, folder);
  }
});

test("a canary or another number of replicas does not change the existing pods", () => {
  const pod = (...args) => podsOf(render(join(CHART, "ci/default-values.yaml"), ...args))[0];
  assert.deepEqual(pod("--set=canary.replicas=1,canary.image.tag=9.9.9"), pod());
  assert.deepEqual(pod("--set=replicas=5"), pod());
});

test("KEDA counts exactly the pods of the nodes, also with long names", () => {
  // Kubernetes shortens the part of the name before the last five characters.
  const podOf = (deployment) => `${`${deployment}-7c5d8f9b64-`.slice(0, 58)}x2z9k`;
  for (const length of [15, 46, 47, 48, 53, 54]) {
    const name = "q".repeat(length);
    const others = [`${name}-canary`, `${name.slice(0, 50)}-two`];
    const objects = render(join(CHART, "ci/everything-values.yaml"), `--set=fullnameOverride=${name}`);
    const [{ metadata }] = objects.find(({ kind }) => kind === "ScaledObject").spec.triggers;
    const [, pods] = /pod=~"(.+?)"/.exec(metadata.query);
    assert.deepEqual([name, ...others].filter((deployment) => new RegExp(`^(?:${pods})$`).test(podOf(deployment))), [name], `${length}`);
  }
  const objects = render(join(CHART, "ci/everything-values.yaml"), "--set=store.kind=embedded,store.existingSecret=");
  const [{ metadata }] = objects.find(({ kind }) => kind === "ScaledObject").spec.triggers;
  const [, pods] = /pod=~"(.+?)"/.exec(metadata.query);
  assert.deepEqual(["quotes-0", "quotes-12", "quotes-canary-0", "quotes-2-0"].filter((pod) => new RegExp(`^(?:${pods})$`).test(pod)), ["quotes-0", "quotes-12"]);
});

test("the chart and the plain manifests have the same version as the server", () => {
  const [, version] = readFileSync(join(ROOT, "Cargo.toml"), "utf8").match(/^version = "(.+)"/m);
  const chart = parse(read("Chart.yaml"));
  assert.deepEqual([chart.version, chart.appVersion], [version, version]);
  for (const folder of FOLDERS) {
    const [{ spec }] = podsOf(build(folder));
    assert.equal(spec.containers[0].image, `tickwire:${version}`, folder);
  }
});

test("the chart refuses versions of Kubernetes that cannot shut down nodes in order", () => {
  assert.throws(() => render(join(CHART, "ci/default-values.yaml"), "--kube-version=1.29.0"), /requires kubeVersion/);
});

test("the schema contains exactly the values of the chart", () => {
  const schema = JSON.parse(read("values.schema.json"));
  const compare = (path, values, { $ref, properties = schema.$defs[$ref?.split("/").at(-1)]?.properties }) => {
    if (!properties || Object.keys(values).length === 0) return;
    const known = Object.keys(properties).filter((key) => path || key !== "enabled");
    assert.deepEqual(known.sort(), Object.keys(values).sort(), path || "values");
    for (const key of known) compare(`${path}${key}.`, values[key] ?? {}, properties[key]);
  };
  compare("", parse(read("values.yaml")), schema);
});

test("a value that is set to null is either refused or not needed", () => {
  const isTable = (value) => value && typeof value === "object" && !Array.isArray(value);
  const keysOf = (values, above = []) => Object.entries(values).flatMap(([key, value]) => [[...above, key], ...(isTable(value) ? keysOf(value, [...above, key]) : [])]);
  const folder = mkdtempSync(join(tmpdir(), "tickwire-values-"));
  const without = (path) => {
    writeFileSync(join(folder, "values.yaml"), JSON.stringify(path.reduceRight((below, key) => ({ [key]: below }), null)));
    try {
      return render(join(CHART, "ci/everything-values.yaml"), `--values=${join(folder, "values.yaml")}`);
    } catch (error) {
      // The schema refuses it, or the checks at the beginning of the first template.
      assert.match(error.stderr, /missing propert|nodes\.yaml:1:/, path.join("."));
      return [];
    }
  };
  const seen = new Set();
  for (const path of keysOf(parse(read("values.yaml")))) {
    const objects = without(path).map((object) => JSON.stringify(object));
    assert.doesNotMatch(objects.join(), /no value|%!/, path.join("."));
    for (const object of objects) seen.add(object);
  }
  assert.deepEqual(complaints([...seen].map((object) => JSON.parse(object))).filter((line) => line.includes("got null")), []);
  rmSync(folder, { recursive: true });
});

test("each alert links to its section of the runbook, and is otherwise unchanged", () => {
  const url = "https://docs.example.com/runbook.md";
  const rulesWith = (...args) => render(join(CHART, "ci/ha-values.yaml"), ...args).find(({ kind }) => kind === "PrometheusRule").spec.groups.flatMap(({ rules }) => rules);
  const headings = readFileSync(join(ROOT, "docs/runbook.md"), "utf8").match(/(?<=^## ).*/gm);
  const linked = rulesWith(`--set=prometheusRule.runbookUrl=${url}`);
  const links = new Map(linked.filter(({ alert }) => alert).map(({ annotations }) => [annotations.runbook, annotations.runbook_url]));
  assert.equal(links.get("Clients are told `slow_consumer`, or updates are merged"), `${url}#clients-are-told-slow_consumer-or-updates-are-merged`);
  for (const [heading, link] of links) {
    assert.ok(headings.includes(heading), heading);
    assert.equal(link, `${url}#${heading.toLowerCase().replaceAll(/[^\w -]/g, "").replaceAll(" ", "-")}`);
  }
  for (const { annotations } of linked) delete annotations?.runbook_url;
  assert.deepEqual(linked, rulesWith());
});

test("the values for production route sockets and gRPC through a Gateway", () => {
  const kinds = render(join(CHART, "ci/ha-values.yaml")).map(({ kind }) => kind);
  assert.deepEqual(kinds.filter((kind) => /Route|Ingress/.test(kind)).sort(), ["GRPCRoute", "HTTPRoute"]);
});

test("the README lists the current values", () => {
  const fresh = tool("helm-docs", `--chart-search-root=${CHART}`, "--dry-run", "--sort-values-order=file", "--log-level=error");
  assert.equal(read("README.md").trim(), fresh.trim(), "run `make chart`");
});

test("the unit tests of the chart pass", () => {
  const { status, stdout, stderr } = spawnSync(join(TOOLS, "helm-unittest"), ["--strict", "--file=tests/*_test.yaml", CHART], { encoding: "utf8" });
  assert.equal(status, 0, stdout + stderr);
});
