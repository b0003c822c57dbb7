/** The page of the admin port: lists of the whole cluster, which are updated about once a second. */

import { bindTheme } from "../theme";
import { Detail } from "./detail";
import { AdminPort, PortError, ROWS_MAX, type Column, type Question, type Row } from "./port";
import { Table } from "./table";
import { countNodes, formatClock, otherPages, problemsOf, summarize } from "./values";

/** The lists, in the order of their keys. */
const VIEWS = ["nodes", "sockets", "users", "closed", "topics", "threads", "queues", "memory", "feeds", "events", "tasks", "streams", "logic", "sites"];

const PAUSE_MS = 700;

const NONE: Question = { view: "nodes", sort: null, reverse: false, filter: "", node: "" };

function find<T extends HTMLElement>(id: string, kind: new () => T): T {
  const element = document.getElementById(id);
  if (!(element instanceof kind)) throw new TypeError(`the page has no ${kind.name} #${id}`);
  return element;
}

const page = {
  summary: find("summary", HTMLElement),
  signIn: find("sign-in", HTMLFormElement),
  key: find("key", HTMLInputElement),
  denied: find("denied", HTMLElement),
  outage: find("outage", HTMLElement),
  problems: find("problems", HTMLElement),
  views: find("views", HTMLElement),
  filter: find("filter", HTMLInputElement),
  node: find("node", HTMLSelectElement),
  pause: find("pause", HTMLButtonElement),
  note: find("note", HTMLElement),
  none: find("none", HTMLElement),
};

const port = new AdminPort();
let question: Question = { ...NONE, view: VIEWS.find((view) => view === location.hash.slice(1)) ?? "nodes" };
let columns: readonly Column[] = [];
let isPaused = false;
/** Whether the node has refused the last request, which the page reports. */
let isRefused = false;
/** The nodes of the last answer, and its time. */
let lastNodes: readonly Row[] = [];
let lastAnswerMs = Date.now();
let asking = new AbortController();

const report = (text: string): void => void (page.note.textContent = text);

const detail = new Detail(
  {
    section: find("detail", HTMLElement),
    title: find("detail-title", HTMLElement),
    values: find("values", HTMLElement),
    disconnect: find("disconnect", HTMLButtonElement),
    messagesPart: find("messages-part", HTMLElement),
    messagesState: find("messages-state", HTMLElement),
    messages: find("messages", HTMLElement),
    confirm: find("confirm", HTMLDialogElement),
    question: find("question", HTMLElement),
  },
  port,
  report,
);

const table = new Table(find("head", HTMLElement), find("rows", HTMLElement), {
  sorted: (sort) => change({ sort, reverse: question.sort === sort && !question.reverse }),
  opened: (row) => detail.open(row, columns),
});

/** Asks for other rows at once. */
function change(changed: Partial<Question>): void {
  question = { ...question, ...changed };
  for (const tab of page.views.querySelectorAll<HTMLElement>("[role=tab]")) {
    const isOpen = tab.dataset.view === question.view;
    tab.ariaSelected = String(isOpen);
    tab.tabIndex = isOpen ? 0 : -1;
  }
  asking.abort();
  void run();
}

function open(view: string): void {
  if (view === question.view) return;
  if (detail.isOpen) detail.close();
  history.replaceState(null, "", `#${view}`);
  change({ view, sort: null, reverse: false });
}

function showNodes(nodes: readonly Row[]): void {
  const names = nodes.map(({ node }) => String(node));
  const known = [...page.node.options].slice(1).map(({ value }) => value);
  if (names.join("\n") === known.join("\n")) return;
  const options = names.map((name) => new Option(name, name));
  page.node.replaceChildren(page.node.options[0]!, ...options);
  page.node.value = names.includes(question.node) ? question.node : "";
}

function showProblems(problems: readonly string[]): void {
  page.problems.hidden = problems.length === 0;
  const items = problems.map((problem) => {
    const item = document.createElement("li");
    item.textContent = problem;
    return item;
  });
  page.problems.replaceChildren(...items);
}

/** Marks all values as old. A page may not ask another node, so it links to their pages. */
function showOutage(): void {
  if (!page.outage.hidden) return;
  const links = otherPages(lastNodes, location.host).map(({ node, url }) => {
    const link = document.createElement("a");
    link.href = `${url}${location.hash}`;
    link.textContent = node;
    return link;
  });
  const text = `This node does not answer. The values are those of ${formatClock(lastAnswerMs * 1000)} UTC. Trying again…`;
  page.outage.replaceChildren(text, links.length > 0 ? " Continue at another node:" : "", ...links);
  page.outage.hidden = false;
  document.body.classList.add("outage");
}

function endOutage(): void {
  lastAnswerMs = Date.now();
  page.outage.hidden = true;
  document.body.classList.remove("outage");
}

