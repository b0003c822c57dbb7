import { execFileSync } from "node:child_process";
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, it } from "vitest";

const PAGE = join(import.meta.dirname, "..");

/** The files of a folder with their content, by path. */
function files(folder: string): Record<string, string> {
  const paths = readdirSync(folder, { recursive: true, withFileTypes: true }).filter((entry) => entry.isFile());
  const named = paths.map((entry) => join(entry.parentPath, entry.name)).sort();
  return Object.fromEntries(named.map((path) => [path.slice(folder.length + 1), readFileSync(path, "utf8")]));
}

it("has the chart, the ladder and the optional tools in files of their own, so that the page itself stays small", () => {
  const assets = Object.entries(files(join(PAGE, "dist", "assets"))).filter(([name]) => name.endsWith(".js"));
  const [page, chart, ladder, tools] = ["index-", "panel-", "ladder-", "on-demand-"].map((prefix) => assets.find(([name]) => name.startsWith(prefix))?.[1] ?? "");
  expect(assets).toHaveLength(4);
  expect(page?.length).toBeLessThan(96 * 1024);
  expect(chart?.length).toBeLessThan(192 * 1024);
  expect(`${ladder}${tools}`.length).toBeLessThan(8 * 1024);
  expect(chart).toContain("TradingView Lightweight Charts™, Copyright");
});

it("leaves the protocol to the client package", () => {
  expect(Object.entries(files(join(PAGE, "src"))).filter(([, text]) => /from "phoenix"/.test(text))).toEqual([]);
});

it.each([
  ["the market", PAGE],
  ["the examples", join(PAGE, "../../../extensions/shared/page")],
])("has the current build of %s in the repository; `make page` updates it", (_name, folder) => {
  const fresh = mkdtempSync(join(tmpdir(), "tickwire-page-"));
  try {
    const { NODE_ENV: _, ...env } = process.env;
    execFileSync("npm", ["run", "--silent", "build"], { cwd: folder, env: { ...env, TICKWIRE_PAGE: fresh }, stdio: "pipe" });
    expect(files(join(folder, "dist"))).toEqual(files(fresh));
  } finally {
    rmSync(fresh, { recursive: true });
  }
}, 60_000);
