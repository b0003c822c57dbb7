// Running nodes in which every name has data with a marker: a price or text that appears nowhere else.
import { until } from "../../support/js/eventually.mjs";
import { Attempt, openMqtt, openPhoenix, openYWebsocket, request, requestCoap, yjsInsertion } from "./clients.mjs";
import { reloadNodes, secretOf, startNodes } from "./deployment.mjs";
import { METER, OPERATOR, RANKED, token } from "./generate.mjs";
import { isValid, kindOf, may, mayReadMarket } from "./model.mjs";

/** The symbol that probes publish to, so that the markers of the others stay in place. */
export const SCRATCH = "0SCRATCH";

/** A delayed copy has the markers of its original. The suite `licensing` checks that they do not arrive early. */
export const originalOf = (symbol) => symbol.replace("DELAYED.", "");
export const copyOf = (name) => (name.startsWith("top:") ? `${name}:delayed` : name.replace(":", ":DELAYED."));
export const levelsOf = (name) => name.replace(":", "/");
export const restOf = (name) => name.slice(name.indexOf(":") + 1);

export class World {
  /** The privileged clients that follow each topic, to see which writes arrive. */
  #witnesses = [];
  /** For each topic of messages, a function that sends its marker again. */
  #senders = new Map();
  /** The topics whose first value has their marker. */
  #stored = new Set();
  /** Each reload begins a round with new markers. */
  #round = 1;

