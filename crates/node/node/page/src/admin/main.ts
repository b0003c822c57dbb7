/** The page of the admin port: an overview and lists of the whole cluster, which are updated about once a second. */

import { bindTheme } from "../theme";
import { Detail } from "./detail";
import { checkNodes, members } from "./health";
import { Overview, readLists } from "./overview";
import { AdminPort, PortError, ROWS_MAX, UNFILTERED, type Answer, type Column, type Question, type Row } from "./port";
import { Table } from "./table";
import { formatClock, otherPages, summarize } from "./values";
import { HISTORY_COLUMNS, Navigation, SHORTCUTS, listOf, viewOf } from "./views";

const PAUSE_MS = 700;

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
  filter: find("filter", HTMLInputElement),
  node: find("node", HTMLSelectElement),
  pause: find("pause", HTMLButtonElement),
  note: find("note", HTMLElement),
  none: find("none", HTMLElement),
};

const port = new AdminPort();
let question = UNFILTERED;
let columns: readonly Column[] = [];
let isPaused = false;
/** Whether the node has refused the last request, which the page reports. */
let isRefused = false;
/** The nodes of the last answer, and its time. */
let lastNodes: readonly Row[] = [];
let lastAnswerMs = Date.now();
let asking = new AbortController();

const report = (text: string): void => void (page.note.textContent = text);

const navigation = new Navigation({ sections: find("sections", HTMLElement), views: find("views", HTMLElement) });
const overview = new Overview({ verdict: find("verdict", HTMLElement), problems: find("problems", HTMLElement), tiles: find("tiles", HTMLElement) });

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
  asking.abort();
  void run();
}

/** Opens the view that the address names. */
function open(): void {
  const view = viewOf(location.hash);
  if (detail.isOpen) detail.close();
  document.body.dataset.view = view;
  navigation.show(view);
  overview.showUnknown("Checking…");
  if (view === "overview") {
    // The overview is about the whole cluster as it is now, and its links must not lead to filtered lists.
    page.filter.value = "";
    page.node.value = "";
    if (isPaused) togglePause();
  }
  change({ view, sort: null, reverse: false, filter: page.filter.value, node: page.node.value });
}

function showNodes(nodes: readonly Row[]): void {
  const names = nodes.map(({ node }) => String(node));
  const known = [...page.node.options].slice(1).map(({ value }) => value);
  if (names.join("\n") === known.join("\n")) return;
  const options = names.map((name) => new Option(name, name));
  page.node.replaceChildren(page.node.options[0]!, ...options);
  page.node.value = names.includes(question.node) ? question.node : "";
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

function showRows(answer: Answer): void {
  columns = answer.columns;
  table.show(answer, question.reverse);
  detail.refresh(answer.rows, columns);
  page.none.hidden = answer.rows.length > 0 && answer.rows.length < ROWS_MAX;
  const empty = question.filter === "" ? "None at the moment." : "Nothing matches the filter.";
  page.none.textContent = answer.rows.length > 0 ? `Only the first ${ROWS_MAX} rows are shown.` : empty;
}

async function refresh(signal: AbortSignal): Promise<void> {
  const nodes = port.ask(UNFILTERED, signal);
  // If the other request fails first, nobody waits for this one.
  nodes.catch(() => {});
  const asked = { ...question, view: listOf(question.view) };
  const isNodes = (Object.keys(UNFILTERED) as (keyof Question)[]).every((key) => asked[key] === UNFILTERED[key]);
  const answer = await (isNodes ? nodes : port.ask(asked, signal));
  if (signal.aborted) return;
  if (isRefused) report("");
  isRefused = false;
  endOutage();
  page.signIn.hidden = true;
  showRows(question.view === "history" ? { ...answer, columns: HISTORY_COLUMNS } : answer);
  // The nodes measure for half a second, so the other lists do not wait for them.
  const { rows } = await nodes;
  const lists = question.view === "overview" ? await readLists(port, signal) : null;
  if (signal.aborted) return;
  lastNodes = rows;
  page.summary.textContent = summarize(rows);
  showNodes(members(rows).sort((one, other) => String(one.node).localeCompare(String(other.node))));
  if (lists === null) overview.showFindings(checkNodes({ rows, missing: answer.missing }));
  else overview.show({ ...lists, nodes: answer });
}

/** Without a key, the page shows only the form that asks for one. */
function showDenied(error: PortError): void {
  endOutage();
  page.signIn.hidden = false;
  page.denied.textContent = port.key === null ? "" : error.message;
  page.summary.textContent = "";
  columns = [];
  table.show({ columns, rows: [], sort: "node", sortColumns: [], missing: [] }, false);
}

function showFailure(error: unknown): void {
  overview.showUnknown(error instanceof PortError && error.isDenied ? "The checks need an API key" : "The state of the cluster is unknown");
  if (!(error instanceof PortError) || error.isOutage) return showOutage();
  if (error.isDenied) return showDenied(error);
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
      showFailure(error);
    }
    await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
  }
}

function togglePause(): void {
  isPaused = !isPaused;
  page.pause.ariaPressed = String(isPaused);
  page.pause.textContent = isPaused ? "Continue" : "Pause";
}

window.addEventListener("hashchange", open);
// Browsers suspend hidden pages, so the verdict may be hours old.
document.addEventListener("visibilitychange", () => {
  if (!document.hidden && question.view === "overview") open();
});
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
  const view = SHORTCUTS.get(event.key);
  if (view !== undefined) location.hash = view;
  else if (question.view === "overview") return;
  else if (event.key === "p") togglePause();
  else if (event.key === "/") page.filter.focus();
  else return;
  event.preventDefault();
});

open();
