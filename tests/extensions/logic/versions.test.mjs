// Versions of a script change in a running cluster, and reach nodes that start later.
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import {
  GENEROUS, PUBLISH_KEY, fileWith, formCluster, logged, logic, metric, observeRows, observeText, push, startNode, startNodes, temporaryFolder, until,
} from "../../support/js/harness.mjs";
import { ask, attempt, connect, enter } from "../../support/js/phoenix.mjs";

const ROOM = "room:lobby";
const SETTINGS = `${GENEROUS}
[[channel]]
pattern = "room:*"
kind = "room"
broadcast = ["shout"]
echo = ["shout", "which"]
logic = "stamp"
`;

/** A guard that writes a mark into each message, so that clients see which version has run. */
const stamp = (mark) => `return { message = function(client, topic, event, payload)
  payload.mark = "${mark}"
  if payload.line then log(payload.line) end
  return true, payload
end }`;

/** It compiles and starts, and fails in line 2 of each call. */
const BROKEN = `return { message = function(client, topic, event, payload)
  return #payload.missing > 0
end }`;

/** The mark that a new client of the node gets. */
async function markAt(t, node, payload = {}) {
  const client = connect(t, node, "visitor");
  await enter(client, ROOM);
  const answer = await ask(client, ROOM, "which", payload);
  client.close();
  return answer.reply?.mark ?? answer.reason;
}

/** Waits until all nodes run a version of `stamp` for this share. */
function runs(nodes, version, share = 1) {
  const shareAt = (node) => metric(node, "tickwire_logic_share", { script: "stamp", version });
  return until(`stamp@${version} has the share ${share}`, async () => (await Promise.all(nodes.map(shareAt))).every((it) => it === share), nodes);
}

/** Runs a command that must succeed, and returns what it prints. */
async function change(node, ...args) {
  const { code, stdout, stderr } = await logic(node, ...args);
  assert.equal(code, 0, stderr);
  return stdout;
}

const listed = async (node) => JSON.parse(await change(node, "list", "--json")).versions;

/** Calls the admin port, because the command does not print the code of a refusal. */
async function request(node, method, path, body) {
  const answer = await fetch(`http://127.0.0.1:${node.admin}${path}`, { method, body, headers: { authorization: `Bearer ${PUBLISH_KEY}` } });
  return { status: answer.status, ...(await answer.json()) };
}

/** Users who take turns to send numbered messages to the room, until `stop`. */
class Crowd {
  users = [];
  /** `{ number, user, mark, reason }` of each message that has an answer. */
  answered = [];
  closedSockets = 0;
  #sent = 0;

