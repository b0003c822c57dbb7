// The examples in the section "Clients" of docs/coap.md run as they are written, with the configuration of that page.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { Udp } from "../../support/js/coap-raw.mjs";
import { OPERATOR_KEY, command } from "../../support/js/devices.mjs";
import { Daemon, TICKWIRE, eventually, temporaryFolder } from "../../support/js/harness.mjs";
import { enterOwnNetwork } from "../../support/js/own-network.mjs";
import { AIOCOAP, CALIFORNIUM } from "./drivers.mjs";

const skip = enterOwnNetwork();

const page = readFileSync(new URL("../../../docs/coap.md", import.meta.url), "utf8");
const blocksOf = (text) => [...text.matchAll(/^```(\w+)\n(.*?)^```/gms)].map(([, language, code]) => ({ language, code }));
const config = blocksOf(page).find(({ language }) => language === "toml").code;
const examples = blocksOf(page.split("\n## ").find((section) => section.startsWith("Clients")));
const KEY = config.match(/secret = "(.*)"/)[1];

/** For each language, returns the command that runs an example. It may put a file into the folder. */
const COMMANDS = {
  sh: (code) => ["bash", "-e", "-c", code.trim()],
  python: (code) => [AIOCOAP, "-c", code],
  js(code, folder) {
    symlinkSync(new URL("../../node_modules", import.meta.url), join(folder, "node_modules"));
    return [process.execPath, "--input-type=module", "--eval", code];
  },
  java(code, folder) {
    const lines = code.split("\n");
    const [imports, body] = [true, false].map((isImport) => lines.filter((line) => line.startsWith("import ") === isImport).join("\n"));
    const main = `public static void main(String[] args) throws Exception {\n${body}\nThread.currentThread().join();\n}`;
    writeFileSync(join(folder, "Example.java"), `${imports}\nclass Example { ${main} }`);
    return ["java", ...CALIFORNIUM, "Example.java"];
  },
};

test("the page has an example for each client", () => {
  const names = ["coap-client-notls", "from aiocoap", 'from "coap"', "californium", "coaps://"];
  assert.deepEqual(examples.map(({ code }) => names.find((name) => code.includes(name))), names);
});

for (const [index, { language, code }] of examples.entries()) {
  test(`example ${index + 1} (${language}) publishes a temperature and prints a command`, { skip }, async (t) => {
    const folder = temporaryFolder();
    const operator = `[[auth.key]]\nname = "operator"\nsecret = "${OPERATOR_KEY}"\nscopes = ["devices"]\n`;
    writeFileSync(join(folder, "tickwire.toml"), config + operator);
    const isReady = async () => (await fetch("http://127.0.0.1:4040/readyz")).ok;
    const node = new Daemon(TICKWIRE, ["serve", "-c", join(folder, "tickwire.toml")], isReady);
    t.after(() => node.kill());
    await node.up();

    const [program, ...args] = COMMANDS[language](code, folder);
    const example = spawn(program, args, { cwd: folder, env: { ...process.env, KEY } });
    t.after(() => example.kill("SIGKILL"));
    let output = "";
    for (const stream of [example.stdout, example.stderr]) stream.on("data", (chunk) => { output += chunk; });
    const wait = { within: 60_000, detail: () => `${output}\n${node.log}`, stop: () => example.exitCode !== null };

    await eventually(async () => (await command({ http: 4000 }, "meter-7", "open the valve")).status === "delivered", { what: "a command", ...wait });
    await eventually(() => output.includes("open the valve"), { what: "the command in the output", ...wait });
    const reader = await Udp.open(t, 5683);
    assert.equal((await reader.request("GET", `/ps/device/meter-7/temperature?${await reader.login(OPERATOR_KEY)}`)).payload, "21.5");
  });
}
