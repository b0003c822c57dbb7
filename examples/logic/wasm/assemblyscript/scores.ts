// A leaderboard. Players send the event "score" in a room, and everybody can follow state:scores.
import { readCall, readRecord, writeResult } from "./abi";
import { element, isNumber, member, unquote } from "./json";

export { tw_alloc } from "./abi";

const DESCRIPTION = '{"hooks":["message"],"states":["scores"]}';
const ACCEPTED = '{"answer":[true]}';

export function tw_call(address: usize, length: i32): u64 {
  const values = member(readCall(address, length), "message");
  // The node calls only the hooks that the module lists, so the other call is `describe`.
  if (values == "") return writeResult(DESCRIPTION);
  return writeResult(message(element(values, 0), unquote(element(values, 2)), element(values, 3)));
}

/** `client` and `payload` are JSON. */
function message(client: string, event: string, payload: string): string {
  const user = member(client, "user");
  if (user == "" || event != "score") return ACCEPTED;

  const points = member(payload, "points");
  if (!isNumber(points)) return '{"error":"points must be a number"}';

  const record = readRecord("scores", unquote(user));
  const best = record == "" ? 0 : parseFloat(record);
  if (parseFloat(points) <= best) return ACCEPTED;
  return `{"answer":[true],"effects":[{"state.put":["scores",${user},${points}]}]}`;
}
