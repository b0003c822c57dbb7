// The WebAssembly examples are built with the commands of docs/wasm.md, and do the same as the Luau examples. Bad modules are refused or stopped.
import assert from "node:assert/strict";
import { readFileSync, rmSync, symlinkSync } from "node:fs";
import { delimiter, dirname, join, resolve } from "node:path";
import { describe, test } from "node:test";
import { EXAMPLES, GENEROUS, TICKWIRE, eventually, fileWith, logic, pushFile, run, startNode, temporaryFolder, tickwire } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";

const page = readFileSync(new URL("../../../docs/wasm.md", import.meta.url), "utf8");
const commandsOf = (language) => page.split(`\n### ${language}\n`)[1].match(/^```sh\n(.*?)^```/ms)[1];
const folderOf = (language) => join(EXAMPLES, "wasm", language.toLowerCase());

const WORDS = join(folderOf("Rust"), "words.wasm");
const SCORES = join(folderOf("AssemblyScript"), "scores.wasm");
const HEAT = join(folderOf("C"), "heat.wasm");

const message = (user, event, payload) => `{"message": [${JSON.stringify({ user })}, "room:1", "${event}", ${payload}]}`;
const temperature = (payload, device = "thermo-1") => `{"device": [${JSON.stringify(device)}, "temperature", ${payload}]}`;

/** Brackets and quotes in a string, and names of an inner object, must not mislead a parser. */
const DECOY = String.raw`"other": ["}],:\"\\", {"body": "spam", "points": 99, "celsius": 99}]`;
const NOT_OBJECTS = ["null", "7", '"text"', "[]", '["body", "points", "celsius", 99]'];

/** `unusual` has calls that the files of the example lack. `numbered` makes a call whose result depends on a number. */
const SCRIPTS = [
  {
    language: "Rust",
    name: "words",
    file: WORDS,
    unusual: [
      ...["", "SPAM", "spam,scam;spammer 1scam2", "äspamä €", "ä".repeat(140), "ä".repeat(141), 7, null].map((body) => JSON.stringify({ body })),
      String.raw`{"b\u006fdy": "sp\u0061m\n", ${DECOY}}`,
      '{"body": "fine", "body": "spam"}',
      ...NOT_OBJECTS,
    ].map((payload) => message("ann", "shout", payload)),
    numbered: (index) => message("ann", "shout", `{"body": "spam ${index}"}`),
  },
  {
    language: "AssemblyScript",
    name: "scores",
    file: SCORES,
    unusual: [
      ...["ann", 'a"\\\n\u0001ä😀', undefined].flatMap((user) => [-1, 0, 2.5, 2.5, 2, "1e1", 9].map((points) => message(user, "score", `{"points": ${points}}`))),
      ...[`{ "points" : 20 , ${DECOY} }`, String.raw`{"p\u006fints": 21}`, '{"points": 99, "points": 22}', '{"points": "99"}', "{}", ...NOT_OBJECTS].map((payload) =>
        message("ann", "score", payload),
      ),
      message("ann", "chat", '{"points": 99}'),
    ],
    numbered: (index) => message(`user-${index % 7}`, "score", `{"points": ${index}}`),
  },
  {
    language: "C",
    name: "heat",
    file: HEAT,
    unusual: [
      ...["-90", "80.0", "80.001", "8e1", "8.1E+1", "800e-1", "801e-1", "0.0e999", '"99"', "null"].map((celsius) => temperature(`{"celsius": ${celsius}}`)),
      ...[`{ "celsius" : 81 , ${DECOY} }`, `{${DECOY}}`, '{"celsius": 99, "celsius": 1}', ...NOT_OBJECTS].map((payload) => temperature(payload)),
      temperature('{"celsius": 81}', 'thermo-"ä"'),
      temperature(`{"padding": "${"x".repeat(70_000)}", "celsius": 81}`),
    ],
    numbered: (index) => temperature(`{"celsius": ${index}}`),
  },
];

function testScript(file, calls, ...args) {
  return tickwire(["logic", "test", file, "--calls", fileWith("calls.ndjson", calls.join("\n")), ...args], { maxBuffer: 64 << 20 });
}

