// Every configuration in the repository at the last release either keeps its settings, apart from the defaults that the changelog lists, or is refused
// with a message that names its upgrade step.
import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, dirname, join, relative } from "node:path";
import test, { after } from "node:test";
import { parse } from "yaml";
import { prepare } from "./container.mjs";
import { CHART, ROOT, TOOLS, build, podsOf, render, renderChart } from "./manifests.mjs";
import { secrets } from "./secrets.mjs";

const versions = readFileSync(join(ROOT, "tests/compat/versions.toml"), "utf8");
const [, release, commit] = [...versions.matchAll(/^name = "(.+)"\ncommit = "(.+)"/gm)].at(-1);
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

const STEPS = ["docs/upgrades.md", `from-${release.replaceAll(".", "")}`].join("#");
const CHANGES = readFileSync(join(ROOT, "CHANGELOG.md"), "utf8").split(`\n## ${release}`)[0];

/** A refusal either links to the steps, or names the setting that the file must now state. */
const namesStep = (message) => message.includes(STEPS) || /(topics\.built_in|sessions\.count|jwt\.issuer|jwt\.audience)\b.* is missing/.test(message);

/** These defaults follow `auth.anonymous.read`, or belong to the built-in rules. */
const isDerived = (key) => /^(books\.join|channel\[\d+\]\.\w+)$/.test(key);

function assertSameSettings(name, command, expected = settingsOf(RELEASED_BINARY, name, command)) {
  const actual = new Map(settingsOf(process.env.TICKWIRE_BIN, name, command).map((setting) => [setting.key, setting]));
  const isAnnounced = (key) => isDerived(key) || CHANGES.includes(key.replace(/^.*\]\./, ""));
  const mayDiffer = (key) => (actual.get(key)?.source ?? "default") === "default" && isAnnounced(key);

  const kept = expected.filter(({ key }) => !mayDiffer(key));
  const valuesIn = (find) => ({ name, values: Object.fromEntries(kept.map((setting) => [setting.key, find(setting)?.value])) });
  assert.deepEqual(valuesIn(({ key }) => actual.get(key)), valuesIn((setting) => setting));
}

