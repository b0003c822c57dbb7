// All ways into a guarded topic. Each one calls the guard or refuses.
import assert from "node:assert/strict";
import { test } from "node:test";
import { keysOf } from "../../support/js/devices.mjs";
import { eventually, push, tickwire } from "../../support/js/harness.mjs";
import {
  DTLS, SERVER, TCP, UDP, broadcast, coap, eventStream, follow, getPresence, getState, getTopic, grpcChangeState, grpcListen, grpcPublish, grpcSubscribe, http,
  levelsOf, mqttPublish, mqttSubscribe, mqttWill, overWebSocket, patchState, phoenix, recordsOf, request, startWithDoors, user, withMqtt,
} from "../../support/js/protocols.mjs";

const DECIDE = `
local function decide(client)
  if client.user == "bug" then error("a mistake") end
  if client.user == "ann" then return true end
  return false, "not_you"
end`;

/** The guards. Nobody pushes the script "missing". */
const SCRIPTS = {
  join: `${DECIDE}\nreturn { join = decide }`,
  message: `${DECIDE}\nreturn { message = decide }`,
};
const GUARDS = ["join", "message", "missing"];

const SETTINGS = `${["ann", "eve", "bug"].map((name) => `${keysOf(name)}allow = ["room:*"]\n`).join("")}
${GUARDS.map((guard) => `
[[channel]]
pattern = "room:${guard}"
kind = "room"
broadcast = ["shout"]
echo = ["ping"]
history = 200
presence = true
logic = "${guard}"

[[channel]]
pattern = "state:${guard}"
kind = "state"
logic = "${guard}"`).join("\n")}

[[channel]]
pattern = "room:marker"
kind = "room"

[[channel]]
pattern = "*"
kind = "topic"
`;

/** The settings of the node that lets everybody publish. */
const CARELESS = '[auth]\npublish = "open"\n';

/** The columns of the table: who comes, and which script guards the topic. The scripts accept ann, refuse eve, and fail for bug. */
const ATTEMPTS = [["ann", "join"], ["eve", "join"], ["bug", "join"], ["ann", "message"], ["eve", "message"], ["bug", "message"], ["ann", "missing"]];

const callsJoin = (refused) => ["ok", refused, "logic_failed", "ok", "ok", "ok", "logic_unavailable"];
const CALLS_JOIN_AND_MESSAGE = ["ok", "not_you", "logic_failed", "ok", "not_you", "logic_failed", "logic_unavailable"];
/** Devices cannot wait for `join`. So they are refused if the script has this hook, or might have it. */
const needsNoJoin = (code) => [code, code, code, "ok", "ok", "ok", later(code)];
const callsMessage = (code) => [code, code, code, "ok", code, code, later(code)];
const refuses = (code, withoutJoin) => [code, code, code, ...Array(3).fill(withoutJoin ?? code), withoutJoin ? later(code) : code];
/** The code that asks a device to try again, in the protocol of another code. */
const later = (code) => ({ "0x80": "0x97", "0x87": "0x97", "4.03": "5.03" })[code];

/** Whether a subscriber of a filter gets a broadcast in the room. */
const mqttWildcard = (filter) => (node, who, topic) => withMqtt(node, who, {}, async (client) => {
  await client.connection.subscribeAsync([filter, "room/marker"]);
  await node.broadcast(topic, "news", {});
  await node.broadcast("room:marker", "news", {});
  await client.get("room/marker");
  return client.on(levelsOf(topic)).length > 0 ? "ok" : "nothing";
});

/** Version 3.1.1 has no refusals, so the node ends the connection instead. */
const oldMqtt = (flags) => (node, who, topic, payload) => withMqtt(node, who, { protocolVersion: 4 }, (client) => new Promise((resolve) => {
  client.connection.once("close", () => resolve("closed"));
  client.connection.publish(levelsOf(topic), JSON.stringify(payload), { qos: 1, ...flags }, (error) => resolve(error ? "closed" : "acknowledged"));
}));
const OLD_MQTT = ["closed", "closed", "closed", "acknowledged", "closed", "closed", "closed"];

