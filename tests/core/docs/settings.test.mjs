// Checks the reference of settings against the program and the manual.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { readTables } from "../../../site/default-toml.mjs";
import { ROOT, fileWith, tickwire } from "../../support/js/harness.mjs";

const PAGE = readFileSync(join(ROOT, "docs/settings.md"), "utf8");
const TABLES = readTables();
const SETTINGS = TABLES.flatMap((table) => table.groups.flatMap(({ comment, settings }) => settings.map((setting) => ({ ...setting, table, comment }))));

/** Files, values of the chart, keys of venue profiles, and names in Phoenix. */
const NO_SETTINGS = /\.(proto|rs)$|^auth\.(tokens|keys)$|^limits\.lifetime$|^socket\.assigns$/;

const BROKER = 'servers = ["127.0.0.1:1"]';
/** The required keys of each optional table. */
const OPTIONAL_TABLES = [
  `[edge]\ncore = ["http://127.0.0.1:1"]\nkey_file = "${fileWith("key", "a-secret-of-sixteen-bytes-or-more")}"`,
  '[[auth.key]]\nname = "a"\nsecret = "a-secret-of-sixteen-bytes-or-more"\nscopes = ["publish"]',
  ...["ticker", "room", "state", "doc", "topic", "occupancy"].map((kind) => `[[channel]]\npattern = "${kind}:*"\nkind = "${kind}"`),
  '[[channel]]\npattern = "state:*"\nkind = "state"\n[[channel.keys]]\npattern = "*"',
  `[[feed]]\nkind = "replay"\npath = "${fileWith("A.csv", "ts,bid,ask\n2027-01-04T10:00:00Z,1,2\n")}"`,
  '[[feed]]\nkind = "binance"',
  '[[feed]]\nkind = "websocket"\nprofile = "kraken"',
  '[[feed]]\nkind = "simulated"',
  ...["kafka", "nats", "rabbitmq"].map((kind) => `[[feed]]\nkind = "${kind}"\n${BROKER}\ntopics = ["a"]`),
  '[tick_log]\npath = "ticks"\n[[sink]]\nkind = "http"\nurl = "http://127.0.0.1:1"',
  ...[["kafka", "a"], ["nats", "a"], ["rabbitmq", "amq.topic/a"]].map(([kind, topic]) =>
    `[tick_log]\npath = "ticks"\n[[sink]]\nkind = "${kind}"\n${BROKER}\ntopic = "${topic}"`),
];

/** The defaults that the program prints for a configuration, by "NAME" and by "NAME KIND". */
async function defaultsOf(text) {
  const ticker = text.includes("[[channel]]") && !text.includes("ticker") ? '\n[[channel]]\npattern = "ticker:*"\nkind = "ticker"' : "";
  const { code, stdout, stderr } = await tickwire(["config", "print", "-c", fileWith("tickwire.toml", text + ticker)]);
  assert.equal(code, 0, stderr);

  const isBuiltInRule = (table) => /^pattern = .* # default$/m.test(table);
  return stdout.split(/^(?=\[)/m).filter((table) => !isBuiltInRule(table)).flatMap((table) => {
    const [, isList, path] = /^\[(\[?)([\w.]+)/.exec(table) ?? [];
    const kind = isList && /^kind = "(\w+)"/m.exec(table)?.[1];
    return [...table.matchAll(/^(\w+) = (.*?) +# default$/gm)].map(([, key, value]) => [`${path}.${key} ${kind || ""}`, value]);
  });
}

test("the reference of settings is current", () => {
  const generated = execFileSync(process.execPath, [join(ROOT, "site/settings.mjs")], { encoding: "utf8" });
  assert.ok(PAGE === generated, "a default.toml has changed: run `make settings`");
});

test("each default is shown, or stated in its setting's text", async () => {
  const defaults = new Map((await Promise.all(OPTIONAL_TABLES.map(defaultsOf))).flat());
  assert.ok(defaults.size > 200, `found only ${defaults.size} defaults`);

  const wrong = SETTINGS.flatMap(({ name, value, isDefault, table }) => {
    const actual = defaults.get(`${name} ${table.kind ?? ""}`);
    const isExplained = (other) => other.name === name && (other.isDefault || /default/i.test(other.comment.join()));
    const isRight = isDefault ? actual === value : SETTINGS.some(isExplained);
    return actual === undefined || isRight ? [] : [`${name} ${table.kind ?? ""}: ${value}, but the default is ${actual}`];
  });
  assert.equal(wrong.join("\n"), "");
});

test("each setting that the manual names has its anchor", () => {
  const pages = readdirSync(join(ROOT, "docs"), { recursive: true }).filter((page) => page.endsWith(".md"));
  const text = pages.map((page) => readFileSync(join(ROOT, "docs", page), "utf8")).join();
  const paths = new Set(TABLES.map(({ path }) => path));
  const names = [...text.matchAll(/`(([a-z_.]+)\.[a-z0-9_]+)`/g)].filter(([, name, path]) => paths.has(path) && path !== "app" && !paths.has(name));

  const missing = new Set(names.map(([, name]) => name).filter((name) => !NO_SETTINGS.test(name) && !PAGE.includes(`<a id="${name}">`)));
  assert.ok(names.length > 300, `found only ${names.length} names`);
  assert.deepEqual([...missing], []);
});
