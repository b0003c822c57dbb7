// Drives aiocoap and Californium through small programs.
//
// A program reads requests and prints responses as lines with tabs: `NUMBER METHOD URI PAYLOAD`, and `NUMBER CODE TOPIC PAYLOAD`. The method
// OBSERVE has any number of responses. The program exits when its input closes.
import { delimiter, join } from "node:path";
import { createInterface } from "node:readline";
import { Client } from "../../support/js/coap-clients.mjs";
import { JAVA_OPTIONS, TOOLS } from "../../support/js/harness.mjs";

/** Python with aiocoap. */
export const AIOCOAP = join(TOOLS, "aiocoap/bin/python");

/** The options of Java with Californium. */
export const CALIFORNIUM = [...JAVA_OPTIONS, "-cp", [join(TOOLS, "californium"), join(TOOLS, "californium/*")].join(delimiter)];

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
    return this.spawn(AIOCOAP, [new URL("python/driver.py", import.meta.url).pathname, ...key], env);
  }
}

class Californium extends Program {
  start() {
    const credentials = this.key ? [this.key.name, this.key.secret] : [this.certificates?.authority, this.certificates?.own].filter(Boolean);
    return this.spawn("java", [...CALIFORNIUM, "Driver", this.scheme, ...credentials]);
  }
}

export const aiocoap = (options) => new Aiocoap(options);

export const californium = (options) => new Californium(options);
