// Both installed packages still have all that the lists in tests/compat/released name. `make compat` adds the rest to them.
import assert from "node:assert/strict";
import { readFileSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { ROOT } from "../../support/js/harness.mjs";
import { PROJECT, python, script } from "./project.mjs";

const PACKAGE = join(PROJECT, "node_modules/@tickwire/client");
const MANIFEST = JSON.parse(readFileSync(join(PACKAGE, "package.json"), "utf8"));

function check(file, lines) {
  const path = join(ROOT, "tests/compat/released", file);
  const present = new Set(lines);
  const gone = readFileSync(path, "utf8").trimEnd().split("\n").filter((line) => !present.has(line));
  assert.deepEqual(gone, [], "released items are gone or have changed");

  if (process.env.TICKWIRE_COMPAT_WRITE) writeFileSync(path, `${[...present].sort().join("\n")}\n`);
}

/** Splits TypeScript at the separators that are outside of all brackets. */
function split(text, separator) {
  const parts = [""];
  let depth = 0;
  for (const [token] of text.matchAll(/=>|[^]/g)) {
    depth += Number("([{<".includes(token)) - Number(")]}>".includes(token));
    if (depth === 0 && token === separator) parts.push("");
    else parts[parts.length - 1] += token;
  }
  return parts.map((part) => part.trim().replace(/\s+/g, " ")).filter(Boolean);
}

/** Each parameter has its own line, so that a release can append optional ones. */
function memberLines(member) {
  const [head, result] = split(member, ":");
  const [, name, list] = /^(.+?)\((.*)\)$/.exec(head) ?? [];
  if (name === undefined) return [member];
  const parameters = split(list, ",").map((parameter) => split(parameter, ":"));
  const required = parameters.filter(([label]) => !label.endsWith("?")).length;
  return [`${name}(${required} required)${result ? `: ${result}` : ""}`, ...parameters.map(([, type], at) => `${name} parameter ${at + 1}: ${type}`)];
}

/** The lines of a declaration, with the members that it inherits within the package. */
function declarationLines(name, statements) {
  const pattern = new RegExp(`^(?:export )?(?:declare )?(class|interface|type|const|function) (${name}\\b.*)`);
  const [, kind, text] = statements.map((statement) => pattern.exec(statement)).find(Boolean) ?? [];
  if (kind === undefined) return [];
  if (kind === "const" || kind === "function") return memberLines(text).map((line) => `${kind} ${line}`);
  if (kind === "type") {
    const listed = /typeof (\w+)/.exec(text)?.[1];
    const variants = listed ? declarationLines(listed, statements)[0].match(/"\w+"/g) : split(split(text, "=")[1], "|");
    return variants.map((variant) => `type ${name} = ${variant}`);
  }
  const [, head, bases = "", body] = /^(\S+)(?: extends (.+?))? \{(.*)\}$/.exec(text);
  const members = split(body.replaceAll(/readonly (?=\S+:)|#private/g, ""), ";").flatMap(memberLines);
  const inherited = split(bases, ",").flatMap((base) => [`${kind} ${name} extends ${base}`, ...declarationLines(/\w+/.exec(base)[0], statements)]);
  return [`${kind} ${head}`, ...members.map((line) => `${name}.${line}`), ...inherited];
}

/** Reads a file of declarations as tsc formats it. */
function statementsOf(path) {
  return split(readFileSync(join(PACKAGE, path), "utf8").replace(/\/\*[^]*?\*\//g, "").replace(/^\}$/gm, "};"), ";");
}

function exportedNames(statement) {
  if (!statement.startsWith("export ")) return [];
  const [, list, name] = /^export (?:(?:type )?\{(.*?)\}|(?:declare )?\w+ (\w+))/.exec(statement);
  return split(list ?? name, ",").map((item) => item.replace("type ", ""));
}

test("the package for TypeScript keeps its released surface", () => {
  const statements = readdirSync(join(PACKAGE, "dist")).filter((name) => name.endsWith(".d.ts")).flatMap((name) => statementsOf(`dist/${name}`));
  const lines = Object.entries(MANIFEST.exports).flatMap(([entry, { default: path }]) => {
    const names = statementsOf(path.replace(/js$/, "d.ts")).flatMap(exportedNames);
    return names.flatMap((name) => [`export ${name} from ${join(MANIFEST.name, entry)}`, ...declarationLines(name, statements)]);
  });
  check("typescript.txt", lines);
});

test("the package for Python keeps its released surface", async (t) => {
  check("python.txt", await python(t, script("surface")).ended());
});
