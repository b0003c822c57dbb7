// Players move on a map that is cut into cells. The cells are states of a cluster, and each player gets only the changes of its own cell.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { Usage, quantile } from "./machine.mjs";
import { Player, StateClient } from "./states.mjs";
import { each } from "./yjs.mjs";

const sorted = (records) => Object.fromEntries(Object.entries(records).sort());

export default async function ({ nodes, players, cells, seconds }) {
  const delays = [];
  let messages = 0;
  const clients = await each(players, 50, async (number) => {
    const cell = number % cells;
    const own = `${cell}/${number}`;
    const onChange = ({ put = {}, patch = {} }, _, arrived) => {
      messages++;
      for (const [key, { at }] of [...Object.entries(put), ...Object.entries(patch)]) {
        assert(key.startsWith(`${cell}/`), `${key} arrived at a client in cell ${cell}`);
        if (key !== own) delays.push(arrived - at);
      }
    };
    const client = await StateClient.join(nodes[number % nodes.length].port, `state:cell-${cell}`, onChange);
    // Each player has its own speed: 5 to 10 moves a second.
    Object.assign(client, { cell, key: own, player: new Player(), pause: 100 + Math.random() * 100 });
    await client.push("change", { put: { [client.key]: { ...client.player.fields(), at: performance.now() } } });
    return client;
  });
  await sleep(1000);

  const usage = new Usage(...nodes.map(({ pid }) => pid), process.pid);
  const start = performance.now();
  const end = start + seconds * 1000;
  for (const client of clients) {
    client.next = start + Math.random() * client.pause;
    client.postpone();
  }
  delays.length = messages = 0;
  let moves = 0;
  for (let now = start; now < end; await sleep(1), now = performance.now()) {
    for (const client of clients) {
      if (client.next > now) continue;
      client.next += client.pause;
      client.push("change", { patch: { [client.key]: { ...client.player.move(), at: performance.now() } } });
      moves++;
    }
  }
  const { cpu, others } = usage.read();
  await sleep(1000);
  for (const client of clients) client.catchUp();
  const result = { moves: moves / seconds, messages: messages / seconds, p50: quantile(delays, 0.5), p99: quantile(delays, 0.99), others };

  for (let cell = 0; cell < cells; cell++) {
    const inCell = clients.filter((client) => client.cell === cell);
    const moved = inCell.map(({ key, player }) => [key, player.fields()]);
    const copies = inCell.map(({ records }) => records);
    for (const { port } of nodes) copies.push((await (await fetch(`http://127.0.0.1:${port}/v1/state/cell-${cell}`)).json()).state);
    for (const copy of copies) {
      assert.deepEqual(sorted(copy), sorted(copies[0]), `copies of cell ${cell} differ`);
      for (const [key, { x, y, a }] of moved) assert.deepEqual({ x: copy[key].x, y: copy[key].y, a: copy[key].a }, { x, y, a }, `${key} is at another place`);
      assert.equal(Object.keys(copy).length, inCell.length);
    }
  }
  const ofLoad = cpu.pop();
  return { ...result, cores: cpu.reduce((sum, part) => sum + part, 0) / seconds, load: ofLoad / seconds };
}
