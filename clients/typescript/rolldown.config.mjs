// Builds the package. An application's bundler cannot know which properties are internal, so their names are shortened here.
import { readFileSync, readdirSync } from "node:fs";
import { basename, join } from "node:path";
import { Visitor, minifySync, parseSync } from "rolldown/utils";
import { phoenixNames, trimPhoenix } from "./trim-phoenix.mjs";

const PUBLIC_CLASSES = ["Tickwire", "TickwireError"];
/** The sources, and the declarations of all that they use: JavaScript, the browser and phoenix.js. */
const TYPED_FOLDERS = ["src", `node_modules/@typescript/typescript-${process.platform}-${process.arch}/lib`, "node_modules/@types/phoenix"];

/** The members of internal classes. A name that any other class or type has too must stay, because the minifier knows no types. */
function internalNames() {
  const internal = new Set(phoenixNames());
  const kept = new Set();
  const keep = ({ key }) => kept.add(key.name ?? key.value);
  for (const folder of TYPED_FOLDERS) {
    const visitor = new Visitor({
      TSPropertySignature: keep,
      TSMethodSignature: keep,
      ClassDeclaration({ id, body }) {
        const names = folder === "src" && !PUBLIC_CLASSES.includes(id.name) ? internal : kept;
        for (const { key } of body.body) if (key?.type === "Identifier") names.add(key.name);
      },
    });
    for (const file of readdirSync(folder).filter((name) => name.endsWith(".ts"))) {
      visitor.visit(parseSync(file, readFileSync(join(folder, file), "utf8")).program);
    }
  }
  return [...internal].filter((name) => !kept.has(name));
}

/** Rolldown's own option works only for a single chunk. The cache gives a property the same name in all of them. */
function minify() {
  const names = internalNames();
  const include = new RegExp(`^(${names.join("|")})$`);
  const cache = minifySync("names.js", `object.${names.join(".")}();`, { mangleProps: { include } }).mangleCache;
  return {
    name: "minify",
    renderChunk(source, { fileName }) {
      const options = { module: true, mangle: false, sourcemap: true, compress: { target: "es2022" }, mangleProps: { include, cache } };
      const { code, map, errors } = minifySync(fileName, source, options);
      if (errors.length > 0) this.error(errors[0].message);
      return { code, map };
    },
  };
}

function phoenixLicence() {
  return {
    name: "phoenix-licence",
    buildStart() {
      this.emitFile({ type: "asset", fileName: "phoenix.LICENSE.md", source: readFileSync("node_modules/phoenix/LICENSE.md") });
    },
  };
}

export default {
  input: ["src/index.ts", "src/react.ts", "src/tradingview.ts", "src/watchlist.ts"],
  external: ["react"],
  // Each module keeps its file, and so its "use client".
  checks: { moduleLevelDirective: false },
  plugins: [trimPhoenix(), phoenixLicence(), minify()],
  // npm would not pack phoenix.js under its own path.
  output: { dir: "dist", sourcemap: true, minify: false, preserveModules: true, entryFileNames: ({ name }) => `${basename(name)}.js` },
};
