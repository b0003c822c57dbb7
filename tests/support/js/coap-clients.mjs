// Stock CoAP clients with the same interface: the commands of libcoap, node-coap, and small programs for aiocoap and Californium.
//
// A program reads requests and prints responses as lines with tabs: `NUMBER METHOD URI PAYLOAD`, and `NUMBER CODE TOPIC PAYLOAD`. The method
// OBSERVE has any number of responses. The program exits when its input closes.
import { spawn } from "node:child_process";
import { delimiter, join } from "node:path";
import { createInterface } from "node:readline";
import coap from "coap";
import { JAVA_OPTIONS, killAtExit, TOOLS } from "./programs.mjs";
import { Responses } from "./coap-responses.mjs";

/** Python with aiocoap. */
export const AIOCOAP = join(TOOLS, "aiocoap/bin/python");
/** The options of Java with Californium. */
export const CALIFORNIUM = [...JAVA_OPTIONS, "-cp", [join(TOOLS, "californium"), join(TOOLS, "californium/*")].join(delimiter)];

class Client {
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

class Program extends Client {
  requests = [];

  send(method, uri, payload, responses) {
    if (this.children.length === 0) {
      createInterface({ input: this.start().stdout }).on("line", (line) => {
        const [number, code, topic, payload] = line.split("\t");
        this.requests[number].add({ code, topic, payload });
      });
    }
    this.children[0].stdin.write(`${[this.requests.push(responses) - 1, method, uri, payload].join("\t")}\n`);
  }
}

class Aiocoap extends Program {
  start() {
    const env = this.certificates && { SSL_CERT_FILE: this.certificates.authority };
    const key = this.key ? [this.key.name, Buffer.from(this.key.secret).toString("hex")] : [];
    return this.spawn(AIOCOAP, [new URL("../../extensions/coap/python/driver.py", import.meta.url).pathname, ...key], env);
  }
}

class Californium extends Program {
  start() {
    const credentials = this.key ? [this.key.name, this.key.secret] : [this.certificates?.authority, this.certificates?.own].filter(Boolean);
    return this.spawn("java", [...CALIFORNIUM, "Driver", this.scheme, ...credentials]);
  }
}

export const libcoap = (library, options) => new Libcoap({ program: `coap-client-${library}`, ...options });
export const nodeCoap = (options) => new NodeCoap(options);
export const aiocoap = (options) => new Aiocoap(options);
export const californium = (options) => new Californium(options);
