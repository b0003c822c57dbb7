// @ts-check
// Reads the settings of the default.toml files with their comments, including those that are commented out.
import { existsSync, readFileSync, readdirSync } from "node:fs";

const CRATES = new URL("../crates/", import.meta.url);

const HEADER = /^(?:# )?(\[\[?([a-z_.]+)\]\]?)$/;
/** The value must fill the line, because a sentence can also begin with `key = value`. */
const SETTING = /^(# )?([a-z0-9_]+) = ("(?:[^"\\]|\\.)*"|'[^']*'|\[.*\]|\{.*\}|true|false|[\d_.:T-]*\dZ?)( +# default)?$/;

/** @typedef {{ name: string, value: string, isDefault: boolean }} Setting */
/** @typedef {{ comment: string[], settings: Setting[] }} Group The settings below one comment. */
/** @typedef {{ header: string, path: string, kind?: string, comment: string[], groups: Group[] }} Table */

/** Returns what `tickwire config default` prints: the file of the core, and then those of the extensions. */
export function readDefaults() {
  const extensions = readdirSync(new URL("extensions", CRATES)).sort().map((name) => `extensions/${name}`);
  const files = ["node/config", ...extensions].map((folder) => new URL(`${folder}/default.toml`, CRATES));

  return files.filter(existsSync).map((file) => readFileSync(file, "utf8")).join("\n");
}

/**
 * The first table has the settings above all headers. `kind` tells the entries of a list such as `[[feed]]` apart.
 * @returns {Table[]}
 */
export function readTables() {
  const text = readDefaults();
  /** @type {Table[]} */
  const tables = [{ header: "", path: "", comment: [], groups: [] }];
  /** @type {string[]} */
  const comment = [];

  // The first paragraph is about the file itself.
  for (const line of text.slice(text.indexOf("\n\n")).split("\n")) {
    const [, header, path] = HEADER.exec(line) ?? [];
    const setting = SETTING.exec(line);
    if (header) tables.push({ header, path, comment: comment.splice(0), groups: [] });
    else if (setting) addSetting(tables[tables.length - 1], setting, comment.splice(0));
    else if (line.length > 2) comment.push(line.slice(2));
  }
  return tables;
}

/**
 * @param {Table} table
 * @param {RegExpExecArray} line
 * @param {string[]} comment
 */
function addSetting(table, [, commentSign, key, value, defaultMark], comment) {
  if (key === "kind" && table.header.startsWith("[[")) {
    table.kind = JSON.parse(value);
    table.comment.push(...comment.splice(0));
  }
  if (comment.length > 0 || table.groups.length === 0) table.groups.push({ comment, settings: [] });

  const name = table.path ? `${table.path}.${key}` : key;
  table.groups.at(-1)?.settings.push({ name, value, isDefault: !commentSign || Boolean(defaultMark) });
}
