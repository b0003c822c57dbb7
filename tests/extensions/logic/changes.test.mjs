// A change of versions that would harm a cluster of three nodes is undone, refused, or has a warning.
import assert from "node:assert/strict";
import { test } from "node:test";
import { siteKey } from "../../support/js/edge.mjs";
import { GENEROUS, fileWith, logged, logic, push, reload, startNodes, until } from "../../support/js/harness.mjs";

const SETTINGS = `${GENEROUS}
[[channel]]
pattern = "ticker:*"
kind = "ticker"

[[channel]]
pattern = "state:*"
kind = "state"
write = "nobody"

${siteKey("paris", { allow: ["ticker:*"] })}
${siteKey("lyon", { allow: ["state:plans"] })}`;

const FAILING = 'error("broken")';
const formula = (symbol, input, body = "return quote") => `return { derive = { ${symbol} = { from = {"${input}"}, value = function(quote) ${body} end } } }`;
const follower = (symbol, body) => `return { symbols = {"${symbol}"}, quote = function() ${body} end }`;

test("changes of versions", async (t) => {
  const nodes = await startNodes(t, 3, SETTINGS);
  const [n1, n2, n3] = nodes;

  async function running(name) {
    const { versions } = JSON.parse((await logic(n3, "list", "--json")).stdout);
    return versions.find((it) => it.script === name && it.share_percent === 100).version;
  }

  /** Publishes quotes until a node logs a message about a version. */
  function publishUntil(symbol, message, label) {
    let bid = 0;
    return until(message, async () => {
      await n2.publish({ symbol, bid: ++bid, ask: bid + 1 });
      return nodes.flatMap((node) => logged(node, message)).some(({ script }) => script === label);
    }, nodes);
  }

  async function refusal(...args) {
    const { code, stderr } = await logic(n2, ...args);
    assert.equal(code, 1, stderr);
    return stderr;
  }

  for (const [name, source] of [["derive", (body) => formula("CROSS", "IN", body)], ["quote", (body) => follower("IN", body)]]) {
    await t.test(`a version is withdrawn if ${name} always fails for its only symbol`, async () => {
      const good = await push(n1, name, source(""));
      const bad = await push(n1, name, source(FAILING));
      await publishUntil("IN", "a version of a script was withdrawn after its failures", `${name}@${bad}`);
      await until("the good version", async () => (await running(name)) === good, nodes);
    });
  }

  await t.test("neither back nor a withdrawal closes a cycle", async () => {
    const first = await push(n1, "a", formula("A", "B"));
    const second = await push(n1, "a", formula("A", "X", FAILING));
    await push(n1, "b", formula("B", "A"));
    assert.match(await refusal("back", "a"), /A depends on itself: A from B from A/);
    await publishUntil("X", "a failing version of a script cannot be withdrawn", `a@${second}`);
    assert.equal(await running("a"), second);
    await logic(n2, "remove", "b");
    await logic(n2, "back", "a");
    await until("the first version", async () => (await running("a")) === first, nodes);
  });

  await t.test("back does not give a symbol a second script", async () => {
    await push(n1, "c", formula("C", "Y"));
    await push(n1, "c", formula("D", "Y"));
    await push(n1, "other", formula("C", "Z"));
    assert.match(await refusal("back", "c"), /other@\w+ computes C already/);
  });

  await t.test("a share does not close a cycle with the version that stays", async () => {
    await push(n1, "turned", formula("E", "F"));
    assert.match(await refusal("push", fileWith("turned.luau", formula("F", "E")), "--share", "50%"), /depends on itself/);
    await push(n1, "turned", formula("F", "E"));
  });

  await t.test("push, back and a reload name the sites that may not read a state of a guard", async () => {
    const guard = (states) => fileWith("plans.luau", `return { edge = true, states = {${states}}, join = function() return true end }`);
    const warning = /^warning: add state:plans to allow .*: paris$/m;
    assert.match((await logic(n1, "push", guard('"plans"'))).stderr, warning);
    assert.doesNotMatch((await logic(n1, "push", guard(""))).stderr, /allow/);
    assert.match((await logic(n1, "back", "plans")).stderr, warning);
    await reload(n1, '["state:plans"]', '["state:other"]');
    await until("the warning", () => logged(n1, "edge locations may not read a state of a script").some(({ cause }) => cause.endsWith("lyon, paris")), nodes);
  });
});
