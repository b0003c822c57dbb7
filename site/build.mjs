// @ts-check
// Builds the manual as a site: node site/build.mjs MDBOOK OUTPUT. `make docs` runs it.
// mdBook reads a single directory, so this script first collects the pages and all files that they link to.
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, dirname, extname, join, relative, resolve } from "node:path";

const ROOT = dirname(import.meta.dirname);
const CONTENTS = "docs/README.md";
const DESIGN = "docs/design/README.md";
/** Matches code blocks and code spans too, so that nothing in them is taken for a link. */
const CODE_OR_LINK = /^ *(`{3,})[^]*?^ *\1|(`+).+?\2|\]\((?![a-z]+:)([^)#\s]+)/gm;
/** The closest relatives of languages that mdBook cannot highlight. */
const LANGUAGES = new Map([["luau", "lua"], ["tsx", "ts"]]);

/** @param {string} path */
const isImage = (path) => /\.(png|svg)$/.test(path);
/** @param {string} path */
const isSource = (path) => !path.endsWith(".md") && !isImage(path);
/** @param {string} path */
const placeInBook = (path) => (isSource(path) ? `source/${path.replace(/^\./, "")}.md` : path);

/**
 * Returns a page as it is, a source file as a code block, and a directory as a list of links.
 * @param {string} path
 */
function markdownOf(path) {
  const file = join(ROOT, path);
  if (statSync(file).isDirectory()) {
    // Subdirectories are only named, or one link would pull a whole tree of test data into the site.
    const items = readdirSync(file, { withFileTypes: true })
      .map((entry) => (entry.isFile() ? `- [\`${entry.name}\`](${basename(path)}/${entry.name})` : `- \`${entry.name}/\``));
    return `# \`${path}\`\n\n${items.join("\n")}\n`;
  }
  const text = readFileSync(file, "utf8");
  if (!isSource(path)) return text;
  const fence = "`".repeat(6);
  const body = text.includes("\0") ? "This is a binary file." : `${fence}${extname(path).slice(1) || "text"}\n${text.trimEnd()}\n${fence}`;
  return `# \`${path}\`\n\n${body}\n`;
}

/**
 * Follows all links from the README and the table of contents. A broken link fails the build, but still leaves a site to preview.
 * @returns {Map<string, string | Buffer>} the contents for mdBook, by the path in the repository
 */
function collect() {
  const files = new Map();
  const paths = new Set(["README.md", CONTENTS]);
  for (const path of paths) {
    if (isImage(path)) {
      files.set(path, readFileSync(join(ROOT, path)));
      continue;
    }
    files.set(path, markdownOf(path).replace(CODE_OR_LINK, (match, fence, span, link) => {
      if (fence) return match.replace(/^( *`+)(\w+).*/, (_, start, language) => start + (LANGUAGES.get(language) ?? language));
      if (span) return match;
      const target = relative(ROOT, join(ROOT, dirname(path), link));
      if (target.startsWith("..") || !existsSync(join(ROOT, target))) {
        console.error(`${path} links to ${link}, which is not in the repository`);
        process.exitCode = 1;
        return match;
      }
      paths.add(target);
      return `](${relative(dirname(placeInBook(path)), placeInBook(target))}`;
    }));
  }
  return files;
}

/**
 * Writes mdBook's SUMMARY.md: the table of contents, then the other files, because mdBook renders only what its sidebar lists.
 * @param {string[]} paths
 */
function summaryOf(paths) {
  const unlisted = new Set(paths.filter((path) => !isImage(path) && path !== "README.md" && path !== CONTENTS).sort());
  const lines = ["[Overview](README.md)", `[Contents](${CONTENTS})`];
  /** @type {(index: string, depth: string) => void} */
  const addIndex = (index, depth) => {
    for (const [, part, indent, title, link] of markdownOf(index).matchAll(/^## (.+)|^( *)- \[(.+?)\]\((.+?)\)/gm)) {
      if (part) {
        lines.push(`\n# ${part}\n`);
        continue;
      }
      const path = join(dirname(index), link);
      if (unlisted.delete(path)) lines.push(`${depth}${indent}- [${title}](${path})`);
      if (path === DESIGN) addIndex(path, "  ");
    }
  };
  addIndex(CONTENTS, "");
  return [...lines, "- [Linked files]()", ...[...unlisted].map((path) => `  - [\`${path}\`](${placeInBook(path)})`)].join("\n");
}

const [mdbook, output] = process.argv.slice(2);
const book = mkdtempSync(join(tmpdir(), "tickwire-manual-"));
/** @type {(path: string, content: string | Buffer) => void} */
const write = (path, content) => {
  mkdirSync(dirname(join(book, path)), { recursive: true });
  writeFileSync(join(book, path), content);
};

try {
  const files = collect();
  for (const [path, content] of files) write(join("src", placeInBook(path)), content);
  write("src/SUMMARY.md", summaryOf([...files.keys()]));
  const mermaid = join(import.meta.dirname, "node_modules/@mermaid-js/tiny");
  write("src/mermaid.js", readFileSync(join(mermaid, "dist/mermaid.tiny.js")));
  write("src/mermaid-LICENSE.txt", readFileSync(join(mermaid, "LICENSE")));
  for (const name of ["book.toml", "diagrams.js", "manual.css"]) write(name, readFileSync(join(import.meta.dirname, name)));
  execFileSync(mdbook, ["build", book, "--dest-dir", resolve(output)], { stdio: "inherit", env: { ...process.env, MDBOOK_LOG: "warn" } });
} finally {
  rmSync(book, { recursive: true });
}
