// A plain order book, as a venue keeps it.
import { crc32 } from "node:zlib";

export class BookModel {
  #sides = { bids: new Map(), asks: new Map() };

  apply(record, isSnapshot) {
    for (const [name, levels] of Object.entries(this.#sides)) {
      if (isSnapshot) levels.clear();
      for (const [price, size] of record[name] ?? []) {
        if (Number(size) === 0) levels.delete(Number(price));
        else levels.set(Number(price), [price, size]);
      }
    }
    return this;
  }

  get view() {
    const sorted = (name, sign) => [...this.#sides[name]].sort(([left], [right]) => sign * (left - right)).map(([, level]) => level);
    return { bids: sorted("bids", -1), asks: sorted("asks", 1) };
  }
}

export function okxChecksum({ bids, asks }) {
  const rows = Array.from({ length: 25 }, (_, index) => [bids[index] ?? [], asks[index] ?? []]);
  return crc32(rows.flat(2).join(":")) | 0;
}