  static async start(t, config, names, identities) {
    const world = Object.assign(new World(), { t, config, ...names });
    world.originals = names.symbols.filter((symbol) => symbol === originalOf(symbol));
    const groupOf = (symbol) => Object.keys(config.groups ?? {}).find((group) => config.groups[group].includes(symbol)) ?? "";
    // An exchange would be an entitlement, so with roles the marker of a symbol without one is in its type.
    const exchangeAndType = (symbol) => (config.roles && !groupOf(symbol) ? `,${world.labelOf(symbol)}` : `${world.labelOf(symbol)},`);
    const rows = world.originals.map((symbol) => `${symbol},${world.labelOf(symbol)} Inc.,${exchangeAndType(symbol)},2020-08-31 4:1,${groupOf(symbol)},ROOT\n`);
    Object.assign(world, await startNodes(t, config, identities, `symbol,name,exchange,type,splits,entitlement,underlying\n${rows.join("")}`));
    await Promise.all([...world.originals.map((symbol) => world.#fillSymbol(symbol)), ...names.topics.map((name) => world.#fillTopic(name))]);
    for (const copy of names.symbols.slice(world.originals.length)) await world.#awaitCopy(copy);
    world.hasDevice = config.mqtt && may(config, METER, "read", "device:meter/commands/1");
    if (world.hasDevice) await (await openMqtt(world.#witness(world.node, METER))).subscribe("device/meter/commands/#");
    return world;
  }

  /** Reloads the nodes with another configuration, and then gives each name a new marker. */
  async reload(config) {
    await reloadNodes(this, config);
    this.config = config;
    this.#round += 1;
    await Promise.all([...this.originals.map((symbol) => this.#markSymbol(symbol)), ...this.topics.map((name) => this.#fillTopic(name))]);
    await Promise.all(this.topics.map((name) => this.repeatMarker(name)));
    for (const copy of this.symbols.slice(this.originals.length)) await this.#awaitCopy(copy);
  }

  /** The marker in the name and the exchange of an instrument. */
  labelOf(symbol) { return `Label${this.symbols.indexOf(originalOf(symbol))}Marker`; }

  /** The marker in a topic of market data. */
  priceOf(name) {
    const [family, symbol] = name.split(/[:@]/);
    return `${family === "book" ? 86 : 73}${this.symbols.indexOf(family === "top" ? RANKED : originalOf(symbol))}5${this.#round}.375`;
  }

  #textOf(name) { return `Text${this.topics.indexOf(name)}Marker${this.#round}`; }

  /** What a reader of a topic must receive. There is nothing to wait for on events, and where nobody may write. */
  markerOf(name, { isFirstValue = false } = {}) {
    const kind = kindOf(this.config, name);
    if (kind === "market" || kind === "ticker") return this.priceOf(name);
    if (kind === "occupancy" && isFirstValue) return "occupied";
    return this.#stored.has(name) || (!isFirstValue && this.#senders.has(name)) ? this.#textOf(name) : "";
  }

  hiddenSymbols(who) { return this.symbols.filter((symbol) => !isValid(who) || !mayReadMarket(this.config, who, `ticker:${symbol}`)); }

  /** The markers that must not appear in anything that `who` receives. */
  hiddenMarkers(who) {
    const hidden = this.hiddenSymbols(who);
    const isHiddenWithCopy = (original) => this.symbols.every((symbol) => originalOf(symbol) !== original || hidden.includes(symbol));
    const books = this.originals.map((symbol) => `book:${symbol}`);
    return [
      ...this.originals.filter(isHiddenWithCopy).flatMap((symbol) => [this.priceOf(`ticker:${symbol}`), this.labelOf(symbol)]),
      ...books.filter((name) => !isValid(who) || !mayReadMarket(this.config, who, name)).map((name) => this.priceOf(name)),
      ...this.topics.filter((name) => !isValid(who) || !may(this.config, who, "read", name)).map((name) => this.#textOf(name)),
    ];
  }

  /** Sends the marker of a topic again, for readers that get no first value. */
  async repeatMarker(name) { await this.#senders.get(name)?.(); }

  isWitnessed(text) { return this.#witnesses.some((witness) => witness.received.includes(text)); }

  /** Lets `isWitnessed` know the published trades. They are polled because a node need not have a topic for them. */
  async witnessTrades() { await request(this.#witness(this.core), "GET", `/v1/trades/${SCRATCH}?limit=1000`); }

  #witness(node, who = OPERATOR) {
    const witness = new Attempt(node, secretOf(this.config, who));
    this.t.after(() => witness.close());
    this.#witnesses.push(witness);
    return witness;
  }

  #write(method, path, body) {
    const send = () => request(new Attempt(this.core, secretOf(this.config, OPERATOR)), method, path, { body });
    return until(`${method} ${path}`, async () => !JSON.parse((await send()).text || "{}").rejected_total, [this.core]);
  }

  async #fillSymbol(symbol) {
    // The rankings need a price that has changed, also since an earlier day.
    await this.#trade(symbol, "1", (Date.now() - 86_400_000) * 1000);
    await this.#trade(symbol, "2");
    await this.#markSymbol(symbol);
    await this.#write("POST", "/v1/quotes", { symbol: SCRATCH, last: "1", last_size: "1", trade: true });
  }

  async #markSymbol(symbol) {
    await this.#trade(symbol, this.priceOf(`ticker:${symbol}`));
    await this.#write("POST", "/v1/quotes", { symbol, book: "snapshot", bids: [[this.priceOf(`book:${symbol}`), "1"]], asks: [] });
  }

  #trade(symbol, price, ts) {
    return this.#write("POST", "/v1/quotes", { symbol, ts, bid: price, ask: price, last: price, last_size: "1", trade: price });
  }

  #awaitCopy(symbol) {
    const read = () => request(new Attempt(this.core, secretOf(this.config, OPERATOR)), "GET", `/v1/bars/${symbol}?price=trade`);
    return until(symbol, async () => (await read()).text.includes(this.priceOf(`ticker:${symbol}`)), [this.core]);
  }

  async #fillTopic(name) {
    const kind = kindOf(this.config, name);
    const text = this.#textOf(name);
    if (kind === "topic") await this.#fillMessages(name, { text });
    if (kind === "room" || kind === "state") await (await openPhoenix(this.#witness(this.core))).join(name);
    if (kind === "room") {
      this.#senders.set(name, () => this.#write("POST", `/v1/topics/${name}/broadcast`, { event: "shout", payload: { text } }));
      await this.repeatMarker(name);
      // The built-in rule keeps no history.
      if (this.config.rules.length > 0) this.#stored.add(name);
    }
    if (kind === "state") {
      await this.#write("PATCH", `/v1/state/${restOf(name)}`, { put: { text } });
      this.#stored.add(name);
    }
    if (kind === "doc") {
      const send = await openYWebsocket(this.#witness(this.core), name);
      if (!may({ ...this.config, edge: undefined }, OPERATOR, "write", name)) return;
      send(yjsInsertion(text));
      this.#stored.add(name);
    }
  }

  /** These messages do not travel to an edge node, so they are sent at the probed node. */
  async #fillMessages(name, payload) {
    const who = name.startsWith("user:") ? token("the recipient", {}, restOf(name)) : OPERATOR;
    if (!may(this.config, who, "read", name)) return;
    const witness = this.#witness(this.node, who);
    const socket = await openPhoenix(witness);
    await socket.join(name);
    if (!may(this.config, who, "write", name)) return;
    this.#senders.set(name, () => socket.push(name, "message", payload));
    if (!this.config.coap || who !== OPERATOR) return;
    await requestCoap(witness, "POST", `/ps/${levelsOf(name)}`, { payload, query: ["retain=1"] });
    this.#stored.add(name);
  }
}
