/** Shows the verdict on the cluster, its problems and a tile for each area. */

import { tilesOf, type Tile } from "./figures";
import { LISTS, checkCluster, levelOf, type Area, type Cluster, type Finding, type Level, type List } from "./health";
import { ROWS_MAX_FOR_CHECKS, UNFILTERED, type AdminPort } from "./port";
import { count } from "./values";

const TILES: readonly { area: Area; title: string; view: string }[] = [
  { area: "nodes", title: "Nodes", view: "nodes" },
  { area: "feeds", title: "Feeds", view: "feeds" },
  { area: "prices", title: "Prices", view: "nodes" },
  { area: "clients", title: "Clients", view: "sockets" },
  { area: "delay", title: "Delay", view: "nodes" },
  { area: "history", title: "History", view: "history" },
];

const LABELS: Readonly<Record<Tile["level"], string>> = { ok: "OK", problem: "Problem", unknown: "Unknown", unused: "" };

export interface OverviewElements {
  readonly verdict: HTMLElement;
  readonly problems: HTMLElement;
  readonly tiles: HTMLElement;
}

/** Reads the lists that the overview needs besides the nodes. */
export async function readLists(port: AdminPort, signal: AbortSignal): Promise<Omit<Cluster, "nodes">> {
  const read = (view: string): Promise<List | null> => port.ask({ ...UNFILTERED, view }, signal, ROWS_MAX_FOR_CHECKS).catch(() => null);
  return Object.fromEntries(await Promise.all(LISTS.filter((view) => view !== "nodes").map(async (view) => [view, await read(view)])));
}

/** Elements are changed in place, so that an update neither takes the focus nor swallows a click. */
export class Overview {
  private readonly elements: OverviewElements;
  private readonly tiles: { area: Area; link: HTMLElement; label: HTMLElement; headline: HTMLElement; details: HTMLElement }[];

  constructor(elements: OverviewElements) {
    this.elements = elements;
    this.tiles = TILES.map(({ area, title, view }) => {
      const link = append(elements.tiles, "a");
      link.href = `#${view}`;
      link.dataset.testid = `tile-${area}`;
      append(link, "h3").textContent = title;
      return { area, link, label: append(link, "span"), headline: append(link, "strong"), details: append(link, "p") };
    });
  }

  show(cluster: Cluster): void {
    const findings = checkCluster(cluster);
    const level = levelOf(findings);
    const problems = findings.filter((finding) => finding.level === "problem").length;
    this.showVerdict(level, { ok: "All checks pass", unknown: "Some checks have no result", problem: count(problems, "problem") }[level]);
    this.showFindings(findings);
    const tiles = tilesOf(cluster, findings);
    for (const { area, link, label, headline, details } of this.tiles) {
      link.dataset.level = tiles[area].level;
      setText(label, LABELS[tiles[area].level]);
      setText(headline, tiles[area].headline);
      setText(details, tiles[area].details.join("\n"));
    }
  }

  /** Withdraws the verdict, because the page has no current data. */
  showUnknown(reason: string): void {
    this.showVerdict("unknown", reason);
    for (const { link, label } of this.tiles) {
      link.dataset.level = "unknown";
      setText(label, LABELS.unknown);
    }
  }

  showFindings(findings: readonly Pick<Finding, "view" | "text">[]): void {
    const { problems } = this.elements;
    problems.hidden = findings.length === 0;
    while (problems.childElementCount > findings.length) problems.lastElementChild!.remove();
    findings.forEach(({ view, text }, index) => {
      const link = problems.children[index]?.querySelector("a") ?? append(append(problems, "li"), "a");
      link.href = `#${view}`;
      setText(link, text);
    });
  }

  private showVerdict(level: Level, text: string): void {
    this.elements.verdict.dataset.level = level;
    setText(this.elements.verdict, text);
  }
}

function append<Tag extends keyof HTMLElementTagNameMap>(parent: HTMLElement, tag: Tag): HTMLElementTagNameMap[Tag] {
  return parent.appendChild(document.createElement(tag));
}

/** A screen reader would announce the same text again. */
function setText(element: HTMLElement, text: string): void {
  if (element.textContent !== text) element.textContent = text;
}
