// The programs that show prices. Each has these functions:
//
// take()         returns the new samples `{ at, name, price, isLive, reason, isPolled }`. Polled ones are taken at a steady rate, the others on delivery
// block(plan)    makes the program block for `plan.ms` at a time as it handles values, until the time `plan.until`
import { readFileSync } from "node:fs";
import { buildApp, serveApp } from "../packages/apps.mjs";
import { python } from "../packages/project.mjs";
import { serve } from "../packages/proxies.mjs";

const own = (name) => new URL(`readers/${name}`, import.meta.url).pathname;

async function openTab(t, browser, url, settings) {
  const pauses = await serve(t, (request, response) => {
    setTimeout(() => response.writeHead(204, { "access-control-allow-origin": "*" }).end(), Number(request.url.slice(1)));
  });
  const page = await browser.newPage({ ignoreHTTPSErrors: true, bypassCSP: true, reducedMotion: "reduce", viewport: { width: 1200, height: 600 } });
  await page.addInitScript(`globalThis.settings = ${JSON.stringify({ ...settings, pauses })};\n${readFileSync(own("tab.js"))}`);
  await page.goto(url);
  return {
    page,
    // Playwright would take seconds to copy the objects, and block the tab and the relays meanwhile.
    take: async () => JSON.parse(await page.evaluate("JSON.stringify(probe.samples.splice(0))")),
    block: (plan) => page.evaluate(`probe.plan = ${JSON.stringify(plan)}`),
  };
}

export async function startPackage(t, browser, settings) {
  const app = await buildApp("recency", readFileSync(own("package.js"), "utf8"));
  return openTab(t, browser, await serveApp(t, app), settings);
}

export async function startPage(t, browser, settings) {
  const tab = await openTab(t, browser, `${settings.url}/?symbol=${settings.symbols[0]}&token=${settings.token}`, settings);
  await tab.page.addScriptTag({ path: own("page.js") });
  return tab;
}

export function startPython(t, settings) {
  const program = python(t, own("package.py"), JSON.stringify(settings));
  return {
    take() {
      if (program.errors.includes("Traceback")) throw new Error(program.errors);
      return program.lines.splice(0).map((line) => JSON.parse(line));
    },
    block: (plan) => program.stdin.write(`${JSON.stringify(plan)}\n`),
  };
}
