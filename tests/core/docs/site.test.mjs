// Checks the site that `make docs` has built, in Chromium at the width of a phone.
import assert from "node:assert/strict";
import { existsSync, readFileSync, readdirSync } from "node:fs";
import { join, resolve } from "node:path";
import { after, before, describe, test } from "node:test";
import { fileURLToPath, pathToFileURL } from "node:url";
import { CHROMIUM, chromium } from "../../support/js/browser.mjs";
import { ROOT } from "../../support/js/harness.mjs";

const SITE = resolve(ROOT, process.env.CARGO_TARGET_DIR ?? "target", "docs");
const PHONE = { width: 375, height: 740 };

/** @type {(...path: string[]) => string} */
const read = (...path) => readFileSync(resolve(...path), "utf8");
/** @type {(folder: string, ending: string) => string[]} */
const filesIn = (folder, ending) => readdirSync(folder, { recursive: true, encoding: "utf8" }).filter((name) => name.endsWith(ending));
/** @param {string} name */
const urlOf = (name) => pathToFileURL(join(SITE, name)).href;
const pages = filesIn(SITE, ".html");

test("every link, anchor and image resolves, and nothing loads from another host", () => {
  const broken = [];
  let checked = 0;
  for (const name of pages) {
    for (const [, tag, link] of read(SITE, name).matchAll(/<(\w+)\b[^<>]*? (?:href|src)="([^"]*)"/g)) {
      const url = new URL(link, urlOf(name));
      if (tag === "a" && url.protocol !== "file:") continue;
      checked++;
      const exists = url.href.startsWith(urlOf("/")) && existsSync(url);
      const anchor = decodeURIComponent(url.hash.slice(1));
      if (!exists || (anchor && !read(fileURLToPath(url)).includes(` id="${anchor}"`))) broken.push(`${name}: ${link}`);
    }
  }
  assert.ok(checked > 1000, `found only ${checked} links`);
  assert.deepEqual(broken, []);
});

test("every page of the manual has its place in the sidebar", () => {
  const [sidebar] = read(SITE, "toc.html").split("Linked files");
  const readmes = ["clients/typescript", "clients/python", "deploy/helm/tickwire"].map((folder) => join(folder, "README.md"));
  const manual = [...filesIn(join(ROOT, "docs"), ".md").map((name) => join("docs", name)), ...readmes];
  assert.deepEqual(manual.filter((name) => !sidebar.includes(`href="${name.replace(/md$/, "html")}"`)), []);
});

describe("the site in a browser", () => {
  /** @type {Awaited<ReturnType<typeof chromium.launch>>} */
  let browser;
  /** @type {Awaited<ReturnType<typeof browser.newPage>>} */
  let page;

  before(async () => {
    browser = await chromium.launch(CHROMIUM);
    page = await browser.newPage({ viewport: PHONE, offline: true });
  });
  after(() => browser?.close());

  /** @param {string} attribute a selector that matches a diagram once it is drawn */
  const diagramsHave = (attribute) => page.waitForFunction((drawn) => !document.querySelector(`.diagram:not(${drawn})`), attribute);

  test("search finds a page", async () => {
    await page.goto(urlOf("index.html"));
    await page.locator("#mdbook-search-toggle").click();
    await page.locator("#mdbook-searchbar").pressSequentially("backups");
    await page.locator('#mdbook-searchresults a[href*="backups.html"]').first().click();
    await page.waitForURL(/backups\.html/);
  });

  test("blocks that tests run are highlighted, and Rust has no playground", async () => {
    await page.goto(urlOf("clients/python/README.html"));
    assert.ok(await page.locator("code.language-python .hljs-keyword").count() > 0);
    await page.goto(urlOf("docs/own-code.html"));
    assert.ok(await page.locator("code.language-rust .hljs-keyword").count() > 0);
    assert.equal(await page.locator(".playground, .play-button").count(), 0);
  });

  test("every diagram renders in the light and the dark theme", async () => {
    const illustrated = pages.filter((name) => read(SITE, name).includes('<code class="language-mermaid'));
    assert.ok(illustrated.length > 0);
    for (const name of illustrated) {
      await page.goto(urlOf(name));
      for (const [colorScheme, theme] of [["dark", "dark"], ["light", "neutral"]]) {
        await page.emulateMedia({ colorScheme });
        await diagramsHave(`[data-theme="${theme}"]`);
        const failures = await page.locator(".diagram:not(:has(svg)), code.language-mermaid").allTextContents();
        assert.deepEqual({ name, failures }, { name, failures: [] });
      }
    }
  });

  test("no page is wider than a phone", async () => {
    const tooWide = [];
    for (const name of pages.filter((other) => other !== "toc.html")) {
      await page.goto(urlOf(name));
      await diagramsHave("[data-theme]");
      const overflows = await page.evaluate(() => [...document.querySelectorAll("html, .content")].some((box) => box.scrollWidth > box.clientWidth));
      if (overflows) tooWide.push(name);
    }
    assert.deepEqual(tooWide, []);
  });
});
