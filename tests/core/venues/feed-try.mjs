// Runs `tickwire feed try` on recordings.
import { spawnSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

const folder = mkdtempSync(join(tmpdir(), "tickwire-profiles-"));
process.on("exit", () => rmSync(folder, { recursive: true }));
let files = 0;

export function file(content) {
  const path = join(folder, String(++files));
  writeFileSync(path, content);
  return path;
}

export const example = (name) => fileURLToPath(new URL(`../../../examples/venues/${name}.toml`, import.meta.url));
export const BITMEX = example("bitmex");
export const URL_LINE = 'url = "ws://127.0.0.1"\n';
export const profile = (text) => file(URL_LINE + text);

export function tryFile(name, recording, ...flags) {
  const args = ["feed", "try", name, "--recording", recording, ...flags];
  const { status, stdout, stderr } = spawnSync(process.env.TICKWIRE_BIN, args, { encoding: "utf8", maxBuffer: 1 << 28, timeout: 120_000 });
  const lines = stdout.split("\n").filter(Boolean);
  return { status, stderr, records: lines.map((line) => JSON.parse(line)) };
}

export function tryMessages(name, messages, ...flags) {
  const lines = messages.map((message) => (typeof message === "string" ? message : JSON.stringify(message)));
  return tryFile(name, file(lines.join("\n")), ...flags);
}
