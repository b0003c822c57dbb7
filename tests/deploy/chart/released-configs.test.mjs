// Every configuration in the repository at the last release has the same effective settings with that release and with the current version.
// TEST_RELEASE selects an earlier release instead.
import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, dirname, join, relative } from "node:path";
import test, { after } from "node:test";
import { parse } from "yaml";
import { prepare } from "./container.mjs";
import { ROOT, TOOLS, build, podsOf, render, renderChart } from "./manifests.mjs";
import { secrets } from "./secrets.mjs";

const versions = readFileSync(join(ROOT, "tests/compat/versions.toml"), "utf8");
const releases = [...versions.matchAll(/^name = "(.+)"\ncommit = "(.+)"/gm)];
const release = process.env.TEST_RELEASE ?? releases.at(-1)[1];
const [, , commit] = releases.find(([, name]) => name === release);
const RELEASED_BINARY = join(TOOLS, "../versions", release, "tickwire");

const folder = mkdtempSync(join(tmpdir(), "tickwire-released-"));
after(() => rmSync(folder, { recursive: true }));

const source = join(folder, "source");
mkdirSync(source);
const archive = execFileSync("git", ["archive", commit, "--", "*.toml", "*.md", "*.yaml", "deploy/helm"], { cwd: ROOT, maxBuffer: 1 << 28 });
execFileSync("tar", ["-x", "-C", source], { input: archive });
const paths = execFileSync("git", ["ls-tree", "-r", "--name-only", commit], { cwd: ROOT, encoding: "utf8" }).split("\n");
const read = (path) => readFileSync(join(source, path), "utf8");

function pathsLike(pattern) {
  const found = paths.filter((path) => pattern.test(path));
  assert.notEqual(found.length, 0, `${release} has no file like ${pattern}`);
  return found;
}

const blocksOf = (page, language) => read(page).split(`\`\`\`${language}\n`).slice(1).map((rest) => rest.split("```")[0]);

const print = (binary, { args, env = {} }) => spawnSync(binary, ["config", "print", "--json", ...args], { cwd: folder, env, encoding: "utf8" });

function settingsOf(binary, name, command) {
  const { status, stdout, stderr, error } = print(binary, command);
  assert.equal(status, 0, `${binary} with ${name}: ${error ?? stderr}`);
  return JSON.parse(stdout);
}

/** A later version may print new settings, but no further entries of a list, such as a channel rule. */
function assertSameSettings(name, command, expected = settingsOf(RELEASED_BINARY, name, command)) {
  const actual = settingsOf(process.env.TICKWIRE_BIN, name, command);
  const known = new Set(expected.map(({ key }) => key));
  const summary = (settings) => ({
    name,
    values: Object.fromEntries(settings.filter(({ key }) => known.has(key)).map(({ key, value }) => [key, value])),
    listEntries: new Set(settings.flatMap(({ key }) => key.match(/^.*\]/) ?? [])),
  });
  assert.deepEqual(summary(actual), summary(expected));
}

const MARKET = { dataTimeZone: "UTC", exchangeTimeZone: "UTC", monday: [{ start: "09:00:00", end: "17:00:00", state: "market" }] };

/** The contents of the files that configurations name, by file name. All others are secrets. */
const CONTENTS = [
  [/^cert$|\.crt$/, secrets.public["tls.crt"]],
  [/^feed\.key$/, "an-api-key-of-thirty-two-bytes-or-more"],
  [/^key$|\.key$/, secrets.public["tls.key"]],
  [/^instruments/, "symbol\nACME\n"],
  [/^market-hours/, JSON.stringify({ entries: { "Forex-oanda-[*]": MARKET, "Future-cme-[*]": MARKET, "Equity-usa-[*]": MARKET } })],
  [/^headers$/, "name: value"],
  [/^url$/, "http://127.0.0.1:1"],
  [/^store$/, "postgres://127.0.0.1:1/tickwire"],
  [/^cache$/, "redis://127.0.0.1:1"],
];

function supplyFile(path) {
  const name = basename(path);
  const [, content] = CONTENTS.find(([pattern]) => pattern.test(name)) ?? [];
  writeFileSync(join(folder, name), content ?? createHash("sha256").update(name).digest("hex"));
  return join(folder, name);
}

