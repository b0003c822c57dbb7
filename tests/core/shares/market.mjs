// Starts clusters with stores and calendars, and finds the recordings of shares.
import { existsSync } from "node:fs";
import { resolve } from "node:path";
import { inflateRawSync } from "node:zlib";
import { PUBLISH_KEY, fileWith, startNodes, tickwire, until } from "../../support/js/harness.mjs";

const DATA = process.env.TICKWIRE_DATA;
export const EQUITIES = DATA && resolve(DATA, "../equities");
export const LEAN_CALENDAR = DATA && resolve(DATA, "reference/lean-market-hours-database.json.gz");
/** The options of a test that reads the recordings. */
export const RECORDED = { skip: !(DATA && existsSync(EQUITIES)) && !process.env.TICKWIRE_REQUIRE_DATA && "needs TICKWIRE_DATA, with the folder equities beside it" };
export const KEY = { authorization: `Bearer ${PUBLISH_KEY}` };
export const NEW_YORK = { exchangeTimeZone: "America/New_York", weekdays: "09:30-16:00" };

/** The first file of an archive. It follows a header, its name and its extra field. */
export function unzip(zip) {
  const content = zip.subarray(30 + zip.readUInt16LE(26) + zip.readUInt16LE(28));
  const isStored = zip.readUInt16LE(8) === 0;
  return String(isStored ? content.subarray(0, zip.readUInt32LE(18)) : inflateRawSync(content));
}

/** The table `[bars]` with a calendar of these entries. */
export const calendar = (entries) => `[bars]\ncalendar = "${fileWith("hours.json", JSON.stringify({ entries }))}"\n`;

/** Starts three nodes, each with a folder. */
export function startCluster(t, settings = "", options = {}) {
  return startNodes(t, 3, (data) => `[store]\nkind = "embedded"\npath = "${data}/state"\n${settings}`, options);
}

/** The JSON of an answer, whatever its status. */
export const getOnce = async (node, path) => (await fetch(node.url(path), { headers: KEY })).json();

/** Like `getOnce`, but asks again if the owner of the symbol misses its deadline. */
export function get(node, path) {
  return until(`the owner answers ${path}`, async () => {
    const answer = await getOnce(node, path);
    return answer.code !== "owner_unreachable" && answer;
  }, [node]);
}

/** Runs `tickwire … --to NODE`, and returns `{ code, stdout, stderr }`. */
export function send(node, ...args) {
  return tickwire([...args, "--to", node.url("")], { env: { ...process.env, TICKWIRE_KEY: PUBLISH_KEY } });
}
