// Writes the schema of the chart value `config` into values.schema.json. Usage: node config-schema.mjs
//
// The keys come from the default configuration of the server, which a test of the server keeps complete. The schema refuses only what the server refuses:
// unknown keys, and values of a type that cannot be right. The server checks the rest, and it accepts many spellings.
import { readFileSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { readDefaults } from "../../site/default-toml.mjs";

export const SCHEMA = new URL("tickwire/values.schema.json", import.meta.url);
export const REMOVED = new URL("tickwire/files/removed-settings.json", import.meta.url);

/** @typedef {{type: string[], additionalProperties: false, properties: Record<string, Schema>}} Table */
/** @typedef {{$ref?: string, items?: Table, type?: string[]} | Table} Schema */

/**
 * The chart leaves out keys and tables that are null.
 * @returns {Table}
 */
const emptyTable = () => ({ type: ["object", "null"], additionalProperties: false, properties: {} });

/**
 * The table of a header such as `[auth.jwt]` or `[[channel.keys]]`. It is added if it is new.
 * @param {Table} root
 * @param {string} header
 * @returns {Table}
 */
function tableOf(root, header) {
  const names = header.replaceAll(/[[\]]/g, "").split(".");
  let table = root;
  for (const [index, name] of names.entries()) {
    const isList = header.startsWith("[[") && index === names.length - 1;
    const schema = (table.properties[name] ??= isList ? { type: ["array", "null"], items: emptyTable() } : emptyTable());
    table = "properties" in schema ? schema : /** @type {Table} */ (schema.items);
  }
  return table;
}

/**
 * The schema of a setting, from its default or example. Texts and lists get no type, because many settings accept both.
 * @param {string} example
 * @returns {Schema}
 */
function settingOf(example) {
  if (/^(true|false)$/.test(example)) return { $ref: "#/$defs/configSwitch" };
  if (/^"\d+(ms|s|m|h|d)"$/.test(example)) return { $ref: "#/$defs/configDuration" };
  if (/^([\d._]+|"\d+[KMG]iB")$/.test(example)) return { $ref: "#/$defs/configNumber" };
  return {};
}

/**
 * The schema of all settings in a configuration file, including those that are commented out.
 * @param {string} toml
 * @returns {Table}
 */
export function configSchema(toml) {
  const root = emptyTable();
  let lastTable = root;
  let lastActiveTable = root;
  for (const line of toml.split("\n")) {
    const isActive = !line.startsWith("#");
    const text = line.replace(/^# /, "");
    if (/^\[\[?[a-z0-9_.]+\]\]?$/.test(text)) {
      lastTable = tableOf(root, text);
      if (isActive) lastActiveTable = lastTable;
    }
    const [, key, example] = /^([a-z0-9_]+) = (.+?)(?: +# default)?$/.exec(text) ?? [];
    if (key === undefined) continue;
    const { properties } = isActive ? lastActiveTable : lastTable;
    const setting = settingOf(example);
    // Several kinds of channels and feeds can have the same key.
    properties[key] = key in properties && JSON.stringify(properties[key]) !== JSON.stringify(setting) ? {} : setting;
  }
  // Only a program with own code knows the keys of this table.
  root.properties.app = { type: ["object", "null"] };
  return root;
}

/**
 * Lets the settings of earlier versions pass, so that the templates can explain the upgrade step.
 * @param {Table} root
 * @returns {Table}
 */
function withRemovedSettings(root) {
  root.properties.edition = {};
  for (const key of Object.keys(JSON.parse(readFileSync(REMOVED, "utf8")))) {
    const [table, name] = key.split(".");
    tableOf(root, `[${table}]`).properties[name] = {};
  }
  return root;
}

/**
 * JSON with one line for each setting.
 * @param {unknown} value
 * @param {string} indent
 * @returns {string}
 */
function format(value, indent) {
  const isNested = (/** @type {unknown} */ inner) => inner?.constructor === Object;
  if (!isNested(value) || !Object.values(Object(value)).some(isNested)) return JSON.stringify(value).replaceAll(/([:,])/g, "$1 ");
  const lines = Object.entries(Object(value)).map(([key, inner]) => `${indent}  "${key}": ${format(inner, `${indent}  `)}`);
  return `{\n${lines.join(",\n")}\n${indent}}`;
}

/**
 * The text of values.schema.json with the current settings. Only the definition `config` is generated.
 * @returns {string}
 */
export function currentSchema() {
  const definition = format(withRemovedSettings(configSchema(readDefaults())), "    ");
  return readFileSync(SCHEMA, "utf8").replace(/^ {4}"config": \{\n.*?^ {4}\}/ms, () => `    "config": ${definition}`);
}

if (process.argv[1] === fileURLToPath(import.meta.url)) writeFileSync(SCHEMA, currentSchema());