/** The door, the kind of topic, what the client does there, and the results of `ATTEMPTS`. */
const DOORS = [
  ...[["WebSocket", "websocket"], ["long polling", "longpoll"]].flatMap(([name, transport]) => [
    [`${name}: join a room`, "room", phoenix(transport), callsJoin("not_you")],
    [`${name}: join a state`, "state", phoenix(transport), callsJoin("not_you")],
    [`${name}: broadcast`, "room", phoenix(transport, "shout"), CALLS_JOIN_AND_MESSAGE, { writes: true }],
    [`${name}: echo`, "room", phoenix(transport, "ping"), CALLS_JOIN_AND_MESSAGE],
    [`${name}: update the presence`, "room", phoenix(transport, "presence_update"), CALLS_JOIN_AND_MESSAGE],
    [`${name}: change a state`, "state", phoenix(transport, "change"), CALLS_JOIN_AND_MESSAGE, { writes: true }],
  ]),
  ["event stream: follow a room", "room", eventStream, callsJoin("logic_refused")],
  ["event stream: follow a state", "state", eventStream, callsJoin("logic_refused")],
  ["gRPC: subscribe to a room", "room", grpcListen, callsJoin("logic_refused")],
  ["gRPC: subscribe to a state", "state", grpcSubscribe, callsJoin("logic_refused")],
  ["gRPC: change a state", "state", grpcChangeState, refuses("unauthorized")],
  ["gRPC: change a state while publishing is open", "state", grpcChangeState, refuses("unauthorized"), { isCareless: true }],
  ["gRPC: Publish", "room", grpcPublish("Publish"), refuses("unauthorized")],
  ["gRPC: PublishAcked", "room", grpcPublish("PublishAcked"), refuses("unauthorized")],
  ["HTTP: read the topic of a room", "room", getTopic, callsJoin("logic_refused")],
  ["HTTP: read the topic of a state", "state", getTopic, callsJoin("logic_refused")],
  ["HTTP: read a state", "state", getState, callsJoin("logic_refused")],
  ["HTTP: read the presence", "room", getPresence, callsJoin("logic_refused")],
  ["HTTP: count the presence", "room", http("GET", (topic) => `/v1/presence/${topic}/?count`), callsJoin("logic_refused")],
  ["HTTP: change a state", "state", patchState, refuses("unauthorized")],
  ["HTTP: change a state while publishing is open", "state", patchState, refuses("unauthorized"), { isCareless: true }],
  ["HTTP: broadcast", "room", broadcast, refuses("unauthorized")],
  ["HTTP: broadcast while publishing is open", "room", broadcast, refuses("unauthorized"), { isCareless: true }],
  ["MQTT: subscribe to a room", "room", mqttSubscribe(), needsNoJoin("0x80")],
  ["MQTT: subscribe to $state/NAME", "$state", mqttSubscribe(), needsNoJoin("0x80")],
  ["MQTT: subscribe to $room/NAME", "$room", mqttSubscribe(), needsNoJoin("0x80")],
  ["MQTT: subscribe in a group", "room", mqttSubscribe("$share/group/"), refuses("0x80", "0x9e")],
  ["MQTT: subscribe to room/+", "room", mqttWildcard("room/+"), refuses("nothing")],
  ["MQTT: subscribe to #", "room", mqttWildcard("#"), refuses("nothing")],
  ["MQTT: subscribe to a state", "state", mqttSubscribe(), refuses("0x80")],
  ["MQTT: publish in a room", "room", mqttPublish(), callsMessage("0x87"), { writes: true }],
  ["MQTT: publish with QoS 2", "room", mqttPublish({ qos: 2 }), callsMessage("0x87"), { writes: true }],
  ["MQTT: publish a retained message", "room", mqttPublish({ retain: true }), refuses("0x87", "0x83")],
  ["MQTT: publish in a state", "state", mqttPublish(), refuses("0x87")],
  ["MQTT: last will in a room", "room", mqttWill, refuses("0x87", "0x90")],
  ["MQTT: last will in a state", "state", mqttWill, refuses("0x87")],
  ["MQTT 3.1.1: publish in a room", "room", oldMqtt(), OLD_MQTT, { writes: true, arrives: callsMessage() }],
  ["MQTT 3.1.1: publish a retained message", "room", oldMqtt({ retain: true }), OLD_MQTT, { writes: true, arrives: callsMessage() }],
  ["MQTT over WebSocket: subscribe", "room", mqttSubscribe("", overWebSocket), needsNoJoin("0x80")],
  ["MQTT over WebSocket: publish", "room", mqttPublish({}, overWebSocket), callsMessage("0x87"), { writes: true }],
  ["CoAP: observe a room", "room", coap(UDP, "OBSERVE"), needsNoJoin("4.03")],
  ["CoAP: observe $state/NAME", "$state", coap(UDP, "OBSERVE"), needsNoJoin("4.03")],
  ["CoAP: get $state/NAME", "$state", coap(UDP, "GET"), needsNoJoin("4.03")],
  ["CoAP: get the last message", "room", coap(UDP, "GET"), needsNoJoin("4.03")],
  ["CoAP: get a state", "state", coap(UDP, "GET"), refuses("4.03")],
  ["CoAP: POST in a room", "room", coap(UDP, "POST"), callsMessage("4.03"), { writes: true }],
  ["CoAP: PUT in a room", "room", coap(UDP, "PUT"), callsMessage("4.03"), { writes: true }],
  ["CoAP: publish a retained message", "room", coap(UDP, "POST", "retain=1"), refuses("4.03", "4.00")],
  ["CoAP: publish in a state", "state", coap(UDP, "POST"), refuses("4.03")],
  ["CoAP over TCP: publish", "room", coap(TCP, "POST"), callsMessage("4.03"), { writes: true }],
  ["CoAP over DTLS: get the last message", "room", coap(DTLS, "GET"), needsNoJoin("4.03")],
];

