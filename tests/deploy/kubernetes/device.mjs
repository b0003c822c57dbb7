// A device that speaks CoAP through the Services, with the client of libcoap.
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

// OpenSSL refuses the cipher suite of CoAP at its default security level.
const CLIENT = "coap-client-gnutls";

/** The port of the observer. A device keeps its socket, so Kubernetes must move a known flow of datagrams to another pod. */
const PORT = 6683;

/** Sends one request from a new port, and returns the payload of its answer. */
export async function request(...args) {
  const { stdout, stderr } = await promisify(execFile)(CLIENT, ["-B", "5", ...args]);
  // The client prints the code of a refusal, and still succeeds.
  if (stderr) throw new Error(stderr);
  return stdout.trim();
}

/** Observes a URL. Like a device, it observes again after a refusal or an error. */
export class Observer {
  /** The payloads of the notifications. */
  messages = [];
  /** The refusals and errors. */
  log = "";
  #ends = false;
  #process;
  #running;

  constructor(url) {
    this.#running = this.#run(url);
  }

  async #run(url) {
    while (!this.#ends) {
      // Without `-v 0`, warnings would be among the payloads.
      const child = spawn(CLIENT, ["-v", "0", "-w", "-s", "600", "-B", "600", "-p", `${PORT}`, url]);
      this.#process = child;
      child.stdout.on("data", (text) => this.messages.push(...`${text}`.split("\n").filter(Boolean)));
      child.stderr.on("data", (text) => {
        this.log += text;
        // The client writes a refusal in several pieces.
        if (this.log.endsWith("\n")) child.kill("SIGKILL");
      });
      await once(child, "close");
      await sleep(500);
    }
  }

  async stop() {
    this.#ends = true;
    this.#process.kill("SIGKILL");
    await this.#running;
  }
}
