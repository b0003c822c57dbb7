// Runs the pods of the chart and of the plain manifests in network namespaces with DNS, and checks them with `helm test`.
import assert from "node:assert/strict";
import { join } from "node:path";
import test from "node:test";
import { certificate } from "../../support/js/certificate.mjs";
import { eventually, same, until } from "../../support/js/eventually.mjs";
import { Machine } from "./machine.mjs";
import { CHART, build, podsOf, render } from "./manifests.mjs";
import { secrets as examples } from "./secrets.mjs";

const skip = process.getuid() !== 0 && "only root may make network namespaces";
const secret = (byte) => byte.repeat(64);

/** Runs a release with this number of nodes. `check` gets the running pods. */
async function release(objects, secrets, replicas, check) {
  const machine = new Machine(objects, secrets);
  try {
    const [template, ...others] = podsOf(objects);
    const nodes = await machine.deploy(template, replicas);
    await check(machine, nodes, others);
  } finally {
    await machine.stop();
  }
}

function readyMembers(machine, node) {
  const metrics = machine.get(node, { port: "admin", path: "/metrics" });
  return Number(/^tickwire_cluster_members\{state="ready"\} (\d+)$/m.exec(metrics)[1]);
}

// `make test-kubernetes` runs these values with their database and their sink.
test("three nodes of the production values form a cluster, and one shuts down in order", { skip }, async () => {
  const objects = render(join(CHART, "ci/ha-values.yaml"), "--set=store.kind=none,store.existingSecret=,config.store=null,config.sink=null");
  await release(objects, examples, 3, async (machine, nodes, [checker]) => {
    const { code, output } = await machine.run(checker);
    assert.equal(code, 0, output);
    assert.match(output, /ok {2}cluster +3 nodes are ready, 3 expected\nok {2}join .+\nok {2}publish .+\nok {2}update /);
    assert.equal(await machine.end(nodes[0]), 0);
    machine.get(nodes[1], nodes[1].spec.containers[0].readinessProbe.httpGet);
  });
});

test("the default release has no key, closes its admin port, and passes `helm test`", { skip }, async () => {
  await release(render(join(CHART, "ci/default-values.yaml")), examples, 3, async (machine, [node], [checker]) => {
    const { code, output } = await machine.run(checker);
    assert.equal(code, 0, output);
    assert.match(output, /ok {2}cluster +3 nodes are ready, 3 expected/);
    assert.throws(() => machine.get(node, { port: "admin", path: "/cluster" }), /error: 40[13]/);
  });
});

test("nodes with mutual TLS accept one common name", { skip }, async () => {
  const objects = render(join(CHART, "ci/tls-values.yaml"));
  const { spec } = objects.find(({ kind }) => kind === "Certificate");
  const secrets = {
    "tickwire-cluster": { secret: secret("a") },
    "tickwire-keys": { "pricing-engine": secret("b") },
    [spec.secretName]: certificate(...spec.dnsNames),
    "quotes-example-com": certificate("quotes.example.com", "quotes-tickwire.market.svc"),
    "devices-authority": certificate("device-1"),
  };
  await release(objects, secrets, 3, async (machine, _, [checker]) => {
    const { code, output } = await machine.run(checker);
    assert.equal(code, 0, output);
  });
});

test("nodes with volumes know the last values after a restart of all nodes", { skip }, async () => {
  await release(render(join(CHART, "ci/store-values.yaml")), examples, 3, async (machine, nodes, [checker]) => {
    const { code, output } = await machine.run(checker);
    assert.equal(code, 0, output);
    const value = (node) => JSON.parse(machine.get(node, { port: "http", path: "/v1/quotes/TICKWIRE.CHECK" }));
    const { last } = value(nodes[0]);
    assert.ok(last);
    assert.deepEqual(await Promise.all(nodes.map((node) => machine.end(node))), [0, 0, 0]);
    await machine.start(nodes);
    for (const node of nodes) await same(`the last value at ${node.name}`, () => value(node).last, last);
  });
});

test("a site serves the values of its core, and restarts from its volume without the core", { skip }, async () => {
  const core = render(join(CHART, "ci/core-values.yaml"), "--set=replicas=1");
  const site = render(join(CHART, "ci/site-values.yaml"), "--set=nameOverride=site,edge.core={https://quotes-tickwire.market.svc:4001}");
  const tls = certificate("quotes-tickwire.market.svc");
  const secrets = {
    "tickwire-cluster": { secret: secret("a") },
    "tickwire-keys": { publisher: secret("b") },
    "site-keys": { paris: secret("c") },
    "quotes-example-com": tls,
    "tickwire-site": { key: secret("c") },
    "core-authority": { "ca.crt": tls["ca.crt"] },
  };
  await release([...core, ...site], secrets, 1, async (machine, [node]) => {
    const get = (pod, port, path) => machine.get(pod, { port, path });
    const [template, siteChecker] = podsOf(site);
    const [edge] = await machine.deploy(template, 1);
    for (const checker of [podsOf(core)[1], siteChecker]) {
      const { code, output } = await machine.run(checker);
      assert.equal(code, 0, output);
    }
    await eventually(() => JSON.parse(get(edge, "http", "/v1/quotes/TICKWIRE.CHECK")).last, { what: "the site has the quote of the core's test" });
    assert.match(get(node, "admin", "/metrics"), /^tickwire_site_links\{site="paris"\} 1$/m);

    assert.deepEqual(await Promise.all([machine.end(node), machine.end(edge)]), [0, 0]);
    await machine.start([edge]);
    assert.match(get(edge, "admin", "/readyz?verbose"), /the link is down/);
  });
});

test("the minimal release needs no secret and serves prices", { skip }, async () => {
  await release(render(join(CHART, "ci/minimal-values.yaml")), {}, 1, async (machine, [node], [checker]) => {
    const { code, output } = await machine.run(checker);
    assert.equal(code, 0, output);
    await until("simulated prices", () => /"source":"simulated"/.test(machine.get(node, { port: "http", path: "/v1/quotes" })));
  });
});

test("the plain manifests for production form a cluster", { skip }, async () => {
  await release(build("overlays/prod"), examples, 3, async (machine, [node]) => {
    await same("the ready members", () => readyMembers(machine, node), 3);
  });
});

test("the locked manifests form a cluster with TLS, and show no price without a token", { skip }, async () => {
  // No database answers here. The nodes must not wait for one.
  const store = { ...examples["tickwire-store"], url: "postgres://tickwire@127.0.0.1:1/tickwire" };
  await release(build("overlays/locked"), { ...examples, "tickwire-store": store }, 3, async (machine, [node]) => {
    await same("the ready members", () => readyMembers(machine, node), 3);
    assert.match(machine.get(node, { port: "admin", path: "/metrics" }), /^tickwire_store_up 0$/m);
    assert.throws(() => machine.get(node, { port: "http", path: "/v1/quotes" }), /error: 401/);
  });
});

test("the plain manifests for development serve prices", { skip }, async () => {
  await release(build("overlays/dev"), {}, 1, async (machine, [node]) => {
    await until("simulated prices", () => /"source":"simulated"/.test(machine.get(node, { port: "http", path: "/v1/quotes" })));
  });
});
