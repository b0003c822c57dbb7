// Reads the steps of docs/tutorial, and compares their output.
//
// Every `sh` block is a step. The `text` block after it is its output; without one, it must print nothing.
// A comment such as `<!-- test: retry, browser login -->` on the line above a step gives it options:
//   fails         a command of the step must fail
//   retry         the step only reads, and is repeated until its output matches
//   browser NAME  afterwards, the check NAME of visitor.mjs does what the text asks of the reader
import assert from "node:assert/strict";
import { readFileSync, readdirSync } from "node:fs";

const TUTORIAL = new URL("../../../../docs/tutorial/", import.meta.url);
const BLOCK = /^(?:<!-- test: (.+) -->\n)? *```(.*)\n([^]*?)^ *```$/gm;

function stepsOf(page, text) {
  const steps = [];
  for (const { 1: options = "", 2: language, 3: body, index } of text.matchAll(BLOCK)) {
    const place = `${page}:${text.slice(0, index).split("\n").length}`;
    if (language === "sh") {
      assert.match(options, /^((fails|retry|browser \w+)(, |$))*$/, `${place}: unknown option`);
      const browser = options.match(/browser (\w+)/)?.[1];
      steps.push({ place, commands: body, shown: "", fails: options.includes("fails"), retry: options.includes("retry"), browser });
    } else if (language === "text") {
      assert.equal(steps.at(-1)?.shown, "", `${place}: output without a command`);
      steps.at(-1).shown = body;
    } else {
      assert.equal(language, "mermaid", `${place}: this block would not be tested`);
    }
  }
  return steps;
}

/** The steps of all pages, in the order of their "Next" links. `adapt` rewrites the text of each page first. */
export function readSteps(adapt) {
  const unread = new Set(readdirSync(TUTORIAL));
  const steps = [];
  for (let page = "README.md"; page; ) {
    assert.ok(unread.delete(page), `${page} is missing, or linked twice`);
    const text = adapt(readFileSync(new URL(page, TUTORIAL), "utf8"));
    steps.push(...stepsOf(page, text));
    page = text.match(/^Next: \[.+\]\((.+)\)/m)?.[1];
  }
  assert.deepEqual([...unread], [], "no Next link leads to these pages");
  return steps;
}

// Counts of nodes, status codes and the price of gold are not masked.
const MASKS = [
  [/^cannot connect to .*\n +trying again .*\n/gm, ""],
  [/^.*: line \d+: +\d+ (Killed|Terminated).*\n/gm, ""],
  [/ +/g, " "],
  [/(?<=\s)\d+\.\d+\.\d+(-[\w.]+)?(?=\s)/g, "VERSION"],
  [/\b\d{16}\b/g, "TIME"],
  [/\b[\d.]+ (µs|ms|s)\b/g, "DURATION"],
  [/"1\.\d+"/g, "PRICE"],
  [/"seq":\d+/g, "SEQ"],
  [/epoch [\w-]{11}/g, "EPOCH"],
  [/eyJ\S+/g, "TOKEN"],
  [/^(node\d .*) \d+ \d+ (\d+)$/gm, "$1 SOCKETS JOINS $2"],
];
const masked = (text) => MASKS.reduce((rest, [pattern, mask]) => rest.replace(pattern, mask), text).trim();

/** Whether `output` is what the page shows. A last line of `…` stands for any further lines. */
export function matches(shown, output) {
  const [expected, actual] = [masked(shown), masked(output)];
  return expected.endsWith("\n…") ? actual.startsWith(expected.slice(0, -1)) : actual === expected;
}
