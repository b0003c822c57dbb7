import { Socket, type Push } from "phoenix";
import { applyChange, type Change } from "./state";

/** A stroke, a note or the pointer of a visitor. The board is 1000 wide and 1000 high. */
export interface Shape {
  x: number;
  y: number;
  colour: string;
  text: string;
  /** Each point of a stroke is a field, so that only new points are sent. */
  [point: number]: readonly number[];
}

export const board = document.querySelector<HTMLElement>("#board")!;
const status = document.querySelector<HTMLElement>("#connection")!;
const template = document.querySelector("template")!;
const elements = new Map<string, HTMLElement>();

export const shapes = new Map<string, Shape>();
/** The shape that this page changes. The server has this version from the change `until` on. */
let held: { readonly key: string; readonly shape: Partial<Shape>; until: number } | null = null;
let lastChange: Push | null = null;
export const shapeOf = (key: string): Partial<Shape> | undefined =>
  key === held?.key ? held.shape : shapes.get(key);

export const newKey = (kind: string): string =>
  `${kind}:${Math.random().toString(36).slice(2)}`;
/** The pointer of this page, which only the others see. */
export const pointer = newKey("pointer");

const socket = new Socket("/socket");
const channel = socket.channel("state:example-board");
channel.on("change", update);
channel.join().receive("ok", ({ state, seq }) => update({ reset: true, put: state, seq }));
socket.onOpen(() => show("live"));
socket.onClose(() => show("reconnecting"));
socket.connect();

function update(change: Change<Shape> & { readonly seq: number }): void {
  const keys = applyChange(shapes, change);
  if (held && change.seq >= held.until) {
    keys.add(held.key);
    held = null;
  }
  keys.forEach(draw);
}

function show(state: string): void {
  status.dataset.state = status.textContent = state;
}

function draw(key: string): void {
  const { x = 0, y = 0, colour, text = "", ...points } = shapeOf(key) ?? {};
  // If somebody moves a shape while another visitor deletes it, it returns without a colour.
  if (!colour || key === pointer) {
    elements.get(key)?.remove();
    elements.delete(key);
    return;
  }
  const element = elements.get(key) ?? create(key);
  element.dataset.colour = colour;
  element.style.translate = `${x / 10}cqw ${y / 10}cqw`;
  element.querySelector("span")!.textContent = text;
  for (const line of element.querySelectorAll("polyline")) {
    line.setAttribute("points", Object.values(points).join(" "));
  }
}

function create(key: string): HTMLElement {
  const element = template.content.firstElementChild!.cloneNode(true) as HTMLElement;
  Object.assign(element.dataset, { key, kind: key.split(":")[0] });
  element.tabIndex = key.startsWith("note:") ? 0 : -1;
  elements.set(key, element);
  return board.appendChild(element);
}

export function send(change: Change<Partial<Shape>>): Push {
  return channel.push("change", change).receive("error", ({ reason, message = reason }) => {
    status.textContent = message;
  });
}

/** Changes a shape. This page shows the change before the server answers. */
export function change(key: string, fields: Partial<Shape>): void {
  held = { key, shape: { ...shapeOf(key), ...fields }, until: Infinity };
  draw(key);
  lastChange = send({ patch: { [key]: fields } });
}

/** Shows the shape as the server has it, as soon as the server has the last change. */
export function release(): void {
  const released = held;
  lastChange?.receive("ok", ({ seq }) => {
    if (released) released.until = seq;
  });
}
