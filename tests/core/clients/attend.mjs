// Joins a topic with presence in phoenix.js: `node attend.mjs TOPIC NAME=SOCKET...`, with several clients per socket URL. Prints `ready` once all
// have joined. For each line of input, prints the presence list of each client as JSON. Exits when its input closes.
import { createInterface } from "node:readline";
import { mint } from "../../support/js/harness.mjs";
import { clients } from "./clients.mjs";

// phoenix.js logs responses that it cannot parse, such as an error page of the load balancer. The standard output is only for results.
console.log = console.error;
const print = (line) => process.stdout.write(`${line}\n`);

const [topic, ...places] = process.argv.slice(2);
/** The presence key for each client. One key is the same at every URL. The other two clients are two connections of one user. */
const users = {
  "phoenix.js 1.8 over websocket": (name) => name,
  "phoenix.js 1.8 over longpoll": (name) => name,
  "phoenix.js 1.7 over websocket": () => "everywhere",
};

const attendees = places.flatMap((place) => {
  const [name, url] = place.split("=");
  return clients.filter((client) => client.name in users).map((client) => {
    const token = mint({ sub: users[client.name](name), exp: Date.now() / 1000 + 3600, allow: [topic] });
    const connection = client.open({ url, params: { token }, heartbeatIntervalMs: 2_000 });
    return { client: `${client.name} at ${name}`, name, connection, joined: connection.join(topic, { presence: { at: name } }) };
  });
});
await Promise.all(attendees.map(({ joined }) => joined));
print("ready");

const references = ({ metas }) => metas.map(({ phx_ref }) => phx_ref).sort();
for await (const _ of createInterface({ input: process.stdin })) {
  const views = attendees.map(({ client, name, connection }) => {
    const present = Object.entries(connection.present(topic)).map(([key, presence]) => [key, references(presence)]);
    return { client, name, present: Object.fromEntries(present), gone: connection.topics.get(topic).gone };
  });
  print(JSON.stringify(views));
}
process.exit(0);
