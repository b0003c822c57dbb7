// The recipes of docs/kubernetes.md, and the file of values that they change.
import assert from "node:assert/strict";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parse, stringify } from "yaml";
import { ROOT } from "./manifests.mjs";

const SECTIONS = readFileSync(join(ROOT, "docs/kubernetes.md"), "utf8").split(/^##+ /m);

/** The steps of each section, by heading. A step has either `values` or `commands`. */
export const RECIPES = new Map(SECTIONS.map((section) => {
  const blocks = [...section.matchAll(/```(sh|yaml test)\n(.*?)```/gs)];
  return [section.split("\n")[0], blocks.map(([, language, text]) => (language === "sh" ? { commands: text } : { values: parse(text) }))];
}));

export function recipe(heading) {
  assert.ok(RECIPES.get(heading)?.length, `the manual has no recipe "${heading}"`);
  return RECIPES.get(heading);
}

export const readValues = (file) => parse(readFileSync(file, "utf8"));

function merged(old, changes) {
  if (changes?.constructor !== Object) return changes;
  return { ...old, ...Object.fromEntries(Object.entries(changes).map(([key, value]) => [key, merged(old?.[key], value)])) };
}

export function mergeValues(file, changes) {
  writeFileSync(file, stringify(merged(existsSync(file) ? readValues(file) : {}, changes)));
}
