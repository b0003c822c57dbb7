// The dashboards in the chart must match their source and be valid for Grafana.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, readdirSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { FOLDER, dashboards, file, text } from "../../../deploy/monitoring/dashboards.mjs";
import { headings } from "./files.mjs";

test("the dashboards in the chart are up to date", () => {
  for (const one of dashboards) assert.equal(readFileSync(file(one), "utf8"), text(one), `${one.title}: make dashboards`);
  assert.equal(readdirSync(FOLDER).length, dashboards.length);
});

test("every panel has a description, which only refers to existing sections of the runbook", () => {
  for (const { title, panels } of dashboards) {
    for (const panel of panels) {
      assert.ok(panel.description, `${title}, ${panel.title}`);
      for (const [, section] of panel.description.matchAll(/"([^"]+)"/g)) {
        assert.ok(headings.some((heading) => heading.replaceAll("`", "").startsWith(section)), `${title}, ${panel.title}: no section ${section}`);
      }
    }
  }
});

/** Grafana's types use enumerations for values that are plain text in its files. */
const TYPES = `
import type { Dashboard, Panel } from "@grafana/schema";
${Object.entries({ heatmap: "Heatmap", stat: "Stat", table: "Table", timeseries: "TimeSeries" })
    .map(([type, name]) => `import type * as ${type} from "@grafana/schema/dist/esm/raw/composable/${type}/panelcfg/x/${name}PanelCfg_types.gen";`).join("\n")}
type Plain<T> = unknown extends T ? T
  : T extends string ? \`\${T}\`
  : T extends number ? (\`\${T}\` extends \`\${infer N extends number}\` ? N : T)
  : T extends boolean | null | undefined ? T
  : T extends (infer U)[] ? Plain<U>[]
  : { [K in keyof T]: Plain<T[K]> };
`;

test("the dashboards match Grafana's types", () => {
  const folder = mkdtempSync(join(tmpdir(), "tickwire-dashboards-"));
  try {
    const lines = dashboards.flatMap(({ panels, annotations, ...rest }, index) => [
      `export const dashboard${index}: Plain<Dashboard> = ${JSON.stringify(rest)};`,
      ...panels.map((panel, at) => {
        const custom = panel.type === "timeseries" ? "timeseries.FieldConfig" : "{}";
        return `export const panel${index}_${at}: Plain<Panel<${panel.type}.Options, ${custom}>> = ${JSON.stringify(panel)};`;
      }),
    ]);
    writeFileSync(join(folder, "dashboards.ts"), TYPES + lines.join("\n"));
    const modules = new URL("node_modules", import.meta.url).pathname;
    symlinkSync(modules, join(folder, "node_modules"));
    const options = ["--noEmit", "--strict", "--skipLibCheck", "--module", "nodenext", "--moduleResolution", "nodenext", "--target", "es2022"];
    execFileSync(process.execPath, [join(modules, "typescript/bin/tsc"), ...options, "dashboards.ts"], { cwd: folder, encoding: "utf8" });
  } catch (error) {
    throw new Error(error.stdout || error);
  } finally {
    rmSync(folder, { recursive: true });
  }
});
