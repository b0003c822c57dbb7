// The column "Sent/s" in the operators' list of topics.
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import WebSocket from "ws";
import { Server, eventually, fetchAdmin, tokenOf } from "../../support/js/harness.mjs";

test("Sent/s and the order of topics respect the max_rate of each subscriber", async (t) => {
  const server = await Server.start();
  t.after(() => server.stop());
  /** @param {string} topic @param {string} [max_rate] */
  async function join(topic, max_rate) {
    const socket = new WebSocket(`${server.socket()}/websocket?vsn=2.0.0&token=${tokenOf("ann")}`);
    socket.on("error", () => {});
    await once(socket, "open");
    socket.send(JSON.stringify(["1", "1", topic, "phx_join", { max_rate }]));
    assert.equal(JSON.parse((await once(socket, "message"))[0])[4].status, "ok");
    return socket;
  }
  let bid = 0;
  /** The rows, once both topics are busy and have this many subscribers together. @param {number} subscribers */
  const busyTopics = (subscribers) => eventually(async () => {
    await server.publish(...Array.from({ length: 40 }, (_, index) => ({ symbol: index % 2 ? "LIMITED" : "MIXED", bid: `${++bid}` })));
    const { rows } = await (await fetchAdmin(server, "/observe/topics")).json();
    return rows.every((row) => row.messages_per_second >= 20) && rows[0].subscribers + rows[1].subscribers === subscribers && rows;
  }, { what: "busy topics" });

  const fastest = await join("ticker:LIMITED", "250ms");
  for (const rate of ["1s", "2s", "2s"]) await join("ticker:LIMITED", rate);
  for (const rate of ["1s", undefined]) await join("ticker:MIXED", rate);
  const [mixed, limited] = await busyTopics(6);
  assert.deepEqual([mixed.topic, mixed.deliveries_per_second], ["ticker:MIXED", mixed.messages_per_second + 1]);
  assert.equal(limited.deliveries_per_second, 6);
  fastest.close();
  assert.equal((await busyTopics(5))[1].deliveries_per_second, 2);
});