/** Returns whether the current version accepts the configuration. */
function assertSameOrRefused(name, command) {
  const { status, stdout, stderr } = print(process.env.TICKWIRE_BIN, command);
  if (status === 0) assertSameSettings(name, command);
  else assert.ok(namesStep(stdout + stderr), `${name}: ${stdout}${stderr}`);
  return status === 0;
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
  [/^cache$/, "rediss://127.0.0.1:1"],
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
  // The address of a store must fit its kind.
  const fitted = toml.includes('kind = "redis"') ? toml.replace("/run/secrets/store", "/run/secrets/cache") : toml;
  writeFileSync(file, fitted.replaceAll(inputs, supplyFile));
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

test(`the configuration files of ${release} keep their settings, or name their step`, () => {
  assertSameSettings("no file", { args: [] });
  for (const path of [/^config\/.*\.toml$/, /^examples\/.*\/tickwire\.toml$/, /^crates\/server\/src\/config\/.*\.toml$/].flatMap(pathsLike)) {
    const isAccepted = assertSameOrRefused(path, commandFor(read(path)));
    assert.ok(isAccepted || !path.startsWith("config/"), path);
  }
});

test(`the plain manifests of ${release} keep their settings`, async () => {
  for (const path of pathsLike(/^k8s\/.*\/kustomization\.yaml$/)) {
    for (const command of await commandsOfPods(build(relative("k8s", dirname(path)), source))) assertSameSettings(path, command);
  }
});

const RELEASED_CHART = join(source, "deploy/helm/tickwire");

/** What an operator adds to keep a release as it is, by the words of the refusal that asks for it. */
const CHOICES = [
  [/set store\.kind/, "--set=store.kind=none"],
  [/temporaryLogs: true/, "--set=temporaryLogs=true"],
];

/** Renders the current chart, and makes each choice that it asks for. */
function renderWithChoices(file, args) {
  try {
    return render(file, ...args);
  } catch ({ stderr }) {
    const [, choice] = CHOICES.find(([words]) => words.test(stderr)) ?? [];
    assert.ok(stderr.includes(STEPS) && choice && !args.includes(choice), stderr);
    return renderWithChoices(file, [...args, choice]);
  }
}

/** An upgrade fails if it changes one of these fields, or replaces all nodes at once. */
const fixedFields = (objects) =>
  objects.filter(({ spec }) => spec?.template).map(({ kind, metadata: { name }, spec: { selector, serviceName, podManagementPolicy, volumeClaimTemplates } }) => {
    return { kind, name, selector, serviceName, podManagementPolicy, volumeClaimTemplates };
  });

test(`the chart values of ${release} keep their settings and their workloads, after the choices that Helm asks for`, async () => {
  const examples = pathsLike(/^deploy\/helm\/tickwire\/ci\//).map(read);
  for (const values of [...examples, ...blocksOf("docs/kubernetes.md", "yaml test")]) {
    const file = join(folder, "values.yaml");
    writeFileSync(file, values);
    const secret = parse(values).edge ? [] : ["--set=cluster.existingSecret=tickwire-cluster"];

    // Both charts write to the same paths, which are part of the settings.
    const before = renderChart(RELEASED_CHART, file, ...secret);
    const released = await commandsOfPods(before);
    const expected = released.map((command) => settingsOf(RELEASED_BINARY, values, command));
    for (const [index, command] of released.entries()) assertSameSettings(values, command, expected[index]);

    const upgraded = renderWithChoices(file, secret);
    assert.deepEqual(fixedFields(upgraded), fixedFields(before), values);
    for (const [index, command] of (await commandsOfPods(upgraded)).entries()) {
      assertSameSettings(values, command, expected[index]);
      // Old pods read the new file during a rollout, and a release can pin its image.
      settingsOf(RELEASED_BINARY, values, command);
    }
  }
});

test(`\`--reuse-values\` does not take the missing store of ${release} for a choice`, () => {
  // That flag replaces the defaults of the new chart with those of the installed one.
  const chart = join(folder, "reused");
  cpSync(CHART, chart, { recursive: true });
  cpSync(join(RELEASED_CHART, "values.yaml"), join(chart, "values.yaml"));
  const upgrade = (example) => renderChart(chart, join(RELEASED_CHART, `ci/${example}-values.yaml`));

  assert.throws(() => upgrade("default"), ({ stderr }) => stderr.includes("--reset-then-reuse-values") && stderr.includes(STEPS));
  for (const example of ["store", "site"]) assert.notEqual(podsOf(upgrade(example)).length, 0);
});

/** What the manual leaves out before a block that shows only a part of a configuration. */
const CONTEXTS = [
  "",
  'tick_log.path = "ticks"\n',
  '[store]\nkind = "postgres"\nurl_file = "/run/secrets/store"\n',
  '[[feed]]\nkind = "kafka"\nservers = ["127.0.0.1:1"]\ntopics = ["quotes"]\n',
  'tick_log.path = "ticks"\nauth.anonymous.read = false\n',
];

test(`the configurations in the manual of ${release} keep their settings, or name their step`, () => {
  const refused = new Set();
  // The reference of the settings shows default.toml key by key, without its sections. The first test loads that file.
  for (const page of pathsLike(/\.md$/).filter((page) => page !== "docs/settings.md")) {
    for (const block of blocksOf(page, "toml")) {
      const context = CONTEXTS.find((context) => print(RELEASED_BINARY, commandFor(context + block)).status === 0);
      if (context === undefined) refused.add(page);
      else assertSameOrRefused(`${page}: ${block}`, commandFor(context + block));
    }
  }
  // These pages also have profiles of venues, alternatives for one key, or settings that only a program with custom code accepts.
  assert.deepEqual([...refused], ["books", "own-ports", "profiles", "sources"].map((name) => `docs/${name}.md`));
});