/** The results of calls. Errors lose their text, which differs between the languages. */
async function resultsOf(file, calls) {
  const { stdout, stderr } = await testScript(file, calls, "--call-time", "1s");
  const results = stdout.split("\n").filter(Boolean).map((line) => JSON.parse(line));
  assert.equal(results.length, calls.length, stderr);
  return results.map((result) => (result.error ? "error" : result));
}

/** Runs the commands of the page. `tickwire` gets a longer limit there, because the tests use a debug build on a busy machine. */
function runCommands(language) {
  const programs = temporaryFolder();
  symlinkSync(resolve(TICKWIRE), join(programs, "tickwire"));
  const script = `tickwire() { command tickwire "$@" --call-time 1s; }\n${commandsOf(language)}`;
  return run("bash", ["-e", "-c", script], { cwd: folderOf(language), env: { ...process.env, PATH: programs + delimiter + process.env.PATH } });
}

for (const { language, name, file, unusual, numbered } of SCRIPTS) {
  describe(`${name} in ${language}`, () => {
    const luau = join(EXAMPLES, `${name}.luau`);

    test("the commands of the page build it, and it returns the listed results", async () => {
      rmSync(file, { force: true });
      const { stdout, stderr } = await runCommands(language);
      assert.match(stdout + stderr, new RegExp(`${name}\\.wasm: [1-9]\\d* calls, 0 failed`));
    });

    test("it treats unusual calls as the Luau example does", async () => {
      assert.deepEqual(await resultsOf(file, unusual), await resultsOf(luau, unusual));
    });

    test("it returns the same as the Luau example for 2,000 calls", async () => {
      const calls = Array.from({ length: 2_000 }, (_, index) => numbered(index));
      assert.deepEqual(await resultsOf(file, calls), await resultsOf(luau, calls));
    });

    // The engine of Node.js is fast enough for so many calls that a leak of one byte in each would add a page.
    test("its memory does not grow during 100,000 calls", async () => {
      const env = { tw_read: () => -1, abort: () => assert.fail("the module has aborted") };
      const { memory, tw_alloc, tw_call } = (await WebAssembly.instantiate(readFileSync(file), { env })).instance.exports;
      const call = Buffer.from(numbered(100));
      const bytesAfter = (calls) => {
        for (let count = 0; count < calls; count++) {
          const address = tw_alloc(call.length);
          new Uint8Array(memory.buffer).set(call, address);
          tw_call(address, call.length);
        }
        return memory.buffer.byteLength;
      };
      const warm = bytesAfter(1_000);
      assert.equal(bytesAfter(100_000), warm);
    });
  });
}

const SETTINGS = `${GENEROUS}
[[channel]]
pattern = "room:game"
kind = "room"
echo = ["score"]
logic = "scores"

[[channel]]
pattern = "room:*"
kind = "room"
broadcast = ["shout"]
logic = "words"

[[channel]]
pattern = "state:scores"
kind = "state"
write = "nobody"
`;

describe("on a node", () => {
  test("the word filter masks a message for other clients", async (t) => {
    const node = await startNode(t, SETTINGS);
    await pushFile(node, WORDS);
    const ann = connect(t, node, "ann");
    await ann.join("room:1");
    const seen = await connect(t, node, "bob").join("room:1");

    await assert.rejects(ann.push("room:1", "shout", { body: "x".repeat(281) }), /too_long/);
    ann.cast("room:1", "shout", { body: "no Spam, please" });
    await eventually(() => seen.of("shout").length > 0, { what: "the message arrives" });
    assert.deepEqual(seen.of("shout"), [{ body: "no ***, please" }]);
  });

  test("the leaderboard keeps the best score in a state that clients can join", async (t) => {
    const node = await startNode(t, SETTINGS);
    await pushFile(node, SCORES);
    const ann = connect(t, node, "ann");
    await ann.join("room:game");
    for (const points of [7, 12, 5]) await ann.push("room:game", "score", { points });

    const { first } = await ann.join("state:scores");
    assert.deepEqual(first.state, { ann: 12 });
  });
});

