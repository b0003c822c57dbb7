// Random choices that a seed repeats.
import { createHash } from "node:crypto";

export class Random {
  #drawn = 0;

  constructor(seed) { this.seed = seed; }

  below(end) { return createHash("sha256").update(`${this.seed} ${this.#drawn++}`).digest().readUInt32BE() % end; }

  pick(...choices) { return choices[this.below(choices.length)]; }

  flip() { return this.pick(true, false); }

  /** Up to `count` different items, in random order. */
  sample(items, count) {
    const left = [...items];
    return Array.from({ length: Math.min(count, left.length) }, () => left.splice(this.below(left.length), 1)[0]);
  }

  word() { return Array.from({ length: 7 }, () => this.pick(..."bcdfghjklmnpqrstvwxz")).join(""); }
}
