// The credentials of devices and of their operator, and the operator's commands.
import { createHash } from "node:crypto";
import { once } from "node:events";
import http from "node:http";
import https from "node:https";
import { json } from "node:stream/consumers";

export const OPERATOR_KEY = "a-key-for-the-tests-that-operate-devices";

/** The operator's key, for the core and for sites. */
export const OPERATOR = `[[auth.key]]\nname = "operator"\nsecret = "${OPERATOR_KEY}"\nscopes = ["admin", "devices", "publish"]\n`;

/** The secret of a device's API key, which is also its pre-shared key. tinydtls takes at most 16 bytes. */
export const secretOf = (device) => createHash("sha256").update(device).digest("hex").slice(0, 16);

/** The TOML of the API keys of devices. */
export const keysOf = (...devices) => devices.map((device) => `[[auth.key]]\nname = "${device}"\nsecret = "${secretOf(device)}"\n`).join("");

/** Calls the HTTP API, and returns the body of the answer. A node with TLS has `authority`, the certificate to trust. */
export async function post(node, path, body) {
  const headers = { authorization: `Bearer ${OPERATOR_KEY}`, "content-type": "application/json" };
  const options = { host: "127.0.0.1", port: node.http, path, method: "POST", headers, ca: node.authority, agent: false };
  const [answer] = await once((node.authority ? https : http).request(options).end(body), "response");
  return json(answer);
}

export const command = (node, device, body, query = "") => post(node, `/v1/devices/${device}/commands?deadline=15s&${query}`, body);
