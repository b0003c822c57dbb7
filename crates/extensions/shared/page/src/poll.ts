import { Socket } from "phoenix";
import { applyChange, type Change } from "./state";

type Votes = Readonly<Record<string, number>>;

const list = document.querySelector("#options")!;
const hint = document.querySelector<HTMLElement>("#hint")!;
const status = document.querySelector<HTMLElement>("#connection")!;
const records = new Map<string, Votes>();
const buttons = new Map<string, HTMLButtonElement>();

const socket = new Socket("/socket");
const room = socket.channel("room:example-poll");
const channel = socket.channel("state:example-poll");
room.join();
channel.on("change", update);
channel.join().receive("ok", ({ state }) => update({ reset: true, put: state }));
socket.onOpen(() => show("live"));
socket.onClose(() => show("reconnecting"));
socket.connect();

function show(state: string): void {
  status.dataset.state = status.textContent = state;
}

function update(change: Change<Votes>): void {
  applyChange(records, change);
  const votes = Object.entries(records.get("votes") ?? {});
  const most = Math.max(1, ...votes.map(([, count]) => count));
  hint.hidden = votes.length > 0;
  for (const [option, count] of votes) {
    const button = buttons.get(option) ?? addButton(option);
    button.textContent = `${option}: ${count}`;
    button.style.setProperty("--share", `${(100 * count) / most}%`);
  }
}

/** A click does not change the number here. The back end gets it, and writes the new number. */
function addButton(option: string): HTMLButtonElement {
  const button = list.appendChild(document.createElement("button"));
  button.addEventListener("click", () => room.push("vote", { option }));
  buttons.set(option, button);
  return button;
}
