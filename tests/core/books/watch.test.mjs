// `tickwire watch` with an order book, in a pipe and on a terminal.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { after, before, test } from "node:test";
import { Server, TICKWIRE, eventually } from "../../support/js/harness.mjs";

const CURSOR_QUERY = "\u001b[6n";
const CURSOR_AT_TOP = "\u001b[1;1R";

const snapshot = (symbol) => ({ symbol, book: "snapshot", bids: [["99.5", "0.1"], ["99.25", "0.2"]], asks: [["100.25", "4"]] });

let server;
before(async () => { server = await Server.start('[market]\nstale_after = "10m"'); });
after(() => server?.stop());

/** Starts a program that ends with the test, and collects its output. */
function run(t, program, args) {
  const child = spawn(program, args, { env: { PATH: process.env.PATH, TICKWIRE_BIN: TICKWIRE, TICKWIRE_URL: server.url("") } });
  t.after(() => child.kill());
  const output = { stdout: "", stderr: "" };
  for (const name of ["stdout", "stderr"]) child[name].setEncoding("utf8").on("data", (text) => { output[name] += text; });
  const shows = (text) => eventually(() => (output.stdout + output.stderr).includes(text), { what: text, detail: () => JSON.stringify(output) });
  return { output, shows, type: (text) => child.stdin.write(text), closed: once(child, "close") };
}

test("a pipe gets one whole view in each line", async (t) => {
  const watch = run(t, TICKWIRE, ["watch", "book:PIPE@5@1", "--max-rate", "100ms", "--count", "2"]);
  await watch.shows("no book yet");
  await server.publish(snapshot("PIPE"));
  assert.deepEqual(await watch.closed, [0, null]);
  const lines = watch.output.stdout.trimEnd().split("\n").map((line) => JSON.parse(line));
  assert.deepEqual(lines.map(({ event, payload }) => [event, payload.status, payload.bids]), [["joined", "stale", []], ["book", "ok", [["99", "0.3"]]]]);
});

test("a terminal gets a ladder below the table, and says when the book is stale", async (t) => {
  await server.publish({ symbol: "TTY", bid: "77.75" }, snapshot("TTY"));
  const command = 'stty cols 80 rows 24 && exec "$TICKWIRE_BIN" watch book:TTY@5 TTY';
  const watch = run(t, "script", ["--quiet", "--return", "--command", command, "/dev/null"]);
  await watch.shows(CURSOR_QUERY);
  watch.type(CURSOR_AT_TOP);
  await watch.shows("quits");
  assert.match(watch.output.stdout, /SYMBOL.*TOTAL.*100\.25.*█.*spread.*0\.75.*99\.50.*99\.25.*0\.3/s);
  await watch.shows("77.75");
  await server.publish({ symbol: "TTY", book: "stale" });
  await watch.shows("source");
  watch.type("q");
  assert.deepEqual(await watch.closed, [0, null]);
});
