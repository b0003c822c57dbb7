// The readiness of an edge node that cannot run a guard.
import assert from "node:assert/strict";
import { test } from "node:test";
import { PUBLIC_KEY, openLine, signedToken, siteKey, startCore, startEdge } from "../../support/js/edge.mjs";
import { GENEROUS, channel, push, until } from "../../support/js/harness.mjs";
import { readiness } from "../../support/js/operator.mjs";

const RULES = `[auth]\nlogic = "plans"\n${channel("ticker:*", "ticker", 'join = "token"')}${channel("state:far", "state", 'logic = "far"')}`;
const PRIVATE_STATE = channel("state:plans", "state", 'join = "nobody"\nwrite = "nobody"');
const plans = (fields) => `return { ${fields}, rights = function() return { "*" } end }`;

test("an edge node is ready only while it can run the script of auth.logic", async (t) => {
  const [core] = await startCore(t, 1, GENEROUS + RULES + PRIVATE_STATE + siteKey("paris", { allow: ["ticker:*"] }));
  await core.publish({ symbol: "A", bid: 1 });
  await push(core, "plans", plans("edge = true"));
  const edge = await startEdge(t, await openLine(t, [core], 0), { settings: GENEROUS + PUBLIC_KEY });
  const status = async () => (await fetch(edge.url("/v1/quotes/A"), { headers: { authorization: `Bearer ${signedToken("ann")}` } })).status;

  for (const [fields, expected, check] of [
    ["edge = false", 503, /script plans: .*edge = true/],
    ["edge = true", 200, /guard far: is not loaded/],
    ['edge = true, private = { "plans" }', 503, /script plans: cannot run: state:plans/],
  ]) {
    await push(core, "plans", plans(fields));
    await until(`${expected} with ${fields}`, async () => {
      const { isReady, checks } = await readiness(edge);
      assert.match(checks, check);
      assert.equal(isReady, expected === 200, checks);
      return (await status()) === expected;
    }, [edge]);
  }
});
