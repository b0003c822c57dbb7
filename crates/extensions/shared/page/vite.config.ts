import { readdirSync, readFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { defineConfig, type Plugin } from "vite";

/** The address of a running node for `npm run dev`. Its setting `examples.enabled` must be on. */
const node = process.env.TICKWIRE_URL ?? "http://127.0.0.1:4000";

const ROOT = resolve("src");
const pages = readdirSync(ROOT).filter((name) => name.endsWith(".html"));

/** The licences of the bundled libraries require their notices in every copy. */
const NOTICES = {
  "phoenix": "phoenix, (c) 2014 Chris McCord",
  "codemirror|@codemirror|@lezer|@marijn|crelt|style-mod|w3c-keyname": "CodeMirror, (c) 2016-2024 Marijn Haverbeke and others",
  "yjs|lib0|y-protocols|y-websocket|y-codemirror.next": "Yjs, (c) 2019-2025 Kevin Jahns and others",
};

/** The notices for a file that consists of these modules. */
function notices(modules: readonly string[]): string {
  const packages = new Set(modules.flatMap((module) => /node_modules\/([^/]+)/.exec(module)?.[1] ?? []));
  const needed = new Set<string>();
  for (const name of packages) {
    const notice = Object.entries(NOTICES).find(([names]) => names.split("|").includes(name))?.[1];
    if (notice === undefined) throw new Error(`the licence notice of ${name} is missing in vite.config.ts`);
    needed.add(notice);
  }
  return needed.size === 0 ? "" : `/*! Includes ${[...needed].join("; ")}. MIT licence */`;
}

const KEYWORDS = `async|await|const|else|export|for|function|if|import|from(?= ")|interface|let|new|of|readonly|return|throw|type`;
const TOKENS = new RegExp(`(?<comment>//.*|/\\*[^]*?\\*/)|(?<string>"[^"\\n]*"|\`[^\`]*\`)|\\b(?<keyword>${KEYWORDS})\\b`, "g");

const escape = (text: string): string => text.replaceAll("&", "&amp;").replaceAll("<", "&lt;").replaceAll(">", "&gt;");

function highlight(code: string): string {
  return escape(code).replace(TOKENS, (token, ...rest) => {
    const kinds = rest.at(-1) as Record<string, string | undefined>;
    return `<span class="${Object.keys(kinds).find((kind) => kinds[kind] !== undefined)}">${token}</span>`;
  });
}

/** The source of a file. Of a page, only the part that belongs to the example. */
function sourceOf(name: string): string {
  const text = readFileSync(join(ROOT, name), "utf8");
  const example = /\n *<!-- example -->\n( *)([^]*?) *<!-- end -->/.exec(text);
  return example === null ? text : example[2]!.replaceAll(`\n${example[1]}`, "\n");
}

function showFile(name: string, isOpen: boolean): string {
  const code = sourceOf(name).trimEnd();
  const lines = code.split("\n").length;
  return `<details${isOpen ? " open" : ""}>
          <summary>${name} <span class="quiet">${lines} ${lines === 1 ? "line" : "lines"}</span></summary>
          <button class="copy" type="button">Copy</button>
          <pre tabindex="0" aria-label="${name}"><code>${/\.(ts|mjs)$/.test(name) ? highlight(code) : escape(code)}</code></pre>
        </details>`;
}

/** Shows the source of an example on its page, in the place of `<!-- code board.ts state.ts -->`. */
const showCode: Plugin = {
  name: "show-code",
  transformIndexHtml: {
    order: "pre",
    handler: (html) =>
      html.replace(/<!-- code (.+) -->/, (_, names: string) => {
        const files = names.split(" ").map((name, index) => showFile(name, index === 0));
        return files.join("\n        ");
      }),
  },
};

/** Serves `/examples/board` like the server does. */
const shortAddresses: Plugin = {
  name: "short-addresses",
  configureServer: ({ middlewares }) => {
    middlewares.use((request, _, next) => {
      request.url = request.url?.replace(/^(\/examples\/[a-z]+)(?=\?|$)/, "$1.html");
      next();
    });
  },
};

/** `y-codemirror.next` sets the colour of a cursor with an attribute, which the Content-Security-Policy forbids. The property is allowed. */
const stylesAsProperties: Plugin = {
  name: "styles-as-properties",
  transform: {
    filter: { id: /\/lib0\/dom\.js$/ },
    handler(code) {
      const changed = code.replace(
        "el.setAttribute(key, value)\n    }",
        "key === 'style' ? (el.style.cssText = value) : el.setAttribute(key, value)\n    }",
      );
      if (changed === code) throw new Error("lib0 sets attributes in another way now: change vite.config.ts");
      return changed;
    },
  },
};

const output = { postBanner: ({ moduleIds }: { moduleIds: readonly string[] }) => notices(moduleIds) };

/** The pages at /examples. */
export default defineConfig({
  root: ROOT,
  base: "/examples/",
  plugins: [showCode, shortAddresses, stylesAsProperties],
  build: {
    outDir: resolve(process.env.TICKWIRE_PAGE ?? "dist"),
    emptyOutDir: true,
    assetsDir: "assets",
    target: "es2022",
    modulePreload: { polyfill: false },
    rolldownOptions: { input: pages.map((page) => join(ROOT, page)), output },
  },
  worker: { rolldownOptions: { output } },
  server: {
    open: "/examples/",
    fs: { allow: ["..", "../../../../node/node/page/src"] },
    proxy: { "/socket": { target: node, ws: true }, "/yjs": { target: node, ws: true } },
  },
});
