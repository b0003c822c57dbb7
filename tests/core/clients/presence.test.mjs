// Every client library with presence must have the same presence list as the server, also after lost connections.
import assert from "node:assert/strict";
import { after, before } from "node:test";
import { Server, eventually, mint } from "../../support/js/harness.mjs";
import { runBehaviours } from "./behaviours.mjs";
import { Proxy } from "./proxy.mjs";

/** A long-polling session without polls ends after at most three poll windows. */
const CONFIG = `
[[socket]]
path = "/socket"
longpoll_window = "400ms"

[[channel]]
pattern = "room:*"
kind = "room"
presence = true
`;

const token = (sub) => mint({ sub, exp: Date.now() / 1000 + 3600, allow: ["room:*"] });

/** Sorts the metadata, because clients keep it in the order of arrival. Removes duplicates for libraries that may have them. */
function tidy(present, once = true) {
  const byRef = (metas) => [...metas].sort((one, other) => (one.phx_ref < other.phx_ref ? -1 : 1));
  const distinct = (metas) => byRef(metas).filter(({ phx_ref }, i, all) => once || phx_ref !== all[i - 1]?.phx_ref);
  return Object.fromEntries(Object.entries(present).map(([key, { metas }]) => [key, { metas: distinct(metas) }]));
}

/** Waits until the server has exactly the expected entries, and every client has the same ones as the server. */
async function agree({ server, client, own }, connections, expected) {
  let difference;
  const look = async () => {
    const truth = tidy((await (await fetch(server.url(`/v1/presence/room:${own}`))).json()).presences);
    const listed = Object.entries(truth).map(([key, { metas }]) => [key, metas.map(({ phx_ref, phx_ref_prev, ...meta }) => JSON.stringify(meta)).sort()]);
    try {
      assert.deepEqual(Object.fromEntries(listed), expected);
      for (const connection of connections) {
        assert.deepEqual(tidy(await connection.present(`room:${own}`), client.can.has("once")), truth);
      }
      return true;
    } catch (error) {
      difference = error;
      return false;
    }
  };
  await eventually(look, { what: "all clients have the same presence list", detail: () => difference?.message });
}

const behaviours = [
  {
    name: "keeps the presence list through joins, metadata changes, leaves and a lost connection",
    needs: ["presence", "reconnect"],
    async run(stage) {
      const { open, own, proxy } = stage;
      const topic = `room:${own}`;
      const web = open({ token: token("anna") }, { url: proxy.socket() });
      const [phone, bob] = ["anna", "bob"].map((name) => open({ token: token(name) }));
      await bob.join(topic);
      const { joins } = await web.join(topic, { presence: { on: "web" } });
      await phone.join(topic, { presence: { on: "phone" } });
      await agree(stage, [web, phone, bob], { anna: ['{"on":"phone"}', '{"on":"web"}'], bob: ["{}"] });
      await phone.push(topic, "presence_update", { on: "phone", away: true });
      await agree(stage, [web, phone, bob], { anna: ['{"on":"phone","away":true}', '{"on":"web"}'], bob: ["{}"] });
      proxy.cut();
      await Promise.all([phone.leave(topic), bob.push(topic, "presence_update", { alone: true })]);
      await proxy.cutUntil(() => joins.length > 1, "joined again");
      await agree(stage, [web, bob], { anna: ['{"on":"web"}'], bob: ['{"alone":true}'] });
      await web.leave(topic);
      await agree(stage, [bob], { bob: ['{"alone":true}'] });
    },
  },
];

let server;
let proxy;
before(async () => {
  server = await Server.start(CONFIG);
  proxy = await Proxy.to(server.http);
});
after(async () => {
  await proxy?.stop();
  await server?.stop();
});

runBehaviours(behaviours, () => ({ server, proxy }));
