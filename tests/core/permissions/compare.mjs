// Runs the probes as one identity, and reports where the server differs from the model.
import { setTimeout as sleep } from "node:timers/promises";
import { RETRYABLE } from "../../support/js/edge.mjs";
import { eventually } from "../../support/js/eventually.mjs";
import { Attempt, PATIENCE, Refusal } from "./clients.mjs";
import { secretOf } from "./deployment.mjs";
import { isValid, kindOf } from "./model.mjs";

/** How many allowed and how many forbidden names an identity tries with each probe. */
const NAMES_PER_VERDICT = Number(process.env.TICKWIRE_NAMES ?? 1);

const NO_PERMISSION = ["unauthorized", "forbidden", "unmatched topic", "unmatched_topic", "not_at_edge", "0x5", "0x80", "0x87", "4.01", "4.03"];
const BAD_CREDENTIALS = ["token_invalid", "token_expired", "key_invalid", "0x4", "0x86", "4.01"];
const TEMPORARY = [...RETRYABLE, "import_unavailable", "logic_unavailable", "0x88", "0x89", "5.03"];

export const titleOf = ({ route, variant }) => (variant ? `${route} (${variant})` : route);

let drawn = 0;

/** Draws the names for a probe, and adds the model's verdicts. */
export function casesOf(random, world, who, probe) {
  const judged = allCasesOf(world, who, probe);
  if (probe.triesAllNames && isValid(who)) return judged;
  const verdictOf = (it) => it.isAllowed && (probe.versionOf?.(it) ?? "original");
  const draw = (verdict) => random.sample(judged.filter((it) => verdictOf(it) === verdict), isValid(who) ? NAMES_PER_VERDICT : 1);
  return ["original", "copy", false].flatMap(draw);
}

export function allCasesOf(world, who, probe) {
  const { config } = world;
  const cases = (probe.names?.(world) ?? [""]).map((name) => ({ world, config, who, probe, name, kind: kindOf(config, name) }));
  return cases.filter((it) => !probe.applies || probe.applies(it)).map((it) => {
    const isAllowed = Boolean(isValid(who) && probe.allowed(it));
    const isAdmitted = probe.admitted ? Boolean((isValid(who) || probe.ignoresInvalid) && probe.admitted(it)) : isAllowed;
    return { ...it, isAllowed, isAdmitted, text: `Write${drawn++}Marker` };
  });
}

/** Runs a case until its result is final. Returns "ok", the code of the refusal, or the text of another error. */
function run(it) {
  return eventually(async () => {
    it.attempts.push(new Attempt(it.world.node, it.secret));
    const result = it.probe.run(it.attempts.at(-1), it).then(() => "ok", (error) => (error instanceof Refusal ? error.message || "no code" : String(error)));
    const code = await Promise.race([result, sleep(PATIENCE.within, "no response", { ref: false })]);
    if (TEMPORARY.includes(code)) throw new Error(code);
    return it.probe.passes?.includes(code) ? "ok" : code;
  }, { ...PATIENCE, what: "a final result" });
}

function expectedCodes({ config, who, probe, isAdmitted }) {
  if (isAdmitted) return ["ok"];
  if (probe.isWildcard && isValid(who)) return ["ok", ...NO_PERMISSION];
  if (isValid(who) || probe.ignoresInvalid) return [...NO_PERMISSION, ...(probe.refusals ?? [])];
  return config.edge ? [...BAD_CREDENTIALS, "not_at_edge"] : BAD_CREDENTIALS;
}

export const receivedBy = (it) => it.attempts.map((attempt) => attempt.received).join("\n");

export async function checkResult(it) {
  const { world, probe, name, text } = it;
  const code = await run(it);
  if (!expectedCodes(it).includes(code)) throw new Error(`expected ${it.isAdmitted ? "success" : "a refusal"}, got ${code}`);
  // A refused subscriber stays connected, so this message would reach it if it had been subscribed anyway.
  if (probe.isLive) await world.repeatMarker(name);
  if (!it.isAllowed) return;
  const marker = probe.marker?.(it) ?? "";
  const hasArrived = () => (probe.isWrite ? world.isWitnessed(text) : receivedBy(it).includes(marker));
  await eventually(async () => {
    if (hasArrived()) return true;
    await (probe.isWrite ? world.witnessTrades() : world.repeatMarker(name));
    if (!probe.isWrite && !probe.isLive) await run(it);
    return hasArrived();
  }, { ...PATIENCE, what: "the data arrives" });
  if (probe.versionOf) checkVersion(it);
}

/** A copy must say that it is one, and a Phoenix client must get it on the topic that it has joined. */
export function checkVersion(it) {
  const version = /DELAYED\.|"delay":1|x-tickwire-delay,1/.test(receivedBy(it)) ? "copy" : "original";
  if (version !== it.probe.versionOf(it)) throw new Error(`expected the ${it.probe.versionOf(it)}, got the ${version}`);
  const stray = it.attempts.flatMap((attempt) => attempt.strayTopics?.() ?? []);
  if (stray.length > 0) throw new Error(`got messages on ${stray[0]}`);
}

function leaksOf(it, hidden) {
  const { world, who, probe, isAllowed, text } = it;
  if (probe.isOperator && isAllowed) return [];
  const symbols = probe.isList ? world.hiddenSymbols(who).map((symbol) => `"${symbol}"`) : [];
  const received = receivedBy(it);
  const leaks = [...hidden, ...symbols].filter((marker) => received.includes(marker)).map((marker) => `received ${marker}`);
  return probe.isWrite && !isAllowed && world.isWitnessed(text) ? [...leaks, "the write has arrived"] : leaks;
}

/** Runs cases of one identity at the same time, and returns a line for each that differs from the model. */
export async function differences(world, who, cases) {
  const secret = secretOf(world.config, who);
  const running = cases.map((it) => ({ ...it, secret, attempts: [] }));
  const errors = await Promise.all(running.map((it) => checkResult(it).then(() => [], (error) => [error.message])));
  await world.witnessTrades();
  const hidden = world.hiddenMarkers(who);
  return running.flatMap((it, index) => {
    const problems = [...errors[index], ...leaksOf(it, hidden)];
    for (const attempt of it.attempts) attempt.close();
    return problems.length > 0 ? [`${who.label}, ${titleOf(it.probe)} ${it.name}: ${problems.join("; ")} ${JSON.stringify(receivedBy(it).slice(-160))}`] : [];
  });
}
