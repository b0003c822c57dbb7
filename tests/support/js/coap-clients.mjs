// Stock CoAP clients with the same interface: the commands of libcoap, and node-coap.
import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import coap from "coap";
import { Responses } from "./coap-responses.mjs";
import { killAtExit } from "./programs.mjs";

export class Client {
  log = "";
  children = [];

  /**
   * @param {object} options
   * @param {string} options.scheme
   * @param {number} options.port
   * @param {{ name: string, secret: string }} [options.key] a pre-shared key for DTLS
   * @param {{ authority: string, own?: string }} [options.certificates] PEM files for TLS; `own` has a certificate and its key
   * @param {object} [options.env] further variables for a program
   */
  constructor(options) { Object.assign(this, options); }

  /** Returns `{ code, topic, payload }`. */
  request(method, path, payload = "") { return this.#begin(method, path, payload).first(); }

  /** Returns the `Responses` when the first one is there. */
  async observe(path) {
    const responses = this.#begin("OBSERVE", path, "");
    await responses.first();
    return responses;
  }

  #begin(method, path, payload) {
    const uri = `${this.scheme}://127.0.0.1:${this.port}${path}`;
    const responses = new Responses(() => `${method} ${uri}\n${this.log.slice(-3_000)}`);
    this.send(method, uri, payload, responses);
    return responses;
  }

  spawn(program, args, env = {}) {
    const child = spawn(program, args, { env: { ...process.env, ...this.env, ...env } });
    killAtExit(child);
    this.children.push(child);
    child.stderr.on("data", (chunk) => { this.log += chunk; });
    return child;
  }

  close() { for (const child of this.children) child.kill("SIGKILL"); }
}

/** One process for each request. */
class Libcoap extends Client {
  send(method, uri, payload, responses) {
    const args = [
      ...(method === "OBSERVE" ? ["-s", "600", "-B", "600"] : ["-m", method]),
      ...(payload ? ["-e", payload] : []),
      ...(this.key ? ["-u", this.key.name, "-k", this.key.secret] : []),
      ...(this.certificates ? ["-R", this.certificates.authority, "-c", this.certificates.own] : []),
    ];
    // With -v 6 it prints a line for each response before its payload, and -w ends a whole payload with a newline.
    const child = this.spawn("stdbuf", ["-oL", this.program, "-v", "6", "-w", ...args, uri]);
    let response;
    createInterface({ input: child.stdout }).on("line", (line) => {
      this.log += `${line.slice(0, 200)}\n`;
      const [, text, code, options, shown] = line.match(/^(.*?)v:1 t:\w+ c:(\S+) i:\w+ \{\w*\} \[(.*?)\](?: :: (.*))?$/) ?? [line, line];
      if (response) response.payload += text;
      if (/^\d/.test(code ?? "")) {
        const topic = [...options.matchAll(/Location-Path:([^, ]*)/g)].map(([, segment]) => segment).join("/");
        response ??= { code, topic, payload: "" };
        // A refusal is not printed again.
        if (!code.startsWith("2")) response = { code, topic, payload: shown?.slice(1, -1) ?? "" };
      }
      if (response && (!code || !shown || !response.code.startsWith("2"))) {
        responses.add(response);
        response = undefined;
      }
    });
  }
}

class NodeCoap extends Client {
  agent = new coap.Agent();

  send(method, uri, payload, responses) {
    const { hostname, port, pathname, search } = new URL(uri);
    const observe = method === "OBSERVE";
    const target = { hostname, port: Number(port), pathname: decodeURIComponent(pathname), query: search.slice(1) };
    const request = coap.request({ ...target, method: observe ? "GET" : method, observe, agent: this.agent });
    // The application chooses blocks, here of 1,024 bytes.
    if (payload.length > 1_024) request.setOption("Block1", Buffer.of(6));
    request.on("error", (error) => { this.log += `${error}\n`; });
    request.on("response", (response) => {
      const add = (body) => {
        const topic = response.options.filter(({ name }) => name === "Location-Path").map(({ value }) => value).join("/");
        responses.add({ code: response.code, topic, payload: String(body) });
      };
      // The end of an observation has no number. The library takes that for 0, and has no event for it if 0 counts as older.
      responses.lastCode = () => response.code;
      if (observe) response.on("data", add);
      else add(response.payload);
    });
    request.end(payload);
  }

  close() { this.agent.close(); }
}

export const libcoap = (library, options) => new Libcoap({ program: `coap-client-${library}`, ...options });
export const nodeCoap = (options) => new NodeCoap(options);