  static async gather(t, nodes, count) {
    const crowd = new Crowd();
    for (let index = 0; index < count; index++) {
      const name = `user-${index}`;
      const client = connect(t, nodes[index % nodes.length], name);
      client.socket.onClose(() => { crowd.closedSockets += 1; });
      crowd.users.push({ name, client, room: await enter(client, ROOM) });
    }
    crowd.isSending = true;
    crowd.sending = Promise.all(Array.from({ length: 6 }, () => crowd.#send()));
    t.after(() => { crowd.isSending = false; });
    return crowd;
  }

  async #send() {
    while (this.isSending) {
      const number = this.#sent++;
      const { name, client } = this.users[number % this.users.length];
      const { reply, reason } = await attempt(client, ROOM, "shout", { number });
      this.answered.push({ number, user: name, mark: reply?.mark, reason });
      // Each message goes to all other users. This leaves time for the commands.
      await sleep(30);
    }
  }

  /** Waits for a new message of each user. Returns the users by the mark of that message, or by the reason of its refusal. */
  async round() {
    const first = this.#sent;
    const results = new Map();
    await until("a message of each user", () => {
      const answered = this.answered.filter(({ number, reason }) => number >= first && reason !== "busy");
      for (const { user, mark, reason } of answered) results.set(user, reason ?? mark);
      return results.size === this.users.length;
    });
    const users = {};
    for (const [user, result] of results) (users[result] ??= []).push(user);
    return users;
  }

  stop() {
    this.isSending = false;
    return this.sending;
  }

  /** The counts of the clients. A message is lost if it was accepted, and another user lacks it. */
  counts() {
    const accepted = this.answered.filter(({ reason }) => !reason);
    const refused = this.answered.filter(({ reason }) => reason);
    const received = this.users.map(({ room }) => room.of("shout").map(({ number }) => number));
    const sets = received.map((numbers) => new Set(numbers));
    const refusals = (code) => refused.filter(({ reason }) => reason === code).length;
    return {
      sent: this.#sent,
      accepted: accepted.length,
      deliveries: received.flat().length,
      logicFailed: refusals("logic_failed"),
      busy: refusals("busy"),
      otherRefusals: refused.length - refusals("logic_failed") - refusals("busy"),
      lost: accepted.filter(({ number, user }) => this.users.some(({ name }, index) => name !== user && !sets[index].has(number))).length,
      duplicates: received.flat().length - sets.reduce((sum, set) => sum + set.size, 0),
      refusedButDelivered: refused.filter(({ number }) => sets.some((set) => set.has(number))).length,
      closedSockets: this.closedSockets,
      closedChannels: this.users.reduce((sum, { room }) => sum + room.errors + room.closes, 0),
    };
  }
}

test("under load, versions change and a broken one is withdrawn, without a lost message or a closed socket", async (t) => {
  const nodes = await startNodes(t, 3, SETTINGS);
  const first = await push(nodes[0], "stamp", stamp("first"));
  await runs(nodes, first);
  const crowd = await Crowd.gather(t, nodes, 100);
  const report = (step, users) => t.diagnostic(`${step}: ${Object.entries(users).map(([mark, names]) => `${names.length} users get ${mark}`).join(", ")}`);
  const expectAll = async (step, mark) => {
    const users = await crowd.round();
    report(step, users);
    assert.deepEqual(Object.keys(users), [mark], step);
  };
  await expectAll(`stamp@${first} for all`, "first");

  const second = await push(nodes[1], "stamp", stamp("second"), "--share", "5%");
  await runs(nodes, second, 0.05);
  const trial = await crowd.round();
  report(`stamp@${second} for 5 %`, trial);
  assert.deepEqual(Object.keys(trial).sort(), ["first", "second"]);
  assert.ok(trial.second.length <= 10, `${trial.second}`);
  assert.deepEqual((await crowd.round()).second.sort(), trial.second.sort(), "the share keeps its users");

  assert.equal(await push(nodes[2], "stamp", stamp("second")), second);
  await runs(nodes, second);
  await expectAll(`stamp@${second} for all`, "second");

  // It can be withdrawn before the command has printed its answer.
  const broken = await push(nodes[0], "stamp", BROKEN);
  const { withdrawn } = await until("the withdrawal", async () => (await listed(nodes[1])).find((it) => it.version === broken && it.withdrawn), nodes);
  assert.match(withdrawn, new RegExp(`^stamp@${broken}:2: `));
  await runs(nodes, second);
  await expectAll(`stamp@${broken} is withdrawn`, "second");

  assert.equal(await change(nodes[2], "use", "stamp", first), `stamp@${first}\n`);
  await runs(nodes, first);
  await expectAll(`stamp@${first} again`, "first");

  await crowd.stop();
  // The counts say more than the error of this wait.
  await until("all messages", () => crowd.counts().lost === 0).catch(() => {});
  const { sent, accepted, deliveries, logicFailed, busy, ...faults } = crowd.counts();
  t.diagnostic(`${sent} messages sent, ${accepted} accepted, ${deliveries} deliveries, ${logicFailed} refused with logic_failed, ${busy} with busy`);
  t.diagnostic(`${faults.lost} lost messages, ${faults.closedSockets} closed sockets`);
  assert.deepEqual(faults, { otherRefusals: 0, lost: 0, duplicates: 0, refusedButDelivered: 0, closedSockets: 0, closedChannels: 0 });
  assert.ok(logicFailed >= 10, "a withdrawal needs the failures of ten users");

  const withdrawals = await Promise.all(nodes.map((node) => metric(node, "tickwire_logic_withdrawals_total", { version: broken })));
  assert.deepEqual(withdrawals.sort(), [0, 0, 1]);
  for (const [event, detail] of [["logic_changed", `stamp@${second} 5%`], ["logic_withdrawn", `stamp@${broken}, now stamp@${second} 100%`]]) {
    const isIt = (row) => row.event === event && row.detail.includes(detail);
    await until(`the event ${event}`, async () => (await observeRows(nodes[0], "events")).some(isIt));
  }
});

test("an operator manages the versions through any node", async (t) => {
  const nodes = await startNodes(t, 3, SETTINGS);
  const [n1, n2, n3] = nodes;
  const one = await push(n1, "stamp", stamp("one"));

  await t.test("a version is named after the SHA-256 of its file, and a push without a store warns", async () => {
    const { stdout, stderr } = await logic(n2, "push", fileWith("other.luau", stamp("one")), "--name", "stamp");
    assert.equal(stdout, `stamp@${createHash("sha256").update(stamp("one")).digest("hex").slice(0, 8)}\n`);
    assert.match(stderr, /^warning: there is no \[store\], so the script is lost when all nodes have ended$/m);
  });

  await t.test("back ends a share first, and then returns to the version before", async () => {
    const two = await push(n1, "stamp", stamp("two"));
    await runs(nodes, await push(n1, "stamp", stamp("three"), "--share", "50%"), 0.5);
    for (const [node, version, mark] of [[n2, two, "two"], [n3, one, "one"]]) {
      assert.equal(await change(node, "back", "stamp"), `stamp@${version}\n`);
      await runs(nodes, version);
      assert.equal(await markAt(t, n1), mark);
    }
    const { code, stderr } = await logic(n1, "back", "stamp");
    assert.equal(code, 1);
    assert.match(stderr, /there is no earlier version/);
  });

  await t.test("logs, metrics and the observer name the version", async () => {
    const version = await push(n1, "stamp", stamp("named"));
    const label = `stamp@${version}`;
    await runs(nodes, version);
    assert.equal(await markAt(t, n2, { line: "hello" }), "named");
    assert.equal(await markAt(t, n2, "not an object"), "logic_failed");

    const entry = (message) => until(message, () => logged(n2, message).find(({ script }) => script === label), [n2]);
    await entry("a version of a script runs");
    assert.equal((await entry("a script has logged a line")).line, "hello");
    assert.match((await entry("a call of a script has failed")).error, new RegExp(`^${label}:2: `));

    for (const outcome of ["ok", "failed"]) {
      assert.equal(await metric(n2, "tickwire_logic_calls_total", { script: "stamp", version, hook: "message", outcome }), 1, outcome);
    }
    const metrics = await (await fetch(`http://127.0.0.1:${n2.admin}/metrics`)).text();
    assert.deepEqual(metrics.split("\n").filter((line) => line.startsWith("tickwire_logic_") && !/version="[0-9a-f]{8}"/.test(line)), []);

    const rows = await until("a row of each node", async () => {
      const running = (await observeRows(n3, "logic")).filter(({ script }) => script === label);
      return running.length === 3 && running.sort((a, b) => a.node.localeCompare(b.node));
    });
    assert.deepEqual(rows.map((row) => [row.state, row.share_percent, row.failures]), [["running", 100, 0], ["running", 100, 1], ["running", 100, 0]]);
    assert.match(rows[1].last_error, new RegExp(`^${label}:2: `));
    assert.match(await observeText(n3, "logic"), new RegExp(`${label} +n\\d +running`));
  });

  await t.test("the last 20 versions stay, and each of them can be used", async () => {
    const versions = [];
    for (let number = 0; number < 21; number++) {
      versions.push((await request(nodes[number % 3], "POST", "/logic/stamp", stamp(number))).running[0].version);
    }
    await runs(nodes, versions[20]);
    assert.deepEqual((await listed(n1)).map(({ version }) => version), versions.slice(1).reverse());
    assert.match(await change(n2, "list"), new RegExp(`^SCRIPT +VERSION +SHARE .*\nstamp +${versions[20]} +100% .* tests +-\nstamp +${versions[19]} +0% `));
    assert.equal((await request(n2, "POST", `/logic/stamp/use?version=${versions[0]}`)).code, "no_such_version");
    await change(n3, "use", "stamp", versions[1]);
    await runs(nodes, versions[1]);
    assert.equal(await markAt(t, n1), "1");
  });

  await t.test("a script can be removed, unless the settings name it as a guard", async () => {
    assert.equal((await request(n1, "DELETE", "/logic/stamp")).code, "script_in_use");
    const refused = await logic(n1, "remove", "stamp");
    assert.equal(refused.code, 1);
    assert.match(refused.stderr, /first remove logic = "stamp" from the settings/);

    await push(n1, "spare", 'return { symbols = {"*"}, quote = function() end }');
    const shares = () => Promise.all(nodes.map((node) => metric(node, "tickwire_logic_share", { script: "spare" })));
    await until("spare runs", async () => (await shares()).every((share) => share === 1));
    await change(n2, "remove", "spare");
    await until("spare is gone", async () => (await shares()).every((share) => share === 0));
    assert.deepEqual([...new Set((await listed(n3)).map(({ script }) => script))], ["stamp"]);
    for (const [method, path] of [["DELETE", ""], ["POST", "/back"], ["POST", `/use?version=${one}`]]) {
      assert.equal((await request(n3, method, `/logic/spare${path}`)).code, "no_such_script", path);
    }
  });

  await t.test("a node that joins later runs the scripts, and keeps them when the others have ended", async () => {
    const before = await push(n1, "stamp", stamp("before"));
    const version = await push(n1, "stamp", stamp("late"));
    const late = await startNode(t, SETTINGS, { name: "n4", seeds: nodes.map(({ mesh }) => mesh) });
    await formCluster([...nodes, late]);
    await runs([late], version);
    assert.equal(await markAt(t, late), "late");
    for (const node of nodes) await node.down();
    await formCluster([late]);
    assert.equal(await change(late, "back", "stamp"), `stamp@${before}\n`);
    await runs([late], before);
    assert.equal(await markAt(t, late), "before");
  });
});

test("with a store, the versions survive the end of all nodes", async (t) => {
  const nodes = await startNodes(t, 3, () => `${SETTINGS}\n[store]\nkind = "embedded"\npath = "${temporaryFolder()}"\n`);
  const old = await push(nodes[0], "stamp", stamp("old"));
  const { stdout, stderr } = await logic(nodes[1], "push", fileWith("stamp.luau", stamp("kept")));
  assert.doesNotMatch(stderr, /\[store\]/);
  const kept = stdout.trim().split("@")[1];
  await runs(nodes, kept);
  const before = await listed(nodes[0]);

  await Promise.all(nodes.map((node) => node.down()));
  await Promise.all(nodes.map((node) => node.up()));
  await formCluster(nodes);
  await runs(nodes, kept);
  for (const node of nodes) assert.equal(await markAt(t, node), "kept");
  assert.deepEqual(await listed(nodes[2]), before);
  await change(nodes[2], "back", "stamp");
  await runs(nodes, old);
  assert.equal(await markAt(t, nodes[0]), "old");
});