test("the Rust example passes rustfmt and Clippy, which do not see it from the workspace", async () => {
  const options = { cwd: folderOf("Rust") };
  await run("cargo", ["fmt", "--check"], options);
  await run("cargo", ["clippy", "--locked", "--target", "wasm32-unknown-unknown", "--target-dir", "target", "--", "-D", "warnings"], options);
});

test("the word filter keeps the text of the members that it does not change", async () => {
  const { stdout } = await testScript(WORDS, [message("ann", "shout", '{"body": "spam", "id": 12345678901234567890123, "price": 1.10}')], "--call-time", "1s");
  assert.match(stdout, /{"body":"\*\*\*","id":12345678901234567890123,"price":1\.10}/);
});

/** Builds a module whose hook `message` runs this C code for the event "bad", and accepts all other events. */
function moduleWith(code, declarations = "") {
  return compiled(
    String.raw`#include "abi.h"
    ${declarations}
    static void respond(Text call) {
      Text arguments = member(call, TEXT("\"message\""));
      if (equals(element(arguments, 2), TEXT("\"bad\""))) { ${code} }
      append(arguments.length ? TEXT("{\"answer\":[true]}") : TEXT("{\"hooks\":[\"message\"]}"));
    }`,
  );
}

async function compiled(text) {
  const source = fileWith("bad.c", text);
  await run("clang", ["--target=wasm32", "-nostdlib", "-ffreestanding", "-O2", "-Wl,--no-entry", "-I", folderOf("C"), "-o", "bad.wasm", source], { cwd: dirname(source) });
  return join(dirname(source), "bad.wasm");
}

describe("bad modules", () => {
  test("a push of a module that imports WASI, or of a truncated one, is refused", async (t) => {
    const node = await startNode(t, GENEROUS);
    const wasi = await moduleWith("quit(1);", '__attribute__((import_module("wasi_snapshot_preview1"), import_name("proc_exit"))) void quit(int);');
    const truncated = fileWith("truncated.wasm", readFileSync(HEAT).subarray(0, 500));
    for (const [file, expected] of [
      [wasi, /imports wasi_snapshot_preview1\.proc_exit, but scripts have no WASI/],
      [truncated, /not a valid WebAssembly module/],
    ]) {
      const { code, stderr } = await logic(node, "push", file);
      assert.notEqual(code, 0);
      assert.match(stderr, expected);
    }
  });

  test("a module that needs too much memory at its start is refused", async () => {
    const { code, stderr } = await tickwire(["logic", "test", await moduleWith("huge[call.length] = 1;", "volatile char huge[64 << 20];")]);
    assert.notEqual(code, 0);
    assert.match(stderr, /needs more than 4096 KiB of memory/);
  });

  for (const [name, code, expected] of [
    ["an endless loop", "for (volatile unsigned count = 0;; count++) {}", /more than 100ms of processor time/],
    ["a memory bomb", "for (;;) __builtin_wasm_memory_grow(0, 8);", /needs more than 4096 KiB of memory/],
  ]) {
    test(`${name} is stopped, and the next call works`, async () => {
      const calls = [message("ann", "bad", "{}"), message("ann", "good", "{}")];
      const { stdout } = await testScript(await moduleWith(code), calls, "--call-time", "100ms");
      const [stopped, next] = stdout.trim().split("\n").map((line) => JSON.parse(line));
      assert.match(stopped.error, expected);
      assert.deepEqual(next, { answer: [true], effects: [] });
    });
  }
});