async function refresh(signal: AbortSignal): Promise<void> {
  const nodes = port.ask(NONE, signal);
  // If the other request fails first, nobody waits for this one.
  nodes.catch(() => {});
  const isNodes = (Object.keys(NONE) as (keyof Question)[]).every((key) => question[key] === NONE[key]);
  const answer = await (isNodes ? nodes : port.ask(question, signal));
  if (signal.aborted) return;
  if (isRefused) report("");
  isRefused = false;
  endOutage();
  page.signIn.hidden = true;
  columns = answer.columns;
  table.show(answer, question.reverse);
  detail.refresh(answer.rows, columns);
  page.none.hidden = answer.rows.length > 0 && answer.rows.length < ROWS_MAX;
  const empty = question.filter === "" ? "None at the moment." : "Nothing matches the filter.";
  page.none.textContent = answer.rows.length > 0 ? `Only the first ${ROWS_MAX} rows are shown.` : empty;
  // The nodes measure for half a second, so the other lists do not wait for them.
  const { rows } = await nodes;
  if (signal.aborted) return;
  lastNodes = rows;
  page.summary.textContent = summarize(rows);
  showNodes(rows.filter(({ left_s }) => left_s === undefined).sort((one, other) => String(one.node).localeCompare(String(other.node))));
  showProblems(problemsOf(rows, answer.missing));
}

/** Without a key, the page shows only the nodes. */
async function showDenied(error: PortError, signal: AbortSignal): Promise<void> {
  page.signIn.hidden = false;
  page.denied.textContent = port.key === null ? "" : error.message;
  const nodes = await port.nodes(signal);
  endOutage();
  page.summary.textContent = countNodes(nodes);
  const text = (key: string, title: string): Column => ({ key, title, unit: "text" });
  columns = [text("node", "Node"), text("state", "State"), text("zone", "Zone"), text("version", "Version")];
  table.show({ columns, rows: nodes, sort: "node", sortColumns: [], missing: [] }, false);
}

async function showFailure(error: unknown, signal: AbortSignal): Promise<void> {
  if (!(error instanceof PortError) || error.isOutage) return showOutage();
  if (error.isDenied) return showDenied(error, signal).catch(() => {});
  isRefused = true;
  report(error.message);
}

/** Updates the page until another question is asked. */
async function run(): Promise<void> {
  asking = new AbortController();
  const { signal } = asking;
  let hasRows = false;
  while (!signal.aborted) {
    try {
      if (!hasRows || !isPaused) await refresh(signal);
      hasRows = true;
    } catch (error) {
      if (signal.aborted) return;
      await showFailure(error, signal);
    }
    await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
  }
}

function togglePause(): void {
  isPaused = !isPaused;
  page.pause.ariaPressed = String(isPaused);
  page.pause.textContent = isPaused ? "Continue" : "Pause";
}

for (const [index, view] of VIEWS.entries()) {
  const tab = document.createElement("button");
  tab.type = "button";
  tab.role = "tab";
  tab.dataset.view = view;
  tab.dataset.testid = `view-${view}`;
  tab.textContent = view.charAt(0).toUpperCase() + view.slice(1);
  if (index < 10) tab.title = `Key ${(index + 1) % 10}`;
  tab.addEventListener("click", () => open(view));
  page.views.append(tab);
}
page.signIn.addEventListener("submit", (event) => {
  event.preventDefault();
  port.key = page.key.value.trim();
  change({});
});
page.filter.addEventListener("input", () => change({ filter: page.filter.value }));
page.node.addEventListener("change", () => change({ node: page.node.value }));
page.pause.addEventListener("click", togglePause);
find("detail-close", HTMLButtonElement).addEventListener("click", () => detail.close());
bindTheme(find("theme", HTMLButtonElement), () => {});

document.addEventListener("keydown", (event) => {
  if (event.altKey || event.ctrlKey || event.metaKey || document.querySelector("dialog[open]") !== null) return;
  const isTyping = event.target instanceof HTMLInputElement;
  if (event.key === "Escape") {
    if (detail.isOpen) detail.close();
    else if (page.filter.value !== "") {
      page.filter.value = "";
      change({ filter: "" });
    }
    return;
  }
  if (event.target instanceof HTMLSelectElement) return;
  if (event.key === "ArrowDown" || event.key === "ArrowUp") {
    event.preventDefault();
    table.move(event.key === "ArrowDown" ? 1 : -1);
    return;
  }
  if (isTyping) return;
  if (/^[0-9]$/.test(event.key)) open(VIEWS[(Number(event.key) + 9) % 10]!);
  else if (event.key === "p") togglePause();
  else if (event.key === "/") page.filter.focus();
  else return;
  event.preventDefault();
});

change({});
