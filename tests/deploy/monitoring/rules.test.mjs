// Runs the unit tests of the alerts, and checks that every alert has the required parts.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { RULES, RULE_TESTS, alerts, headings, ruleTests } from "./files.mjs";

const promtool = `${process.env.TICKWIRE_TOOLS}/promtool`;

test("the rules are valid and pass their unit tests", () => {
  execFileSync(promtool, ["check", "rules", RULES], { encoding: "utf8" });
  execFileSync(promtool, ["test", "rules", RULE_TESTS], { encoding: "utf8" });
});

test("every alert has a unit test in which it fires, and a similar case in which it does not", () => {
  for (const { alert, labels } of alerts) {
    const own = ruleTests.filter((one) => one.alert_rule_test?.some(({ alertname }) => alertname === alert));
    const expected = own.flatMap((one) => one.alert_rule_test).flatMap((one) => one.exp_alerts).map((one) => one.exp_labels);
    const isThis = (found) => Object.entries(labels).every(([name, value]) => found[name] === value);
    assert.ok(expected.some(isThis), `no unit test in which ${alert} ${JSON.stringify(labels)} fires`);
    assert.ok(own.some((one) => one.input_series.some(({ series }) => series.includes('job="fine'))), `no unit test has a similar case in which ${alert} must not fire`);
    assert.ok(!expected.some(({ job }) => job.startsWith("fine")), `${alert} fires in a healthy case`);
  }
});

test("every alert has a severity, a description and a section in the runbook", () => {
  for (const { alert, labels, annotations } of alerts) {
    assert.match(labels.severity, /^(critical|warning|info)$/, alert);
    assert.ok(annotations.summary && annotations.description, alert);
    assert.ok(headings.includes(annotations.runbook), `docs/runbook.md has no section ${annotations.runbook}, which ${alert} names`);
  }
});
