import { board, change, newKey, pointer, release, send, shapeOf, shapes } from "./board";

const form = document.querySelector("form")!;
const text = document.querySelector<HTMLInputElement>("#text")!;
const chosen = (field: string): string => String(new FormData(form).get(field));
const keyOf = ({ target }: Event): string =>
  (target as Element).closest<HTMLElement>("[data-key]")?.dataset.key ?? "";

function place({ clientX, clientY }: PointerEvent): readonly [number, number] {
  const { x, y, width } = board.getBoundingClientRect();
  const scale = 1000 / width;
  return [Math.round((clientX - x) * scale), Math.round((clientY - y) * scale)];
}

/** Called for each move of the pointer while it is down. */
let drag: ((x: number, y: number) => void) | null = null;

board.addEventListener("pointerdown", (event) => {
  const [startX, startY] = place(event);
  const key = keyOf(event);
  const shape = shapeOf(key);
  if (shape && chosen("tool") === "erase") {
    send({ drop: [key] });
  } else if (shape) {
    const { x: left = 0, y: top = 0 } = shape;
    drag = (x, y) => change(key, { x: left + x - startX, y: top + y - startY });
  } else if (chosen("tool") === "draw") {
    const stroke = newKey("stroke");
    let points = 0;
    drag = (x, y) => change(stroke, { [points++]: [x, y] });
    change(stroke, { colour: chosen("colour"), [points++]: [startX, startY] });
  }
  if (drag) board.setPointerCapture(event.pointerId);
});
board.addEventListener("pointermove", (event) => {
  const [x, y] = place(event);
  send({ patch: { [pointer]: { x, y, colour: chosen("colour") } } });
  drag?.(x, y);
});
board.addEventListener("lostpointercapture", () => {
  drag = null;
  release();
});

const STEPS: Readonly<Record<string, readonly [number, number]>> = {
  ArrowLeft: [-20, 0],
  ArrowRight: [20, 0],
  ArrowUp: [0, -20],
  ArrowDown: [0, 20],
};
board.addEventListener("keydown", (event) => {
  const key = keyOf(event);
  const shape = shapeOf(key);
  const step = STEPS[event.key];
  if (shape && (event.key === "Delete" || event.key === "Backspace")) send({ drop: [key] });
  if (!shape || !step) return;
  event.preventDefault();
  change(key, { x: (shape.x ?? 0) + step[0], y: (shape.y ?? 0) + step[1] });
});
board.addEventListener("keyup", release);

form.addEventListener("submit", (event) => {
  event.preventDefault();
  const anywhere = (): number => Math.round(100 + 600 * Math.random());
  const note = { x: anywhere(), y: anywhere(), colour: chosen("colour"), text: text.value };
  send({ put: { [newKey("note")]: note } });
  text.value = "";
});
document.querySelector("#clear")!.addEventListener("click", () => {
  send({ drop: [...shapes.keys()] });
});
