// Generates the Grafana dashboards of the chart: `make dashboards`. The description of a panel explains the numbers, the normal range and the next step.
// The most urgent panels come first. Names in quotes are sections of docs/runbook.md.
import { mkdirSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

export const FOLDER = fileURLToPath(new URL("../helm/tickwire/files/dashboards/", import.meta.url));

const datasource = { type: "prometheus", uid: "${datasource}" };
/** Matchers of every query: the cluster and nodes that are selected at the top of the dashboard. */
const CLUSTER = 'cluster=~"$cluster", namespace=~"$namespace", job=~"$job"';
const $ = `${CLUSTER}, instance=~"$instance"`;

// Expressions.
const rate = (series) => `rate(${series}[$__rate_interval])`;
/** Sums by node by default. */
const sum = (expr, by = "instance") => `sum by (${by}) (${expr})`;
const total = (expr) => `sum(${expr})`;
/** Selects a metric, optionally with more matchers. */
const of = (metric, matchers = "") => `${metric}{${$}${matchers && `, ${matchers}`}}`;
const quantile = (q, histogram, by = "") =>
  `histogram_quantile(${q}, sum by (${by ? `${by}, ` : ""}le) (${rate(of(`${histogram}_bucket`))}))`;

// Panels. A query is an expression and a legend.
const query = ([expr, legendFormat = "{{instance}}"], index, more) =>
  ({ refId: String.fromCharCode(65 + index), datasource, expr, legendFormat, ...more });

const steps = (colors) => ({ mode: "absolute", steps: colors.map(([value, color]) => ({ value, color })) });
const plain = steps([[null, "text"]]);
/** Green, then yellow and red from these values on. */
const limits = (yellow, red) => steps([[null, "green"], [yellow, "yellow"], ...(red === undefined ? [] : [[red, "red"]])]);
/** Red from the first event on. */
const never = steps([[null, "green"], [1e-9, "red"]]);

/** A single large number. */
const stat = (title, expr, { unit = "short", thresholds = plain, decimals, noValue }, description) => ({
  type: "stat", title, description, datasource,
  targets: [query([expr, ""], 0, { range: true })],
  fieldConfig: { defaults: { unit, thresholds, color: { mode: "thresholds" }, decimals, noValue }, overrides: [] },
  options: {
    colorMode: "value", graphMode: "area", justifyMode: "auto", textMode: "auto", wideLayout: true,
    showPercentChange: false, percentChangeColorMode: "standard",
    orientation: "auto", reduceOptions: { calcs: ["lastNotNull"], fields: "", values: false },
  },
});

/** Lines over time. Thresholds are drawn as dashed lines. */
const graph = (title, queries, { unit = "short", stack = false, thresholds, min = 0, max, noValue }, description) => ({
  type: "timeseries", title, description, datasource,
  targets: queries.map((one, index) => query(one, index, { range: true })),
  fieldConfig: {
    defaults: {
      unit, min, max, noValue, color: { mode: "palette-classic" }, thresholds: thresholds ?? plain,
      custom: {
        drawStyle: "line", lineWidth: 1, fillOpacity: stack ? 30 : 8, showPoints: "auto", spanNulls: false,
        stacking: { mode: stack ? "normal" : "none", group: "A" },
        thresholdsStyle: { mode: thresholds ? "dashed" : "off" },
      },
    },
    overrides: [],
  },
  options: {
    legend: { displayMode: "table", placement: "right", showLegend: true, calcs: ["lastNotNull", "max"] },
    tooltip: { mode: "multi", sort: "desc" },
  },
});

const heatmap = (title, histogram, description) => ({
  type: "heatmap", title, description, datasource,
  targets: [query([`sum by (le) (increase(${of(`${histogram}_bucket`)}[$__rate_interval]))`, "{{le}}"], 0, { range: true, format: "heatmap" })],
  fieldConfig: { defaults: {}, overrides: [] },
  options: {
    calculate: false, cellGap: 1, showValue: "never", yAxis: { unit: "s", axisPlacement: "left" },
    color: { mode: "scheme", scheme: "Oranges", scale: "exponential", exponent: 0.5, steps: 64, fill: "dark-orange", reverse: false },
    exemplars: { color: "rgba(255,0,255,0.7)" }, legend: { show: true }, tooltip: { mode: "single", yHistogram: true },
  },
});

/** A table with a row for each combination of the labels in `by`. A column has a name, an expression, a unit and thresholds. A column without a name is
    hidden and only adds labels. */
const table = (title, by, columns, description) => {
  // With several queries, Grafana names the values "Value #A", "Value #B" and so on.
  const values = columns.map((_, index) => (columns.length > 1 ? `Value #${String.fromCharCode(65 + index)}` : "Value"));
  return {
    type: "table", title, description, datasource,
    targets: columns.map(([, expr], index) => query([expr, ""], index, { instant: true, format: "table" })),
    transformations: [
      { id: "merge", options: {} },
      {
        id: "organize",
        options: {
          excludeByName: Object.fromEntries(["Time", ...values.filter((_, index) => !columns[index][0])].map((name) => [name, true])),
          indexByName: {},
          renameByName: { ...by, ...Object.fromEntries(values.map((value, index) => [value, columns[index][0]]).filter(([, name]) => name)) },
        },
      },
    ],
    fieldConfig: {
      defaults: { custom: { align: "auto", cellOptions: { type: "auto" } }, thresholds: plain, noValue: "–" },
      overrides: columns.filter(([name]) => name).map(([name, , unit = "short", thresholds]) => ({
        matcher: { id: "byName", options: name },
        properties: [
          { id: "unit", value: unit },
          ...(thresholds ? [{ id: "thresholds", value: thresholds }, { id: "custom.cellOptions", value: { type: "color-text" } }] : []),
        ],
      })),
    },
    options: { showHeader: true, cellHeight: "sm", frameIndex: 0 },
  };
};

/** Places the panels in rows. The panels of a row have the same height and share the width, in whole columns. */
function arrange(lines) {
  let [y, id] = [0, 0];
  return lines.flatMap((line) => {
    const panels = [line].flat();
    const h = { stat: 4 }[panels[0].type] ?? 8;
    const column = (index) => Math.round((24 * index) / panels.length);
    const placed = panels.map((panel, index) => ({ id: ++id, ...panel, gridPos: { x: column(index), y, w: column(index + 1) - column(index), h } }));
    y += h;
    return placed;
  });
}

const variable = (name, label, selector, more) => ({
  type: "query", name, label, datasource, refresh: 2, sort: 1,
  query: { refId: "Variable", qryType: 1, query: `label_values(tickwire_build_info${selector}, ${name})` },
  ...more,
});
const all = { includeAll: true, allValue: ".*", current: { text: "All", value: "$__all" } };

const dashboard = (name, title, description, lines) => ({
  uid: `tickwire-${name}`,
  title: `Tickwire / ${title}`,
  description,
  tags: ["tickwire"],
  schemaVersion: 42,
  editable: true,
  timezone: "browser",
  time: { from: "now-1h", to: "now" },
  refresh: "30s",
  graphTooltip: 1,
  links: [{
    type: "dashboards", tags: ["tickwire"], title: "Tickwire", tooltip: "", icon: "dashboard",
    asDropdown: false, includeVars: true, keepTime: true, targetBlank: false,
  }],
  annotations: {
    list: [{
      name: "Drains", datasource, enable: true, iconColor: "blue",
      target: { refId: "Drains", expr: `max by (instance) (${of("tickwire_draining")}) == 1` },
      titleFormat: "{{instance}} drains",
    }],
  },
  templating: {
    list: [
      { type: "datasource", name: "datasource", label: "Data source", query: "prometheus" },
      // Both labels exist only in Kubernetes. Without them, "All" matches everything.
      variable("cluster", "Kubernetes cluster", "", all),
      variable("namespace", "Namespace", '{cluster=~"$cluster"}', all),
      variable("job", "Cluster", '{cluster=~"$cluster", namespace=~"$namespace"}'),
      variable("instance", "Node", `{${CLUSTER}}`, { multi: true, ...all }),
    ],
  },
  panels: arrange(lines),
});

// Expressions and panels that several dashboards use.
/** Also 0 for nodes that Prometheus cannot scrape. */
const ready = `(${of("tickwire_ready")} or ${of("up")} == 0)`;
const memoryShare = `${of("tickwire_memory_used_bytes")} / ${of("tickwire_memory_limit_bytes")}`;
const queueShare = `${of("tickwire_queue_depth", 'queue!~"feed:.*"')} / ${of("tickwire_queue_capacity", 'queue!~"feed:.*"')}`;
const lag = "tickwire_delivery_lag_seconds";
const lagByNode = graph("Lag p99 by node", [[quantile(0.99, lag, "instance")]], { unit: "s", thresholds: limits(0.25) },
  "Time from accepting an update to writing it to a socket. A few milliseconds are normal. If one node is high, it lacks CPU time. If all are high, see \"Updates are late\".");

export const dashboards = [
  dashboard("overview", "Overview", "Health of the cluster, and which dashboard to open next.", [
    [
      stat("Nodes not ready", `count(${ready} == 0) or 0 * count(${ready})`, { thresholds: never },
        "Nodes that accept no new clients, or do not respond. 0 is normal, and 1 during a rollout. See \"Not ready\"."),
      stat("Connections", total(of("tickwire_connections")), {}, "Open sockets, including long-polling sessions."),
      stat("Deliveries", total(rate(of("tickwire_deliveries_total"))), { unit: "ops" }, "Messages delivered to clients per second."),
      stat("Lag p99", quantile(0.99, lag), { unit: "s", thresholds: limits(0.1, 0.25) },
        "One percent of the updates take longer to reach a socket. Empty while nothing is delivered. See \"Updates are late\"."),
      stat("Quotes", total(rate(of("tickwire_quotes_ingested_total"))), { unit: "ops" }, "Accepted quotes per second. If this is 0 while the market is open, check the feeds."),
      stat("Highest memory use", `max(${memoryShare})`, { unit: "percentunit", thresholds: limits(0.7, 0.8) },
        "Memory use of the node with the least free memory. See \"Memory grows\"."),
    ],
    table("Firing alerts", { alertname: "Alert", severity: "Severity", instance: "Node" },
      [["", `count by (alertname, severity, instance) (ALERTS{alertname=~"Tickwire.*", alertstate="firing", ${CLUSTER}})`]],
      "Normally empty. Each alert has a section in docs/runbook.md."),
    table("Nodes", { instance: "Node" }, [
      ["Ready", `min by (instance) ${ready}`, "bool_yes_no", steps([[null, "red"], [1, "green"]])],
      ["Connections", sum(of("tickwire_connections"))],
      ["Deliveries", sum(rate(of("tickwire_deliveries_total"))), "ops"],
      ["Lag p99", quantile(0.99, lag, "instance"), "s", limits(0.1, 0.25)],
      ["CPU", `${sum(rate(of("process_cpu_seconds_total")))} / ${sum(of("tickwire_cores"))}`, "percentunit", limits(0.7, 0.9)],
      ["Memory", `max by (instance) (${memoryShare})`, "percentunit", limits(0.7, 0.8)],
      ["Uptime", `time() - max by (instance) (${of("process_start_time_seconds")})`, "s"],
    ], "Look first at a node that differs from the others."),
    [
      graph("Connections", [[sum(of("tickwire_connections"))]], { stack: true },
        "A draining node closes its sockets within drain.spread, and the clients reconnect to other nodes. If all nodes drop suddenly, check the load balancer and the network."),
      lagByNode,
    ],
  ]),

  dashboard("connections", "Connections", "Open, closed and refused connections.", [
    [
      graph("Connections", [[sum(of("tickwire_connections"))]], { stack: true },
        "Open sockets, including long-polling sessions. After a rollout, the nodes that started first have the most clients, because clients stay connected."),
      graph("Sockets closed, by reason", [[`${sum(rate(of("tickwire_disconnects_total")), "reason")} > 0`, "{{reason}}"]], { unit: "ops", stack: true, noValue: "None was closed" },
        "client_close and connection_lost are normal, shutdown is a drain. For slow_consumer, see \"Clients are told slow_consumer\". docs/codes.md explains all reasons."),
    ],
    [
      graph("Refused connections, by reason", [[`${sum(rate(of("tickwire_refused_total")), "reason")} > 0`, "{{reason}}"]], { unit: "ops", stack: true, noValue: "None was refused" },
        "0 is normal. See \"Clients are refused at the door\"."),
      graph("Refused joins, by reason", [[`${sum(rate(of("tickwire_joins_refused_total")), "reason")} > 0`, "{{reason}}"]], { unit: "ops", stack: true, noValue: "None was refused" },
        "Many unauthorized joins mean that tokens have expired, or that the permissions of a channel have changed."),
    ],
    [
      graph("Joined channels", [[sum(of("tickwire_joins"))]], { stack: true }, "Normally changes with the number of connections. If not, joins are refused or clients do not rejoin."),
      graph("Clients without WebSocket", [
        [total(of("tickwire_poll_sessions")), "long polling"],
        [sum(of("tickwire_streams"), "transport"), "{{transport}}"],
      ], {}, "Long polling, event streams and gRPC. If long polling grows while sockets decrease, a proxy or firewall blocks WebSocket."),
    ],
    [
      graph("HTTP requests, by status", [[sum(rate(of("http_requests_total")), "status"), "{{status}}"]], { unit: "reqps", stack: true },
        "Requests on the public port. 429: publishers are too fast for the cluster. 5xx: check the log."),
      graph("HTTP response time p99", [[quantile(0.99, "http_request_duration_seconds", "instance")]], { unit: "s" },
        "Long polls and event streams take long on purpose, so look for changes rather than high values."),
    ],
  ]),

  dashboard("delivery", "Delivery and lag", "How fast updates reach clients, and which updates are merged or lost.", [
    [
      stat("Lag p50", quantile(0.5, lag), { unit: "s", thresholds: limits(0.05, 0.25) }, "Half of the updates are faster."),
      stat("Lag p99", quantile(0.99, lag), { unit: "s", thresholds: limits(0.1, 0.25) }, "One percent of the updates are slower. See \"Updates are late\"."),
      stat("Deliveries", total(rate(of("tickwire_deliveries_total"))), { unit: "ops" }, "Messages delivered to clients per second."),
      stat("Merged", `${total(rate(of("tickwire_conflated_total")))} / (${total(rate(of("tickwire_conflated_total")))} + ${total(rate(of("tickwire_deliveries_total")))})`,
        { unit: "percentunit", thresholds: limits(0.1, 0.5) }, "Share of updates that were replaced by a newer one before a slow client read them. The client sees the number in the field n."),
      stat("Lost", total(rate(of("tickwire_dropped_total"))), { unit: "ops", thresholds: never }, "Messages that were dropped because a limit was reached. 0 is normal."),
    ],
    heatmap("Lag of all deliveries", lag, "Each column is a point in time. Darker cells contain more updates. A second band at higher values means that some clients or one node are slower."),
    [
      lagByNode,
      graph("Deliveries by node", [[sum(rate(of("tickwire_deliveries_total")))]], { unit: "ops", stack: true }, "Normally changes with the number of connections and the quote rate."),
    ],
    [
      graph("Late clients", [[sum(of("tickwire_clients_late"), "transport"), "{{transport}}"]], { stack: true },
        "Sockets, streams and watchlists whose data waits in a node for two seconds or more."),
      graph("Lag of the latest client", [[`max by (instance) (${of("tickwire_client_lag_seconds")})`]], { unit: "s" },
        "0 while no client is late. `tickwire observe late` lists them."),
    ],
    [
      graph("Merged updates by node", [[sum(rate(of("tickwire_conflated_total")))]], { unit: "ops" },
        "If one node is high, the node itself is late. If all are high, clients are slow, or the market sends more than they can read."),
      graph("Lost messages, by reason", [[sum(rate(of("tickwire_dropped_total")), "reason"), "{{reason}}"]], { unit: "ops", stack: true },
        "0 is normal. docs/metrics.md explains the reasons."),
    ],
    [
      graph("Messages per write", [[`${sum(rate(of("tickwire_deliveries_total")))} / ${sum(rate(of("tickwire_socket_writes_total")))}`]], {},
        "Near 1 at low load. It rises with the load, which saves CPU time. From 10 on, the node is near its limit."),
      graph("Lag of event streams and gRPC p99", [[quantile(0.99, "tickwire_stream_lag_seconds", "instance")]], { unit: "s" },
        "Delivery lag of clients without a socket. It includes the time that slow clients need to read."),
    ],
  ]),

  dashboard("market", "Market", "Incoming quotes, feeds, and stale symbols.", [
    [
      stat("Quotes", total(rate(of("tickwire_quotes_ingested_total"))), { unit: "ops" }, "Accepted quotes per second."),
      stat("Symbols", total(of("tickwire_symbols")), {}, "Each symbol is owned by one node."),
      stat("Stale symbols", `${total(of("tickwire_symbols"))} - ${total(of("tickwire_symbols_live"))}`, { thresholds: limits(1) },
        "Symbols without a quote for longer than market.stale_after. Normal while their market is closed. See \"A symbol is stale\"."),
      stat("Owners missing", total(of("tickwire_symbols_unreachable")), { thresholds: never },
        "Symbols that clients follow, but whose owner does not respond. See \"Owners are missing\"."),
      stat("Feeds down", `count(${of("tickwire_feed_up")} == 0) or 0 * count(${of("tickwire_feed_up")})`, { thresholds: limits(1), noValue: "no feed" },
        "Feeds that deliver nothing, counted on each node. A recording that has ended counts, too."),
    ],
    [
      graph("Age of the last message of live feeds", [[`max by (instance, feed) (${of("tickwire_feed_last_message_age_seconds")})`, "{{feed}} at {{instance}}"]],
        { unit: "s", thresholds: limits(60), noValue: "No live feed" }, "Below one second in a busy market. If all nodes are high, the venue or the connection to it has a problem. See \"A feed is silent\"."),
      graph("Quotes by feed", [[sum(rate(of("tickwire_feed_quotes_total")), "feed"), "{{feed}}"]], { unit: "ops" }, "Accepted quotes from each feed."),
    ],
    [
      graph("Quotes by owner", [[sum(rate(of("tickwire_quotes_ingested_total")))]], { unit: "ops", stack: true }, "Quotes that each node processes as the owner. Symbols are spread evenly over the nodes, but some symbols have more quotes."),
      graph("Quotes rejected, by reason", [[sum(rate(of("tickwire_quotes_rejected_total")), "reason"), "{{reason}}"]], { unit: "ops", stack: true },
        "out_of_order: the clock of one publisher is behind the clock of another. docs/codes.md explains the other reasons."),
    ],
    [
      graph("Feed reconnects, by reason", [[sum(rate(of("tickwire_feed_reconnects_total")), "feed, reason"), "{{feed}}: {{reason}}"]], { unit: "ops", noValue: "None" },
        "Venues close connections once a day. If it happens more often, check the network and the limits of the venue."),
      graph("Joins, by result of the resume", [[sum(rate(of("tickwire_snapshots_total")), "resume"), "{{resume}}"]], { unit: "ops", stack: true },
        "Clients that reconnect should get all missed updates. If not, they were away for longer than market.ring_age."),
    ],
    [
      graph("Symbols with a new owner", [
        [total(rate(of("tickwire_symbols_handed_over_total", 'outcome="taken"'))), "handed over"],
        [total(rate(of("tickwire_symbols_taken_over_total"))), "taken over"],
        [total(rate(of("tickwire_symbols_yielded_total"))), "given up"],
      ], { unit: "ops" }, "Symbols get a new owner only when nodes join or leave. Handed over: the old owner was shut down. Taken over: it had crashed."),
      graph("Updates missing in bars", [
        [total(rate(of("tickwire_bars_lagged_total"))), "no room"],
        [total(rate(of("tickwire_bars_late_total"))), "too late"],
      ], { unit: "ops" }, "No room: increase runtime.compute_threads. The affected bars are marked with gap."),
    ],
    [
      graph("Stores with problems", [
        [`max by (instance) (1 - ${of("tickwire_store_up")})`, "{{instance}} is down"],
        [`max by (instance) (${of("tickwire_store_warnings")})`, "warnings of {{instance}}"],
        [`max by (reason) (${of("tickwire_history_fault")})`, "history: {{reason}}"],
      ], { thresholds: limits(1) }, "0 is normal. See \"History is missing or at risk\", \"The store is down\" and \"The store can lose values\"."),
      graph("Age of the oldest value that is not saved", [[`max by (instance) (${of("tickwire_store_lag_seconds")})`]], { unit: "s", thresholds: limits(10) },
        "Below one second is normal. See \"Values are saved late\"."),
      graph("Saved values", [
        [sum(rate(of("tickwire_store_saved_total")))],
        [sum(rate(of("tickwire_store_errors_total"))), "errors of {{instance}}"],
      ], { unit: "ops" }, "A node saves only the newest value of each symbol, ten times a second at most. So this is lower than the number of quotes."),
    ],
  ]),

  dashboard("cluster", "Cluster and mesh", "Discovery, gossip, links between the nodes, and edge locations.", [
    [
      stat("Nodes", `count(${of("tickwire_build_info")})`, {}, "Nodes that Prometheus can scrape."),
      stat("Fewest members seen", `min(sum by (instance) (${of("tickwire_cluster_members", 'state!="missing"')}))`, {},
        "Members seen by the node that sees the fewest. If this is lower than the number on the left, the cluster is split. See \"Nodes are missing\"."),
      stat("Links down", `count(${of("tickwire_mesh_link_up")} == 0) or 0 * count(${of("tickwire_cluster_alone")})`, { thresholds: never },
        "Missing links to nodes that are alive. See \"A link is down\"."),
      stat("Nodes alone", total(of("tickwire_cluster_alone")), { thresholds: never }, "Nodes that see no other nodes, although there should be some. See \"A node is alone\"."),
      stat("Updates lost between nodes", total(rate(of("tickwire_mesh_updates_lost_total"))), { unit: "ops", thresholds: never }, "Clients see a gap. 0 is normal."),
    ],
    [
      graph("Members that each node sees", [[sum(of("tickwire_cluster_members", 'state!="missing"'))]], {}, "Normally, all lines are equal."),
      graph("Links that are down", [[`sum by (instance, peer) (1 - ${of("tickwire_mesh_link_up")})`, "{{instance}} to {{peer}}"]], { max: 1, thresholds: limits(1) },
        "0 is normal. If many lines name the same peer, check that node. For a single pair, check the network between the two nodes."),
    ],
    [
      graph("Round trip between nodes", [[`max by (instance, peer) (${of("tickwire_mesh_round_trip_seconds")})`, "{{instance}} to {{peer}}"]], { unit: "s" },
        "Round-trip time of heartbeats. Normally only slightly more than that of the network. If all lines of a node are high, the node is overloaded."),
      graph("Link queues to peers", [[`max by (queue) (${of("tickwire_queue_depth", 'queue=~"mesh_.*"')} / ${of("tickwire_queue_capacity", 'queue=~"mesh_.*"')})`, "{{queue}}"]],
        { unit: "percentunit", thresholds: limits(0.5, 0.8) }, "Fill level of the fullest link queue. Near 0 is normal. See \"A queue is full\"."),
    ],
    [
      graph("Closed links, by reason", [[sum(rate(of("tickwire_mesh_breaks_total")), "reason"), "{{reason}}"]], { unit: "ops", stack: true },
        "here and peer are normal in a rollout. For silent and stalled, check the network and look for a node that hangs."),
      graph("Refused connections between nodes, by reason", [[sum(rate(of("tickwire_mesh_refused_total")), "reason"), "{{reason}}"]], { unit: "ops", stack: true },
        "0 is normal. secret, cluster and certificate mean that the nodes are configured differently."),
    ],
    [
      graph("Gossip rejected, by reason", [[sum(rate(of("tickwire_gossip_rejected_total")), "reason"), "{{reason}}"]], { unit: "ops", stack: true },
        "0 is normal. See \"Gossip is rejected\"."),
      graph("Gossip", [
        [total(rate(of("tickwire_gossip_sent_bytes_total"))), "sent"],
        [total(rate(of("tickwire_gossip_received_bytes_total"))), "received"],
      ], { unit: "Bps" }, "Normally, both lines are equal. If less is received than sent, something blocks UDP."),
    ],
    [
      graph("Gaps in updates from other nodes", [[sum(rate(of("tickwire_mesh_gaps_total")), "outcome"), "{{outcome}}"]], { unit: "ops", noValue: "None" },
        "healed: the owner still had the missing updates. unhealed: clients see a gap."),
      graph("Time since the last discovery response", [[`time() - max by (instance) (${of("tickwire_discovery_last_answer_timestamp_seconds")})`]], { unit: "s" },
        "Normally below cluster.poll_interval, or below five minutes with Kubernetes discovery. If it is higher, new nodes are not found: see \"A node is alone\"."),
    ],
    [
      graph("Links of sites", [[sum(of("tickwire_site_links"), "site"), "{{site}}"]], { noValue: "No sites" },
        "Measured at the core: one for each edge node of the location. For 0, see \"A site is silent\"."),
      graph("Round trip to the core", [[`max by (instance) (${of("tickwire_edge_round_trip_seconds")})`]], { unit: "s", noValue: "No edge nodes" },
        "Measured at each edge node. If it grows with the load, the network link is too slow: raise edge.interval."),
      graph("Queues for the core", [[`max by (instance) (${of("tickwire_edge_queue_fill_ratio")})`]], { unit: "percentunit", thresholds: limits(0.5, 0.8), noValue: "No edge nodes" },
        "Share of edge.queue_bytes at each edge node. It grows during a network outage. See \"The queue of a site fills up\"."),
    ],
  ]),

  dashboard("presence", "Presence", "Presence entries, and whether all nodes have the same ones.", [
    [
      stat("Presences", `max(${of("tickwire_presence_entries")})`, {}, "Presence entries in the whole cluster."),
      stat("Difference between nodes", `max(${of("tickwire_presence_entries")}) - min(${of("tickwire_presence_entries")})`, {},
        "Normally near 0, because changes need a moment to reach all nodes. If it stays higher, the cluster is split: see \"Nodes are missing\"."),
      stat("Full resyncs", total(rate(of("tickwire_presence_resyncs_total"))), { unit: "ops", thresholds: limits(1e-9) },
        "Peers that missed too many changes and needed the complete list. This is rare, and expensive with many entries."),
    ],
    [
      graph("Presences that each node knows", [[sum(of("tickwire_presence_entries"))]], {}, "Normally, all lines are equal."),
      graph("Joins and leaves", [[`max by (change) (${rate(of("tickwire_presence_changes_total"))})`, "{{change}}"]], { unit: "ops" },
        "As seen by the node with the most changes. Both rise in a rollout, unless presence.goodbye_grace is long enough to hide it."),
    ],
    graph("Queued presence messages", [[`max by (instance) (${of("tickwire_queue_depth", 'queue="mesh_presence"')})`]], {},
      "Presence messages in the queue of the peer with the most of them. 0 is normal."),
  ]),

  dashboard("mqtt", "MQTT and CoAP", "Connections, sessions and messages of MQTT and CoAP clients.", [
    [
      stat("Connections", total(of("tickwire_mqtt_connections")), {}, "Connected MQTT clients."),
      stat("Sessions", total(of("tickwire_mqtt_sessions")), {}, "Clients that the nodes remember, with and without a connection."),
      stat("Retained messages", `max(${of("tickwire_mqtt_retained_messages")})`, {}, "Each node has all of them. Each CoAP login counts as one."),
      stat("Waiting messages", total(of("tickwire_mqtt_queued_messages")), {}, "Messages for clients that are offline or read slowly."),
    ],
    [
      graph("Connections", [[sum(of("tickwire_mqtt_connections"))]], { stack: true }, "If many connections end at once, look at the log of the node and at the network of the devices."),
      graph("Messages", [
        [total(rate(of("tickwire_mqtt_published_total"))), "published"],
        [total(rate(of("tickwire_mqtt_delivered_total"))), "delivered"],
      ], { unit: "ops" }, "Without quotes and messages of rooms."),
    ],
    [
      graph("Dropped messages, by reason", [[`${sum(rate(of("tickwire_mqtt_dropped_total")), "reason")} > 0`, "{{reason}}"]], { unit: "ops", stack: true, noValue: "None was dropped" },
        "docs/metrics.md explains the reasons. See \"MQTT messages are dropped\"."),
      graph("Memory of messages for nodes that cannot be reached", [[sum(of("tickwire_mqtt_missed_bytes"))]], { unit: "bytes", stack: true }, "If a node is away for minutes, this grows up to mqtt.missed_bytes."),
      graph("Changes that are not saved yet", [[sum(of("tickwire_mqtt_unsaved_changes"))]], { stack: true }, "If this stays high, the store is too slow for the messages of devices."),
      graph("Refusals, by reason", [[`${sum(rate(of("tickwire_mqtt_refused_total")), "reason")} > 0`, "{{reason}}"]], { unit: "ops", stack: true, noValue: "None was refused" },
        "docs/codes.md explains the codes."),
    ],
    [
      graph("CoAP: clients", [
        [total(of("tickwire_coap_clients")), "clients"],
        [total(of("tickwire_coap_observations")), "observations"],
        [total(of("tickwire_coap_dtls_connections")), "DTLS connections"],
      ], {}, "A client counts at the node that has its session, until it is lost or silent."),
      graph("CoAP: messages", [
        [total(rate(of("tickwire_coap_requests_total"))), "requests"],
        [total(rate(of("tickwire_coap_repeated_total"))), "repeated requests"],
        [total(rate(of("tickwire_coap_notifications_total"))), "notifications"],
        [total(rate(of("tickwire_coap_retransmitted_total"))), "repeated notifications"],
      ], { unit: "ops" }, "The share of repeats shows how many datagrams the network loses."),
    ],
    [
      graph("CoAP: vanished clients", [[sum(rate(of("tickwire_coap_gone_total")), "reason"), "{{reason}}"]], { unit: "ops", stack: true },
        "Sleeping devices are silent. For no_ack, see \"CoAP observers vanish\"."),
      graph("CoAP: dropped, by reason", [[`${sum(rate(of("tickwire_coap_dropped_total")), "reason")} > 0`, "{{reason}}"]], { unit: "ops", stack: true, noValue: "None was dropped" },
        "See \"CoAP messages are dropped\"."),
      graph("CoAP: refusals, by reason", [[`${sum(rate(of("tickwire_refused_total", 'reason=~"coap_.*"')), "reason")} > 0`, "{{reason}}"]], { unit: "ops", stack: true, noValue: "None was refused" },
        "An open port always gets some malformed datagrams. See \"CoAP clients are refused\"."),
    ],
    [
      graph("CoAP: unfinished work", [
        [sum(of("tickwire_coap_dtls_handshakes")), "handshakes at {{instance}}"],
        [sum(of("tickwire_coap_pending_requests")), "requests at {{instance}}"],
      ], {}, "Near 0 is normal. See \"A table of CoAP is full\"."),
      graph("CoAP: memory of transfers in blocks", [[sum(of("tickwire_coap_transfer_bytes"))]], { unit: "bytes" },
        "Uploads and downloads may each have coap.transfer_bytes. See \"A table of CoAP is full\"."),
    ],
  ]),
  dashboard("streams", "Streams", "Feeds from message brokers, the tick log, and sinks.", [
    [
      graph("Lag of sources", [[`max by (feed) (${of("tickwire_feed_lag_seconds")})`, "{{feed}}"]], { unit: "s", thresholds: limits(10, 60) },
        "The age of the records that the slowest partition reads. Near 0 is normal. See \"A source is behind\"."),
      graph("Lag of sinks", [[`max by (sink) (${of("tickwire_sink_lag_seconds")})`, "{{sink}}"]], { unit: "s", thresholds: limits(60, 300) },
        "The age of the oldest row that waits. A second or two are normal. See \"A sink does not send\"."),
    ],
    [
      graph("Partitions", [[sum(of("tickwire_feed_partitions"))]], { stack: true },
        "Each partition has one reader, so the sum stays the same when nodes come and go. See \"A source does not read\"."),
      graph("Ticks and rows", [
        [total(rate(of("tickwire_tick_log_ticks_total"))), "logged"],
        [sum(rate(of("tickwire_sink_rows_total")), "sink"), "sent by {{sink}}"],
      ], { unit: "ops" }, "A sink that catches up sends more rows than the nodes log."),
      graph("Size of the tick log", [[sum(of("tickwire_tick_log_bytes"))]], { unit: "bytes" }, "It grows until tick_log.keep or tick_log.bytes is reached."),
    ],
    [
      graph("Failed attempts of sinks", [[`${sum(rate(of("tickwire_sink_errors_total")), "sink, code")} > 0`, "{{sink}}: {{code}}"]], { unit: "ops", noValue: "None has failed" },
        "A sink repeats each batch until it arrives. See \"A sink does not send\"."),
      graph("Refused records and rows", [
        [`${sum(rate(of("tickwire_feed_dead_letters_total")), "feed, code")} > 0`, "feed {{feed}}: {{code}}"],
        [`${sum(rate(of("tickwire_sink_refused_rows_total")), "sink")} > 0`, "sink {{sink}}"],
      ], { unit: "ops", noValue: "None was refused" }, "See \"Records or rows are refused\"."),
      graph("Lost ticks", [
        [`${sum(rate(of("tickwire_tick_log_lost_total")), "reason")} > 0`, "tick log: {{reason}}"],
        [`${sum(rate(of("tickwire_sink_lost_total")), "sink, cause")} > 0`, "sink {{sink}}: {{cause}}"],
        [`${sum(rate(of("tickwire_feed_expired_total")), "feed")} > 0`, "feed {{feed}}: expired"],
      ], { unit: "ops", noValue: "None was lost" }, "See \"Ticks are lost\"."),
    ],
  ]),
  dashboard("process", "Process", "CPU, memory and files of each node, and whether it is on time.", [
    [
      graph("Memory use", [[`max by (instance) (${memoryShare})`]], { unit: "percentunit", max: 1, thresholds: limits(0.7, 0.8) },
        "Share of the memory of the container or machine, including socket buffers in the kernel. At 100 %, the system kills the process. See \"Memory grows\"."),
      graph("Queue backlog", [[`max by (queue) (${queueShare})`, "{{queue}}"]], { unit: "percentunit", max: 1, thresholds: limits(0.5, 0.8) },
        "Fill level of each queue at the node where it is fullest. Near 0 is normal, and short peaks are harmless. See \"A queue is full\"."),
    ],
    [
      graph("Timer delay", [[quantile(0.99, "tickwire_heartbeat_delay_seconds", "instance")]], { unit: "s", thresholds: limits(0.05, 0.25) },
        "Delay of a timer that is due every 100 ms. One to three milliseconds are normal. If it is higher, the node lacks CPU time, its CPU quota is used up, or its machine was paused."),
      graph("CPU", [[`${sum(rate(of("process_cpu_seconds_total")))} / ${sum(of("tickwire_cores"))}`]], { unit: "percentunit", thresholds: limits(0.7, 0.9) },
        "Share of the cores that the node may use. Above 70 %, the lag grows: add nodes."),
    ],
    [
      graph("Memory", [
        [sum(of("process_resident_memory_bytes"))],
        [sum(of("tickwire_memory_peak_bytes")), "{{instance}} peak"],
      ], { unit: "bytes" }, "Grows with sockets, joins and symbols. docs/capacity.md lists the memory for each."),
      graph("Memory by part", [[sum(of("tickwire_memory_part_bytes", 'part!~"kernel|outboxes"'), "part"), "{{part}}"]], { unit: "bytes", stack: true },
        "Of all selected nodes together. If only other grows for hours, a node has a leak. See \"Memory grows\"."),
      graph("Open files", [[`${sum(of("process_open_fds"))} / (${sum(of("process_max_fds"))} > 0)`]], { unit: "percentunit", max: 1, thresholds: limits(0.8) },
        "Share of the limit. Each socket is an open file. Near 100 %, clients are refused: raise the limit. Nodes without a limit are not shown."),
    ],
    [
      graph("Panics and failed tasks", [
        [`sum by (instance) (increase(${of("tickwire_panics_total")}[$__rate_interval]))`, "panics at {{instance}}"],
        [`sum by (instance, unit) (increase(${of("tickwire_unit_exits_total")}[$__rate_interval]))`, "{{unit}} at {{instance}}"],
      ], {}, "0 is normal. Every other value is a bug in the server. See \"A panic\"."),
      table("Versions, configuration, certificates", { instance: "Node", version: "Version" }, [
        ["Uptime", `time() - max by (instance) (${of("process_start_time_seconds")})`, "s"],
        ["Last configuration reload succeeded", `min by (instance) (${of("tickwire_config_last_reload_successful")})`, "bool_yes_no", steps([[null, "red"], [1, "green"]])],
        ["Certificate expires in", `min by (instance) (${of("tickwire_tls_certificate_expiry_timestamp_seconds")}) - time()`, "s", steps([[null, "red"], [7 * 86400, "green"]])],
        ["Mesh certificate expires in", `min by (instance) (${of("tickwire_mesh_certificate_expiry_timestamp_seconds")}) - time()`, "s", steps([[null, "red"], [7 * 86400, "green"]])],
        ["", `max by (instance, version) (${of("tickwire_build_info")})`],
      ], "Two different versions are normal during a rollout."),
    ],
  ]),
];

/** The contents of the dashboard's file. */
export const text = (one) => `${JSON.stringify(one, null, 2)}\n`;
export const file = (one) => `${FOLDER}${one.uid.replace("tickwire-", "")}.json`;

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  mkdirSync(FOLDER, { recursive: true });
  for (const one of dashboards) writeFileSync(file(one), text(one));
}