/** Writes a configuration with the files that it reads, and returns the arguments that load it. */
function commandFor(toml) {
  const file = join(folder, "tickwire.toml");
  const inputs =
    /(?<=(?<!path) = ")((\/run\/secrets|\/etc\/tickwire|DIR)\/[^"]+|[^"]+\.secret|feed\.key|instruments\.csv)(?=")/g;
  writeFileSync(file, toml.replaceAll(inputs, supplyFile));
  return { args: ["--config", file] };
}

/** The arguments and the environment of each kind of node. */
async function commandsOfPods(objects) {
  const commands = [];
  for (const pod of podsOf(objects.filter(({ kind }) => kind !== "Pod"))) {
    const { args, env } = await prepare({ ...pod, address: "10.0.0.1", root: join(folder, "pods", pod.metadata.name) }, objects, secrets);
    commands.push({ args: args.slice(1), env });
  }
  assert.notEqual(commands.length, 0);
  return commands;
}

test(`the configuration files of ${release} keep their settings`, () => {
  assertSameSettings("no file", { args: [] });
  for (const path of [/^config\/.*\.toml$/, /^examples\/.*\/tickwire\.toml$/, /^crates\/server\/src\/config\/.*\.toml$/].flatMap(pathsLike)) {
    assertSameSettings(path, commandFor(read(path)));
  }
});

test(`the plain manifests of ${release} keep their settings`, async () => {
  for (const path of pathsLike(/^k8s\/.*\/kustomization\.yaml$/)) {
    for (const command of await commandsOfPods(build(relative("k8s", dirname(path)), source))) assertSameSettings(path, command);
  }
});

test(`the chart values of ${release} keep their settings, with its chart and with the current one`, async () => {
  const examples = pathsLike(/^deploy\/helm\/tickwire\/ci\//).map(read);
  for (const values of [...examples, ...blocksOf("docs/kubernetes.md", "yaml test")]) {
    const file = join(folder, "values.yaml");
    writeFileSync(file, values);
    const secret = parse(values).edge ? [] : ["--set=cluster.existingSecret=tickwire-cluster"];
    // Both charts write to the same paths, which are part of the settings.
    const released = await commandsOfPods(renderChart(join(source, "deploy/helm/tickwire"), file, ...secret));
    const expected = released.map((command) => settingsOf(RELEASED_BINARY, values, command));
    for (const [index, command] of released.entries()) assertSameSettings(values, command, expected[index]);
    const current = await commandsOfPods(render(file, ...secret));
    const { replicas = 3, autoscaling: { enabled, minReplicas = 3 } = {} } = parse(values);
    for (const [index, settings] of expected.entries()) {
      // The one intended difference: the chart of 0.5.0 left this setting unset.
      const expect = settings.find(({ key }) => key === "cluster.expect");
      if (release === "0.5.0" && current[index].env.TICKWIRE_CLUSTER__EXPECT_FILE) {
        expect.value ??= enabled ? minReplicas : replicas;
      }
      assertSameSettings(values, current[index], settings);
    }
  }
});

/** What the manual leaves out before a block that shows only a part of a configuration. */
const CONTEXTS = [
  "",
  'tick_log.path = "ticks"\n',
  '[store]\nkind = "postgres"\nurl_file = "/run/secrets/store"\n',
  '[[feed]]\nkind = "kafka"\nservers = ["127.0.0.1:1"]\ntopics = ["quotes"]\n',
  'tick_log.path = "ticks"\nauth.anonymous.read = false\n',
];

test(`the configurations in the manual of ${release} keep their settings`, () => {
  const refused = new Set();
  // The reference of the settings shows default.toml key by key, without its sections. The first test loads that file.
  for (const page of pathsLike(/\.md$/).filter((page) => page !== "docs/settings.md")) {
    for (const block of blocksOf(page, "toml")) {
      const context = CONTEXTS.find((context) => print(RELEASED_BINARY, commandFor(context + block)).status === 0);
      if (context === undefined) refused.add(page);
      else assertSameSettings(`${page}: ${block}`, commandFor(context + block));
    }
  }
  // These pages also have profiles of venues, alternatives for one key, or settings that only a program with custom code accepts.
  assert.deepEqual([...refused], ["book-inputs", "own-ports", "profiles", "sources"].map((name) => `docs/${name}.md`));
});