describe("tickwire.d.luau", () => {
  const definitions = readFileSync(join(EXAMPLES, "tickwire.d.luau"), "utf8");
  const namesIn = (text, pattern) => [...text.matchAll(pattern)].map(([, name]) => name).sort();
  const blockAfter = (start) => definitions.split(start)[1].split(/^(?:}|end)$/m)[0];
  const fieldsAfter = (start) => namesIn(blockAfter(start), /^ {2}(\w+):/gm);

  /** The value of a Luau expression in the hook `message`. `keys` lists the keys of a table. */
  async function evaluate(expression) {
    const source = `local function keys(of) local list = {} for key in of do table.insert(list, key) end return list end
      return { message = function() return true, ${expression} end }`;
    const [result] = await resultsOf(fileWith("probe.luau", source), [message("ann", "probe", "{}")]);
    return result.answer[1];
  }

  test("it declares the globals that the sandbox adds to Luau, and no others", async () => {
    // A script cannot list its globals. So it tries each word that the definitions or the code of the sandbox contain.
    const library = readFileSync(new URL("../../../crates/extensions/scripts/logic/src/luau/library.rs", import.meta.url), "utf8");
    const declared = namesIn(definitions, /^declare (?:function )?(\w+)[(:]/gm);
    const words = new Set([...declared, ...namesIn(library, /"(\w+)"/g)]);
    const present = await evaluate(`keys({ ${[...words].map((word) => `${word} = ${word}`).join(", ")} })`);
    const ofLuau = ["print", "pcall", "xpcall"];
    assert.deepEqual(present.filter((name) => !ofLuau.includes(name)).sort(), declared);
  });

  test("it declares the members of state and json, and no others", async () => {
    for (const name of ["state", "json"]) assert.deepEqual((await evaluate(`keys(${name})`)).sort(), fieldsAfter(`declare ${name}: {`));
  });

  test("it declares the methods of decimals, and no others", () => {
    const source = readFileSync(new URL("../../../crates/extensions/scripts/logic/src/luau/decimal.rs", import.meta.url), "utf8");
    assert.deepEqual(namesIn(blockAfter("type Decimal with"), /function ([a-z]\w*)/g), namesIn(source, /add_method\("(\w+)"/g));
  });

  test("it declares the fields of clients and quotes, and no others", async () => {
    const source = `local function keys(of) for key in of do log(key) end return {} end
      return { symbols = { "*" }, quote = keys, rights = keys }`;
    const client = { user: "ann", address: "192.0.2.7", claims: {} };
    const quote = { symbol: "EURUSD", bid: "1", ask: "2", bid_size: "3", ask_size: "4", last: "5", last_size: "6", ts: 7 };
    const results = await resultsOf(fileWith("probe.luau", source), [JSON.stringify({ rights: [client] }), JSON.stringify({ quote: [quote] })]);
    const [ofClient, ofQuote] = results.map(({ effects }) => effects.map(({ log }) => log[0]).sort());
    assert.deepEqual(fieldsAfter("type Client = {"), ofClient);
    assert.deepEqual(fieldsAfter("type Quote = {"), ofQuote);
    assert.deepEqual(fieldsAfter("type Input = {"), ofQuote);
  });

  test("it declares the hooks and settings of a script, and no others", async () => {
    const { stderr } = await tickwire(["logic", "test", fileWith("probe.luau", "return { unknown = 1 }")]);
    const [, hooks, settings] = stderr.match(/the hooks are (.*), and the settings are (.*)/);
    assert.deepEqual(fieldsAfter("type Script = {"), `${hooks}, ${settings}`.split(", ").sort());
  });
});

test("a module gets an input without bid and ask only with optional_sides", async () => {
  const records = fileWith("records.csv", "symbol,last,ts\nA,100,1700000000000000\n");
  const literal = (value) => `TEXT(${JSON.stringify(JSON.stringify(value))})`;
  for (const isOptional of [false, true]) {
    const description = { derive: { B: { from: ["A"] } }, optional_sides: isOptional };
    const file = await compiled(`#include "abi.h"
      static void respond(Text call) {
        append(member(call, ${literal("derive")}).length ? ${literal({ answer: [{ last: "7" }] })} : ${literal(description)});
      }`);
    const { stdout, stderr } = await tickwire(["logic", "test", file, "--quotes", records, "--call-time", "1s"]);
    assert.deepEqual([stdout.includes('"last":"7"'), stderr.includes("optional_sides")], [isOptional, !isOptional], stdout + stderr);
  }
});