/** The paths of the HTTP API that `DOORS` has, and those that serve no rooms and states. */
const PATHS_OF_DOORS = /^\/v1\/(stream|state|presence|topics)\b/;
const OTHER_PATHS = /^\/(udf|v1\/(quotes|fields|symbols|chains|watchlist|bars|calendar|trades|books|devices|disconnect|cache|openapi))\b/;

test("every way into a guarded topic calls the guard or refuses", async (t) => {
  const [first, second, careless] = await startWithDoors(t, SETTINGS, SETTINGS, CARELESS + SETTINGS);
  for (const [name, source] of Object.entries(SCRIPTS)) await push(second, name, source);
  const rooms = GUARDS.map((guard) => `room:${guard}`);
  const witness = await follow(t, second, SERVER, ...rooms);
  // CoAP answers with the last message of a room.
  for (const room of rooms) await first.broadcast(room, "news", {});
  const accepted = [];

  for (const [name, kind, door, results, { writes, arrives = results, isCareless } = {}] of DOORS) {
    const tags = ATTEMPTS.map(([who, guard]) => `${name}, ${who}, ${guard}`);
    if (writes) accepted.push(...tags.filter((_, column) => arrives[column] === "ok"));
    await t.test(name, async () => {
      const attempt = ([who, guard], column) => {
        const payload = kind === "state" ? { put: { [tags[column]]: true } } : { tag: tags[column] };
        return door(isCareless ? careless : first, user(who), `${kind}:${guard}`, payload);
      };
      assert.deepEqual(await Promise.all(ATTEMPTS.map(attempt)), results);
    });
  }

  await t.test("another node has exactly the messages and changes that a guard has accepted", async () => {
    for (const node of [first, careless]) for (const room of rooms) await node.broadcast(room, "end", {});
    await eventually(() => witness.events.filter(({ event }) => event === "end").length === 2 * rooms.length, { what: "the last messages" });
    const shouts = witness.events.filter(({ event }) => event === "shout").map(({ payload }) => payload.tag);
    // The answer to a change follows all earlier changes.
    for (const guard of GUARDS) assert.equal(await patchState(second, SERVER, `state:${guard}`, { drop: ["end"] }), "ok");
    const states = await Promise.all(GUARDS.map((guard) => recordsOf(second, guard)));
    assert.deepEqual([...shouts, ...states.flatMap(Object.keys)].sort(), accepted.sort());
  });

  await t.test("the demo endpoint, which calls no guard, cannot be enabled", async () => {
    const { code, stderr } = await tickwire(["config", "check", "-c", first.config, "--set", "demo.enabled=true"]);
    assert.notEqual(code, 0);
    assert.match(stderr, /demo\.enabled: .*past the guards/);
  });

  await t.test("servers of the team pass the guards of the APIs, also without the script", async () => {
    for (const guard of GUARDS) {
      for (const door of [eventStream, getPresence, broadcast]) assert.equal(await door(first, SERVER, `room:${guard}`, {}), "ok");
      for (const door of [eventStream, grpcSubscribe, getState, patchState, grpcChangeState]) {
        assert.equal(await door(first, SERVER, `state:${guard}`, { put: { server: true } }), "ok");
      }
    }
  });

  await t.test("the HTTP API has no path that this table does not know", async () => {
    const { paths } = await (await request(first, SERVER, "/v1/openapi.json")).json();
    assert.deepEqual(Object.keys(paths).filter((path) => !PATHS_OF_DOORS.test(path) && !OTHER_PATHS.test(path)), []);
  });
});
