import { play, type Point, type Thing } from "./player";

const field = document.querySelector<HTMLElement>("#field")!;
const status = document.querySelector<HTMLElement>("#connection")!;
const load = document.querySelector<HTMLElement>("#load")!;
const elements = new Map<string, HTMLElement>();
const keys = new Set<string>();
const robots: Worker[] = [];
let pointer: Point | null = null;
let moves = 0;

function draw(key: string, thing: Thing | undefined, isMe: boolean): void {
  const element = elements.get(key) ?? field.appendChild(document.createElement("div"));
  elements.set(key, element);
  if (!thing) {
    element.remove();
    elements.delete(key);
    return;
  }
  element.className = key === "coin" ? "coin" : isMe ? "player me" : "player";
  element.textContent = String(thing.score ?? "");
  element.style.setProperty("--hue", String(thing.hue));
  // A transition in the style sheet makes the steps smooth.
  element.style.translate = `${thing.x / 10}cqw ${thing.y / 10}cqw`;
  if (!isMe) moves += 1;
}

/** The player goes to the pointer, or where the arrow keys point. */
function aim(me: Point): Point {
  const across = Number(keys.has("ArrowRight")) - Number(keys.has("ArrowLeft"));
  const down = Number(keys.has("ArrowDown")) - Number(keys.has("ArrowUp"));
  const { x, y } = pointer ?? { x: me.x + 100 * across, y: me.y + 100 * down };
  return { x: Math.max(25, Math.min(975, x)), y: Math.max(25, Math.min(975, y)) };
}

function point({ buttons, clientX, clientY, pointerId }: PointerEvent): void {
  const { x, y, width } = field.getBoundingClientRect();
  const scale = 1000 / width;
  pointer = buttons === 0 ? null : { x: (clientX - x) * scale, y: (clientY - y) * scale };
  if (pointer) field.setPointerCapture(pointerId);
}

/** Robots run in a worker, because browsers slow down the timers of hidden pages. */
function addRobots(count: number): void {
  const worker = new Worker(new URL("./robots.ts", import.meta.url), { type: "module" });
  worker.postMessage(count);
  robots.push(worker);
}

field.addEventListener("pointerdown", point);
field.addEventListener("pointermove", point);
field.addEventListener("pointerup", point);
field.addEventListener("keydown", (event) => {
  if (!event.key.startsWith("Arrow")) return;
  event.preventDefault();
  keys.add(event.key);
});
field.addEventListener("keyup", ({ key }) => keys.delete(key));
field.addEventListener("blur", () => keys.clear());
document.querySelector("#add")!.addEventListener("click", () => addRobots(20));
document.querySelector("#remove")!.addEventListener("click", () => {
  for (const worker of robots.splice(0)) worker.terminate();
});
setInterval(() => {
  const players = field.querySelectorAll(".player").length;
  load.textContent = `${players} players, ${moves} moves per second`;
  moves = 0;
}, 1000);

const show = (state: string): void => {
  status.dataset.state = status.textContent = state;
};
const socket = play(20, aim, draw);
socket.onOpen(() => show("live"));
socket.onClose(() => show("reconnecting"));
const asked = Number(new URLSearchParams(location.search).get("robots"));
if (asked > 0) addRobots(asked);
