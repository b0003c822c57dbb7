// Apps for a browser, which Vite builds with the installed package.
import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { ROOT, run } from "../../support/js/harness.mjs";
import { PROJECT, load } from "./project.mjs";
import { serve, shortToken } from "./proxies.mjs";

const { build } = await load("vite");

export function writeApp(name, source) {
  const root = join(PROJECT, name);
  mkdirSync(root, { recursive: true });
  writeFileSync(join(root, "main.tsx"), source);
  return { root };
}

export async function checkTypes({ root }) {
  const flags = ["--noEmit", "--strict", "--jsx", "react-jsx", "--module", "nodenext", "--target", "es2022", "--types", ""];
  await run(join(ROOT, "clients/typescript/node_modules/.bin/tsc"), [...flags, "main.tsx"], { cwd: root }).catch((error) => assert.fail(error.stdout));
}

/** Builds a page in the project, and returns its folder and its scripts. */
export async function buildApp(name, source, head = "") {
  const { root } = writeApp(name, source);
  writeFileSync(join(root, "index.html"), `<title></title>${head}<div id="app"></div><script type="module" src="/main.tsx"></script>`);
  // Only the development build of React subscribes twice in strict mode.
  const define = { "process.env.NODE_ENV": '"development"' };
  const { output } = await build({ root, configFile: false, logLevel: "error", define, build: { modulePreload: false, chunkSizeWarningLimit: 1000 } });
  return { root, scripts: output.flatMap(({ code }) => code ?? []) };
}

/** Serves an app and its tokens until the test `t` ends, and returns the address. */
export function serveApp(t, { root }) {
  return serve(t, async (request, response) => {
    if (request.url === "/token") return response.end(shortToken());
    response.setHeader("content-type", request.url === "/" ? "text/html; charset=utf-8" : "text/javascript");
    response.end(await readFile(join(root, "dist", request.url === "/" ? "index.html" : request.url)).catch(() => ""));
  });
}
