/** Shortens the names of the properties that only the page's main file uses. A minifier keeps them all, because it cannot know who else reads them. */

import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { minifySync, type Plugin } from "vite";

/** The declarations of JavaScript and the browser. */
const PLATFORM = join(import.meta.dirname, `node_modules/@typescript/typescript-${process.platform}-${process.arch}/lib`);

/** Only names in camel case are shortened. The server's fields, stored values and `dataset` keys must not use it. */
const NAME = /\b[a-z]+[A-Z]\w*/g;
const QUOTED_NAME = /(?<=["'])\w+(?=["'])/g;

export function shortenNames(): Plugin {
  return {
    name: "shorten-names",
    renderChunk(source, { isEntry, fileName }, _, { chunks }) {
      if (!isEntry) return null;
      const declarations = readdirSync(PLATFORM).filter((name) => name.endsWith(".d.ts")).map((name) => readFileSync(join(PLATFORM, name), "utf8"));
      const otherFiles = Object.values(chunks).filter((chunk) => !chunk.isEntry).flatMap((chunk) => Object.values(chunk.modules).map(({ code }) => code));
      const kept = new Set([declarations, otherFiles, source.match(QUOTED_NAME)].join().match(NAME));
      const names = [...new Set(source.match(NAME))].filter((name) => !kept.has(name));
      const { code, errors } = minifySync(fileName, source, { module: true, mangleProps: { include: new RegExp(`^(${names.join("|")})$`) } });
      if (errors[0] !== undefined) this.error(errors[0].message);
      return code;
    },
  };
}
