// Does in Chromium what the tutorial asks its reader to do in a browser. The pages name the checks.
import { X509Certificate, createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { CHROMIUM, chromium } from "../../../support/js/browser.mjs";
import { eventually } from "../../../support/js/eventually.mjs";

const PATIENCE = 60_000;
const live = (symbol) => String.raw`${symbol} 1\.\d{5} 1\.\d{5} live`;
const refused = (symbol) => `${symbol} - - refused`;
const NOBODY = ["EURUSD", "GBPUSD", "XAUUSD"].map(refused);
const BOB = [live("EURUSD"), refused("GBPUSD"), refused("XAUUSD")];
const ALICE = [live("EURUSD"), live("GBPUSD"), "XAUUSD 2650.10 2650.50 stale"];

export class Visitor {
  #browser;
  #page;

  /** `port` is that of the reader's web server, and `certificate` the path of the certificate that the tutorial will create. */
  constructor(port, certificate) {
    Object.assign(this, { port, certificate });
  }

  async builtIn(address) {
    await this.#launch();
    await this.#open(address);
    await this.#sees([String.raw`EURUSD\D+1\.\d+`]);
  }

  async tokenInAddress(address) {
    await this.#open(address);
    await this.stillLive();
    await this.#open(`http://localhost:${this.port}/`);
    await this.#sees(NOBODY);
  }

  async login() {
    await this.#page.reload();
    await this.#sees(NOBODY);
    for (const [button, rows] of [["Log in as Alice", ALICE], ["Log in as Bob", BOB], ["Log out", NOBODY]]) {
      await this.#page.getByText(button).click();
      await this.#sees(rows);
    }
    await this.close();
  }

  /** Trusts the key of the tutorial's certificate, because importing the CA would change the user's trust store. */
  async tls() {
    const key = new X509Certificate(readFileSync(this.certificate)).publicKey.export({ type: "spki", format: "der" });
    await this.#launch(`--ignore-certificate-errors-spki-list=${createHash("sha256").update(key).digest("base64")}`);
    await this.#open(`https://localhost:${this.port}/`);
    await this.#sees(NOBODY);
    await this.#page.getByText("Log in as Alice").click();
    await this.stillLive();
  }

  /** Both currency pairs move in the open page, without a reload. */
  async stillLive() {
    const before = await this.#sees(ALICE);
    await this.#sees(ALICE, (now) => now[1] !== before[1] && now[2] !== before[2]);
  }

  async close() {
    await this.#browser?.close();
  }

  async #launch(...args) {
    this.#browser = await chromium.launch({ ...CHROMIUM, args: [...CHROMIUM.args, ...args] });
    this.#page = await this.#browser.newPage();
    this.#page.setDefaultTimeout(PATIENCE);
  }

  #open(address) {
    return eventually(() => this.#page.goto(address), { what: `${address} opens`, within: PATIENCE });
  }

  #sees(rows, accepts = () => true) {
    const pattern = new RegExp(rows.map((row) => `(${row})`).join(" "));
    let text;
    const look = async () => {
      text = (await this.#page.innerText("body")).replace(/\s+/g, " ");
      const found = text.match(pattern);
      return found && accepts(found) && found;
    };
    return eventually(look, { what: `the page shows ${pattern}`, within: PATIENCE, detail: () => text });
  }
}
