// The pages at /examples. Visitors see the changes of other visitors.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { after, before, describe, test } from "node:test";
import { chromium } from "playwright-core";
import { CHROMIUM } from "../../support/js/browser.mjs";
import { PUBLISH_KEY, Server, eventually } from "../../support/js/harness.mjs";

const SETTINGS = `
[examples]
enabled = true

[[channel]]
pattern = "state:example-board"
kind = "state"
write = "anyone"
tick = "50ms"
[[channel.keys]]
pattern = "pointer:*"
ends_with_client = true
ttl = "10s"

[[channel]]
pattern = "state:example-game"
kind = "state"
write = "anyone"
tick = "50ms"
[[channel.keys]]
pattern = "player:*"
write = "owner"
ends_with_client = true

[[channel]]
pattern = "state:example-poll"
kind = "state"
write = "nobody"

[[channel]]
pattern = "room:example-poll"
kind = "room"
write = "anyone"
broadcast = ["vote"]
`;

const DOCUMENTS = `
[[socket]]
path = "/socket"
y_websocket = "/yjs"

[[channel]]
pattern = "doc:example-editor"
kind = "doc"
`;

describe("the examples in Chromium", () => {
  let server, browser, one, other;
  const problems = [];
  before(async () => {
    [server, browser] = await Promise.all([Server.start(SETTINGS + DOCUMENTS), chromium.launch(CHROMIUM)]);
    [one, other] = await Promise.all([visitor(), visitor()]);
  });
  after(async () => {
    await browser?.close();
    await server?.stop();
  });

  /** Opens a browser window of the size of a phone. */
  const visitor = async () => {
    const page = await browser.newPage({ viewport: { width: 390, height: 844 }, reducedMotion: "reduce" });
    page.on("pageerror", (error) => problems.push(`${page.url()}: ${error}`));
    page.on("console", (message) => message.text().includes("Content Security Policy") && problems.push(`${page.url()}: ${message.text()}`));
    return page;
  };
  const open = async (page, path) => {
    await page.goto(server.url(`/examples${path}`));
    const overflow = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
    assert.ok(overflow <= 0, `${path} is ${overflow} px wider than the phone`);
    if (path !== "") await live(page);
  };
  const live = (page) => eventually(async () => (await page.getByTestId("connection").textContent()) === "live", { what: "live" });
  const places = (page, selector) => page.locator(selector).evaluateAll((all) => all.map((element) => element.style.translate));

  test("the list leads to pages that show their code", async () => {
    await open(one, "");
    const links = await one.locator("main a").evaluateAll((all) => all.map((link) => link.href));
    assert.deepEqual(links, ["board", "game", "poll", "editor"].map((name) => server.url(`/examples/${name}`)));
    for (const link of links) assert.match(await (await fetch(link)).text(), /<code>[^]*example-[^]*<\/code>/);
  });

  test("visitors of the whiteboard see the strokes, notes and pointers of others", async () => {
    await Promise.all([open(one, "/board"), open(other, "/board")]);
    const { x, y } = await one.locator("#board").boundingBox();
    const drag = async (page, ...points) => {
      for (const [index, [left, top]] of points.entries()) {
        await page.mouse.move(x + left, y + top);
        if (index === 0) await page.mouse.down();
      }
      await page.mouse.up();
    };
    const lines = (page) => page.locator("polyline:not(.touch)").evaluateAll((all) => all.map((line) => line.getAttribute("points")).filter(Boolean));
    await drag(one, [50, 50], [100, 80], [150, 50], [200, 80]);
    const [line] = await lines(one);
    assert.equal(line.split(" ").length, 4);
    await eventually(async () => (await lines(other))[0] === line, { what: "the stroke" });
    assert.equal(await other.locator('[data-kind="pointer"]').count(), 1, "the pointer of the other visitor");

    await one.getByLabel("Text of a note").fill("<b>milk</b>");
    await one.keyboard.press("Enter");
    const note = other.locator('[data-kind="note"]');
    await eventually(async () => (await note.textContent()).trim() === "<b>milk</b>", { what: "the note as text" });
    await note.focus();
    for (let step = 0; step < 5; step++) await other.keyboard.press("ArrowRight");
    const [moved] = await places(other, '[data-kind="note"]');
    await eventually(async () => (await places(one, '[data-kind="note"]'))[0] === moved, { what: "the note at its new place" });

    await other.getByLabel("Erase").check();
    await drag(other, [100, 80]);
    await eventually(async () => (await lines(one)).length === 0, { what: "the stroke is erased" });
    await note.focus();
    await other.keyboard.press("Delete");
    await eventually(async () => (await one.locator('[data-kind="note"]').count()) === 0, { what: "the note is deleted" });
    await one.goto("about:blank");
    await eventually(async () => (await other.locator('[data-kind="pointer"]').count()) === 0, { what: "the pointer is gone" });
  });

  test("two visitors write one text", async () => {
    await Promise.all([open(one, "/editor"), open(other, "/editor")]);
    const editor = (page) => page.getByRole("textbox", { name: "Shared text" });
    await editor(one).click();
    await one.keyboard.type("<b>world</b>");
    await eventually(async () => (await editor(other).textContent()).includes("<b>world</b>"), { what: "the text of the first visitor" });
    await editor(other).click();
    await other.keyboard.press("Control+End");
    await other.keyboard.type(" and others");
    await eventually(async () => (await editor(one).textContent()).includes("<b>world</b> and others"), { what: "both texts" });
  });

  test("players move 20 times a second for others, and disappear when their page closes", async () => {
    const changes = [];
    other.on("websocket", (socket) => socket.on("framereceived", ({ payload }) => payload.includes('"change"') && changes.push(Date.now())));
    await Promise.all([open(one, "/game?robots=20"), open(other, "/game")]);
    const players = () => other.locator(".player").count();
    await eventually(async () => (await players()) === 22, { what: "two visitors and 20 robots" });
    const rate = () => changes.filter((at) => at > Date.now() - 1000).length;
    await eventually(() => rate() >= 17 && rate() <= 21, { what: "20 changes per second", within: 60_000, detail: () => `${rate()} per second` });

    const before = await places(other, ".player:not(.me)");
    await one.keyboard.down("ArrowRight");
    const moved = async () => (await places(other, ".player:not(.me)")).filter((place, player) => place !== before[player]).length;
    await eventually(async () => (await moved()) === 21, { what: "all players move" });
    await one.close();
    await eventually(async () => (await players()) === 1, { what: "one player is left" });
  });

  test("a back end of 20 lines counts the clicks, and every page continues after a restart of the server", async () => {
    const [game, poll, board] = [other, await visitor(), await visitor()];
    await Promise.all([open(poll, "/poll"), open(board, "/board")]);
    const file = new URL("../../../crates/extensions/shared/page/src/backend.mjs", import.meta.url).pathname;
    const env = { ...process.env, TICKWIRE_URL: server.url(""), TICKWIRE_KEY: PUBLISH_KEY };
    const backend = spawn(process.execPath, [file], { env, stdio: "ignore" });
    try {
      const tea = (count) => poll.getByRole("button", { name: `Tea: ${count}` });
      await tea(0).click();
      await eventually(() => tea(1).isVisible(), { what: "the first vote" });
      const records = async (name) => Object.keys((await (await fetch(server.url(`/v1/state/${name}`))).json()).state);
      const player = async () => (await records("example-game")).find((key) => key.startsWith("player:"));
      const before = await eventually(player, { what: "a player" });

      await server.restart("SIGKILL");
      await Promise.all([poll, board, game].map(live));
      await eventually(async () => ![undefined, before].includes(await player()), { what: "the player is back" });
      await board.getByLabel("Text of a note").fill("after");
      await board.keyboard.press("Enter");
      await eventually(async () => (await records("example-board")).some((key) => key.startsWith("note:")), { what: "a new note" });
      await eventually(async () => (await records("example-poll")).length === 1, { what: "the back end is back" });
      await tea(1).click();
      await eventually(() => tea(2).isVisible(), { what: "the second vote" });
    } finally {
      backend.kill();
    }
    assert.deepEqual(problems, []);
  });
});
