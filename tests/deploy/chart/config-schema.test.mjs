// Compares the schema of the chart value `config` with what the server accepts.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import test, { after } from "node:test";
import { SCHEMA, currentSchema } from "../../../deploy/helm/config-schema.mjs";
import { CHART, render } from "./manifests.mjs";

const folder = mkdtempSync(join(tmpdir(), "tickwire-config-"));
after(() => rmSync(folder, { recursive: true }));

const { config: schema } = JSON.parse(readFileSync(SCHEMA, "utf8")).$defs;

function server(...args) {
  const { stdout } = spawnSync(process.env.TICKWIRE_BIN, ["config", ...args, "--json"], { env: {}, encoding: "utf8" });
  return JSON.parse(stdout);
}

/** The message with which Helm refuses these values, or an empty text. */
function refusal(values) {
  writeFileSync(join(folder, "values.yaml"), JSON.stringify(values));
  try {
    render(join(CHART, "ci/default-values.yaml"), `--values=${join(folder, "values.yaml")}`);
    return "";
  } catch (error) {
    return error.stderr;
  }
}

/** The keys that have a type in the schema, outside of lists, as `[table, …, key]`. */
function typedKeys({ properties = {} }) {
  return Object.entries(properties).flatMap(([key, inner]) => (inner.$ref ? [[key]] : typedKeys(inner).map((path) => [key, ...path])));
}

test("the schema has the current settings of the server", () => {
  assert.equal(readFileSync(SCHEMA, "utf8"), currentSchema(), "run `make chart`");
  for (const { key } of server("print")) {
    const found = key.split(/[.[]/).reduce((outer, name) => (name.endsWith("]") ? outer?.items : outer?.properties?.[name]), schema);
    assert.ok(found, `the schema has no ${key}`);
  }
});

test("Helm refuses misspelled keys and wrong types, and names them", () => {
  for (const [config, name] of [
    [{ limts: { connections: 5 } }, "limts"],
    [{ market: { stale_afer: "5s" } }, "stale_afer"],
    [{ channel: [{ pattern: "a:*", kind: "state", keys: [{ patern: "b" }] }] }, "patern"],
    [{ feed: { kind: "simulated" } }, "feed"],
    [{ market: { stale_after: 15 } }, "stale_after"],
    [{ runtime: { pin: "maybe" } }, "pin"],
  ]) {
    assert.match(refusal({ config }), new RegExp(`schema.*${name}`, "s"));
  }
});

test("Helm accepts the other spellings that the server accepts", () => {
  const config = {
    cluster: { require: "No" },
    runtime: { pin: 0, workers: 2 },
    limits: { body_bytes: 65536, accepts_per_second: "1_000", connections: 5000, trusted_proxies: null },
    presence: { goodbye_grace: 0 },
    socket: [{ path: "/socket", origins: ["https://app.example"] }],
    feed: [{ kind: "replay", path: ["/a", "/b"], speed: "max", symbols: { "any.name": "A" } }, { kind: "binance", symbols: ["BTCUSDT"] }],
    log: null,
  };
  assert.equal(refusal({ config }), "");
});

test("the server refuses each value that the schema refuses", () => {
  const paths = typedKeys(schema);
  assert.ok(paths.length > 50);
  for (const sample of [true, 7, "none", ["a"]]) {
    const config = {};
    for (const path of paths) path.slice(0, -1).reduce((table, name) => (table[name] ??= {}), config)[path.at(-1)] = sample;
    // Helm 3 separates the names by dots, later versions by slashes.
    const message = refusal({ config }).replaceAll("/", ".");
    const refused = paths.map((path) => path.join(".")).filter((key) => new RegExp(`config\\.${key}\\b`).test(message));
    assert.notEqual(refused.length, 0, message);
    // The server lists only a limited number of problems.
    while (refused.length > 0) {
      const batch = refused.splice(0, 50);
      writeFileSync(join(folder, "tickwire.toml"), batch.map((key) => `${key} = ${JSON.stringify(sample)}\n`).join(""));
      const problems = server("check", `--config=${join(folder, "tickwire.toml")}`).problems.map(({ key }) => key);
      assert.deepEqual(batch.filter((key) => !problems.includes(key)), [], `the server accepts ${JSON.stringify(sample)}`);
    }
  }
});

test("a canary may have settings of another version", () => {
  assert.equal(refusal({ canary: { replicas: 1, config: { market: { added_later: 1 } } } }), "");
});
