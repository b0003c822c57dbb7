// Reads the rules, the dashboards and the related documentation.
import { readFileSync } from "node:fs";
import { parse } from "yaml";
import { dashboards } from "../../../deploy/monitoring/dashboards.mjs";

export const root = new URL("../../../", import.meta.url);
export const RULES = new URL("deploy/helm/tickwire/files/alerts.yaml", root).pathname;
export const RULE_TESTS = new URL("deploy/monitoring/alerts.test.yaml", root).pathname;

const page = (path) => readFileSync(new URL(path, root), "utf8");
export const rules = parse(page(RULES)).groups.flatMap((group) => group.rules);
export const alerts = rules.filter((rule) => rule.alert);
export const ruleTests = parse(page(RULE_TESTS)).tests;
export const headings = page("docs/runbook.md").match(/^## .*/gm).map((line) => line.slice(3));

/** The metrics in docs/metrics.md with their labels. */
export const documented = new Map(
  [...page("docs/metrics.md").matchAll(/^\| `(\w+)` \| (?:gauge|counter|histogram) \|([^|]*)\|/gm)]
    .map(([, name, labels]) => [name, labels.match(/\w+/g) ?? []]),
);

/** Every expression in a panel or an annotation, with its position. */
export const queries = dashboards.flatMap((dashboard) => [
  ...dashboard.annotations.list.map(({ name, target }) => ({ place: `${dashboard.title}, ${name}`, expr: target.expr, legendFormat: "" })),
  ...dashboard.panels.flatMap((panel) => panel.targets.map(({ expr, legendFormat }) => ({ place: `${dashboard.title}, ${panel.title}`, expr, legendFormat }))),
]);
