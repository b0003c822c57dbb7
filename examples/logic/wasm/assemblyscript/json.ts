// Finds values in JSON, because AssemblyScript has no parser for it. Values stay text, and a missing one is "".
// The node sends only valid JSON, so nothing is checked here.

const QUOTE = 0x22;
const COMMA = 0x2c;
const COLON = 0x3a;
const BACKSLASH = 0x5c;
const OPEN_LIST = 0x5b;
const CLOSE_LIST = 0x5d;
const OPEN_OBJECT = 0x7b;
const CLOSE_OBJECT = 0x7d;

/** If an object has a name twice, the last one counts, as in JavaScript. */
export function member(object: string, name: string): string {
  if (!object.startsWith("{")) return "";
  const parts = split(object);
  for (let index = parts.length - 2; index >= 0; index -= 2) {
    if (unquote(parts[index]) == name) return parts[index + 1];
  }
  return "";
}

export function element(list: string, index: i32): string {
  if (!list.startsWith("[")) return "";
  const parts = split(list);
  return index < parts.length ? parts[index] : "";
}

export function isNumber(value: string): bool {
  return value != "" && "-0123456789".includes(value.charAt(0));
}

/** The text of a JSON string. */
export function unquote(value: string): string {
  let text = "";
  let start = 1;
  for (let at = value.indexOf("\\"); at >= 0; at = value.indexOf("\\", start)) {
    text += value.slice(start, at);
    const letter = value.charAt(at + 1);
    if (letter == "u") text += String.fromCharCode(I32.parseInt(value.slice(at + 2, at + 6), 16));
    else text += '"\\/\b\f\n\r\t'.charAt('"\\/bfnrt'.indexOf(letter));
    start = at + (letter == "u" ? 6 : 2);
  }
  return text + value.slice(start, -1);
}

/** The elements of a list, or the names and values of an object in turns. */
function split(json: string): string[] {
  const parts: string[] = [];
  let start = 1;
  let depth = 0;
  let isInString = false;
  for (let at = 1; at < json.length - 1; at++) {
    const code = json.charCodeAt(at);
    if (code == BACKSLASH) at++;
    else if (code == QUOTE) isInString = !isInString;
    else if (isInString) continue;
    else if (code == OPEN_LIST || code == OPEN_OBJECT) depth++;
    else if (code == CLOSE_LIST || code == CLOSE_OBJECT) depth--;
    else if (depth == 0 && (code == COMMA || code == COLON)) {
      parts.push(json.slice(start, at).trim());
      start = at + 1;
    }
  }
  parts.push(json.slice(start, -1).trim());
  return parts;
}
