/** The views of the page, and the two rows of links that lead to them. */

import type { Column } from "./port";

const SECTIONS: Readonly<Record<string, readonly [string, ...string[]]>> = {
  overview: ["overview"],
  cluster: ["nodes", "events", "sites"],
  clients: ["sockets", "late", "users", "topics", "closed"],
  data: ["feeds", "streams", "history"],
  runtime: ["threads", "queues", "memory", "tasks", "logic"],
};

/** The digits are the same as in `tickwire observe`. */
export const SHORTCUTS: ReadonlyMap<string, string> = new Map(
  Object.entries({ o: "overview", 1: "nodes", 2: "sockets", 3: "users", 4: "closed", 5: "topics", 6: "threads", 7: "queues", 8: "memory", 9: "feeds", 0: "events" }),
);

/** The view `history` shows the rows of the nodes with these columns. */
export const HISTORY_COLUMNS: readonly Column[] = [
  { key: "node", title: "Node", unit: "text" },
  { key: "has_store", title: "Has a store", unit: "text" },
  { key: "store_lag_s", title: "Oldest unsaved change", unit: "seconds" },
  { key: "store_bytes", title: "Size", unit: "bytes" },
  { key: "store_bytes_max", title: "Limit", unit: "bytes" },
  { key: "history_missing", title: "Bars missing from", unit: "text" },
];

/** The list of the admin port from which a view takes its rows. */
export function listOf(view: string): string {
  return view === "overview" || view === "history" ? "nodes" : view;
}

/** The view that the fragment of a URL names, or else the overview. */
export function viewOf(hash: string): string {
  return Object.values(SECTIONS).flat().find((view) => `#${view}` === hash) ?? "overview";
}

export class Navigation {
  private readonly groups: { section: HTMLAnchorElement; views: HTMLAnchorElement[] }[];

  constructor(rows: { sections: HTMLElement; views: HTMLElement }) {
    this.groups = Object.entries(SECTIONS).map(([name, views]) => ({
      section: link({ kind: "section", name, view: views[0] }),
      views: views.map((view) => link({ kind: "view", name: view, view })),
    }));
    rows.sections.append(...this.groups.map(({ section }) => section));
    rows.views.append(...this.groups.flatMap(({ views }) => views));
  }

  show(view: string): void {
    for (const { section, views } of this.groups) {
      const current = views.find(({ hash }) => hash === `#${view}`);
      section.ariaCurrent = String(current !== undefined);
      for (const anchor of views) {
        anchor.ariaCurrent = String(anchor === current);
        anchor.hidden = current === undefined || views.length === 1;
      }
    }
  }
}

function link({ kind, name, view }: { kind: "section" | "view"; name: string; view: string }): HTMLAnchorElement {
  const anchor = document.createElement("a");
  anchor.href = `#${view}`;
  anchor.dataset.testid = `${kind}-${name}`;
  anchor.textContent = name.charAt(0).toUpperCase() + name.slice(1);
  for (const [key, target] of SHORTCUTS) if (target === name) anchor.title = `Key ${key}`;
  return anchor;
}
