import { expect, it } from "vitest";
import { checkNodes } from "../src/admin/health";
import type { Column, Unit } from "../src/admin/port";
import { countNodes, formatBytes, formatClock, formatSeconds, formatValue, otherPages, summarize } from "../src/admin/values";

it("shows values with their units", () => {
  const shown = (unit: Unit, value: unknown): string => formatValue({ key: "a", title: "A", unit } satisfies Column, { a: value });
  expect([512, 2048, 3_670_016, -2048].map(formatBytes)).toEqual(["512 B", "2.0 KiB", "3.5 MiB", "−2.0 KiB"]);
  expect([0.25, 59.6, 3600, 86_400, 1e6].map(formatSeconds)).toEqual(["0.3 s", "60 s", "60 min", "24 h", "11 d"]);
  expect([shown("time", 1_714_555_800_000_000), shown("text", ["a", "b"]), shown("count", undefined)]).toEqual(["2024-05-01 09:30:00", "a, b", "–"]);
  expect(formatClock(1_714_555_800_000_000, new Date("2024-05-01T23:00Z"))).toBe("09:30:00");
  expect([shown("percent", 12.4), shown("millis", 2), shown("count", 1_234)]).toEqual(["12 %", "2.0 ms", "1\u202f234"]);
});

it("adds up the nodes and lists what is wrong", () => {
  const nodes = [
    { node: "n1", sockets: 1500, messages_per_second: 9000, lag_p99_ms: 2 },
    { node: "n2", sockets: 1, problems: ["feed fx: reconnecting"] },
  ];
  expect(summarize(nodes)).toBe("2 nodes · 1\u202f501 sockets · 0 quotes/s · 9\u202f000 sent/s · 0 B · lag p99 2.0 ms");
  expect(checkNodes({ rows: nodes, missing: [{ node: "n3", reason: "unreachable" }] }).map(({ text }) => text)).toEqual(["n3 is missing: there is no link to it", "n2: feed fx: reconnecting"]);
});

it("counts failed nodes apart, and stopped ones not at all", () => {
  const nodes = ["ready", "stopped", "lost", "unreachable"].map((state) => ({ state }));
  expect([countNodes(nodes), countNodes(nodes.slice(0, 2))]).toEqual(["1 of 3 nodes", "1 node"]);
});

it("links only to the pages that the browser can reach", () => {
  const nodes = [{ node: "n1", admin: "127.0.0.1:4040" }, { node: "n2", admin: "127.0.0.1:4041" }, { node: "n3", admin: "10.0.0.3:4040" }, { node: "n4" }];
  const linked = (host: string): string[] => otherPages(nodes, host).map(({ node }) => node);
  expect([linked("localhost:4040"), linked("10.0.0.1:4040")]).toEqual([["n2", "n3"], ["n3"]]);
});
