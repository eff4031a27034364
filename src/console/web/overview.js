// The first page: the cluster's health and traffic, and this node's load.

import { get } from "./api.js";
import { nodesCard } from "./brokers.js";
import { chartCard } from "./chart.js";
import { bar, card, element, link, table, tile } from "./dom.js";
import { byteRate, bytes, count, counted, duration, percent, rate, seconds } from "./format.js";
import { groupColumns } from "./groups.js";
import { healthNotices } from "./health.js";
import { STAGES, slowRequestsCard } from "./requests.js";
import { asOf, isComplete, unreachableBrokers, warnings } from "./snapshot.js";
import { loadSpikes, spikeBands, spikesCard } from "./spikes.js";
import { topicColumns } from "./topics.js";
import { currentTotal, currentTraffic, THROUGHPUT, trafficCards } from "./traffic.js";

/** @import { Api, Brokers, Cluster, Health, List, NodeInfo, Point, Resources } from "./api.js" */
/** @import { Series } from "./chart.js" */

const ROWS = 4;
/** Further threads need scrolling, so the busiest then come first. */
const VISIBLE_THREADS = 8;
const LISTS_WAIT_MS = 1000;
/** An older point is not the current traffic: the history stops while a shard is stalled. */
const POINT_AGE_MAX_MS = 5000;

/** @type {Series<Point>[]} */
const LATENCY = [
  { label: "p50", color: "teal", value: (it) => it.produce_p50_ms },
  { label: "p99", color: "amber", value: (it) => it.produce_p99_ms },
  { label: "p99.9", color: "pink", value: (it) => it.produce_p999_ms },
];

/** @type {[Resources["cluster/topics"], Resources["cluster/groups"], Brokers] | null} */
let lists = null;
/** @type {Promise<void> | null} */
let pendingLists = null;

/**
 * @param {NodeInfo} node
 * @param {Cluster} cluster
 * @param {Health | null} health
 */
export async function overview(node, cluster, health) {
  void loadSpikes();
  const [{ points }, apis, { notices, charts, cards, brokers }, slow] = await Promise.all([
    get("history"),
    get("requests"),
    clusterCards(),
    get("slow-requests"),
  ]);
  const now = points.findLast((it) => node.time_ms - it.time_ms < POINT_AGE_MAX_MS);
  const produce = apis.items.find((it) => it.api === "Produce");
  const window = `last ${seconds(apis.window_ms)}`;
  const own = `Node ${node.node_id}`;
  const bands = spikeBands();
  return [
    ...healthNotices(health),
    ...notices,
    ...clusterTiles(node, cluster, health, brokers),
    ...nodeTiles(node, now, produce, window),
    ...charts,
    nodesCard(node, cluster, health, brokers),
    ...cards,
    chartCard([`${own} traffic`, "each second"], points, THROUGHPUT, byteRate, 1024),
    chartCard([`${own} produce latency`, "each second"], points, LATENCY, duration, 1000, bands),
    spikesCard(points[0]?.time_ms ?? node.time_ms),
    card("Cores and memory", `node ${node.node_id}, load in the last 10 s`, 6, cores(node)),
    card("Produce stages", `node ${node.node_id}, mean of the ${window}`, 6, stages(produce)),
    ...diskCards(node),
    slowRequestsCard(first(slow)),
  ];
}

/** The cluster's traffic, topics and groups. Slow brokers must not delay this node's own figures. */
async function clusterCards() {
  pendingLists ??= Promise.all([
    get("cluster/topics", { sort: "size" }),
    get("cluster/groups"),
    get("cluster/brokers"),
  ])
    .catch(() => null)
    .then((loaded) => {
      lists = loaded;
      pendingLists = null;
    });
  await Promise.race([pendingLists, new Promise((resolve) => setTimeout(resolve, LISTS_WAIT_MS))]);
  if (!lists) {
    /** @param {string} title */
    const waiting = (title) =>
      card(title, "", 6, element("p", "empty", "Waiting for the brokers."));
    const charts = ["Cluster traffic", "Bytes in by broker"].map(waiting);
    return { notices: [], charts, cards: ["Topics", "Groups"].map(waiting), brokers: null };
  }
  const [topics, groups, brokers] = lists;
  const topicTable = table(first(topics), "No topics.", topicColumns(topics.snapshot, true));
  const groupTable = table(first(groups), "No groups reported.", groupColumns(groups, true));
  const allTopics = link("topics", `all ${count(topics.total)}`);
  const isAll = isComplete(groups.snapshot);
  const allGroups = link("groups", `${isAll ? "all" : "≥"} ${count(groups.total)}`);
  const cards = [
    card(["Topics", asOf(topics.snapshot)], allTopics, 6, topicTable),
    card(["Groups", asOf(groups.snapshot)], allGroups, 6, groupTable),
  ];
  return {
    notices: warnings(groups.snapshot),
    charts: trafficCards(brokers, true),
    cards,
    brokers,
  };
}

/**
 * @template T
 * @param {List<T>} list
 * @returns {List<T>}
 */
function first(list) {
  const items = list.items.slice(0, ROWS);
  return { items, total: items.length };
}

/**
 * @param {NodeInfo} node
 * @param {Cluster} cluster
 * @param {Health | null} health
 * @param {Brokers | null} brokers
 */
function clusterTiles(node, cluster, health, brokers) {
  const unreachable = unreachableBrokers(node, cluster);
  const active = cluster.brokers.filter(
    (it) => it.state === "active" && !unreachable.includes(it),
  ).length;
  const { offline_partitions: offline, under_replicated_partitions: thin } = health ?? cluster;
  const refusing = health?.under_min_isr_partitions;
  const replication = [
    `${count(offline)} offline`,
    refusing && `${count(refusing)} below min ISR`,
    `${count(thin)} under-replicated`,
  ];
  const reporting = Object.keys(currentTraffic(brokers)?.brokers ?? {}).length;
  const errors = currentTraffic(brokers)?.produce_errors_per_second;
  const bytesIn = currentTotal(brokers, (it) => byteRate(it.bytes_in_per_second));
  return [
    tile(
      "Active brokers",
      `${active} / ${cluster.brokers.length}`,
      `now; ${count(cluster.topics)} topics`,
    ),
    tile("Partitions", count(cluster.partitions), replication.filter(Boolean).join(", ")),
    tile(
      "Records into the cluster",
      currentTotal(brokers, (it) => rate(it.messages_in_per_second)),
      `last 2 s; ${bytesIn}${errors ? `; produce errors ${rate(errors)}` : ""}`,
    ),
    tile(
      "Bytes to consumers",
      currentTotal(brokers, (it) => byteRate(it.bytes_out_per_second)),
      `last 2 s; ${reporting} of ${counted(cluster.brokers.length, "broker")}`,
    ),
  ];
}

/**
 * @param {NodeInfo} node
 * @param {Point | undefined} now
 * @param {Api | undefined} produce
 * @param {string} window The time that `produce` covers.
 */
function nodeTiles({ node_id: id, connections }, now, produce, window) {
  const total = produce?.stages.find((it) => it.stage === "total");
  return [
    tile(
      `Requests to node ${id}`,
      rate(now?.requests_per_second),
      `last 1 s; ${count(connections)} connections`,
    ),
    tile(
      `Produce p99 on node ${id}`,
      duration(total?.p99_ms),
      `${window}; p50 ${duration(total?.p50_ms)}`,
    ),
  ];
}

/** @param {NodeInfo} node */
function cores(node) {
  const byLoad = node.threads.toSorted((a, b) => (b.utilisation ?? 0) - (a.utilisation ?? 0));
  const ordered = node.threads.length > VISIBLE_THREADS ? byLoad : node.threads;
  const threads = ordered.flatMap(({ name, shard, role, utilisation, stalls, hottest }) => {
    const share = utilisation ?? 0;
    const label = role === "data" ? `shard ${shard}` : "quorum";
    const row = meter(label, share, share > 0.85 ? "amber" : "teal", percent(utilisation));
    row.title = `${name}, ${count(stalls)} stalls`;
    const hot = (hottest ?? []).filter((it) => it.busy >= 0.01).slice(0, 3);
    const text = hot.map((it) => `${it.topic}-${it.partition} ${percent(it.busy)}`).join(", ");
    return text ? [row, element("div", "note hottest", text)] : [row];
  });
  const used = node.memory_used_bytes / node.memory_budget_bytes || 0;
  const memory = meter("memory now", used, "blue", percent(used));
  memory.title = `${bytes(node.memory_used_bytes)} of the ${bytes(node.memory_budget_bytes)} budget`;
  const stalls = node.threads.reduce((sum, it) => sum + it.stalls, 0);
  const note = element("div", "note", `Stalls of 50 ms or more since start: ${count(stalls)}`);
  return element("div", "meters", memory, ...threads, note);
}

/** @param {NodeInfo} node */
function diskCards({ node_id: id, log_dirs: items }) {
  /** @type {(perSecond: number | null, meanMs: number | null) => string} */
  const calls = (perSecond, meanMs) =>
    meanMs === null ? rate(perSecond) : `${rate(perSecond)}, ${duration(meanMs)} each`;
  const content = table(
    { items },
    "",
    [
      [
        "Log directory",
        (it) => it.path + (it.online ? (it.full ? " (full)" : "") : " (offline)"),
        "",
        "path",
      ],
      ["Appends", (it) => byteRate(it.write_bytes_per_second), "number", "write_bytes_per_second"],
      [
        "Dirty",
        (it) => `${bytes(it.dirty_bytes)} of ${bytes(it.dirty_limit_bytes)}`,
        "number",
        "dirty_bytes",
      ],
      [
        "Write-backs",
        (it) => calls(it.write_backs_per_second, it.write_back_mean_ms),
        "number",
        "write_backs_per_second",
      ],
      ["Syncs", (it) => calls(it.syncs_per_second, it.sync_mean_ms), "number", "syncs_per_second"],
      ["Blocked logs", (it) => count(it.blocked_logs), "number", "blocked_logs"],
      ["Deferred seals", (it) => count(it.deferred_seals), "number", "deferred_seals"],
      ["Compactions", (it) => count(it.compactions_running), "number", "compactions_running"],
      [
        "Pending removal",
        (it) => bytes(it.pending_removal_bytes),
        "number",
        "pending_removal_bytes",
      ],
    ],
    "sort-disks",
  );
  return items.length > 0 ? [card("Disks", `node ${id}, last 1 s`, 12, content)] : [];
}

/** @param {Api | undefined} produce */
function stages(produce) {
  /** @param {string} stage */
  const mean = (stage) => produce?.stages.find((it) => it.stage === stage)?.mean_ms;
  const total = mean("total");
  if (total === undefined) {
    return element("p", "empty", "No recent Produce requests.");
  }
  const rows = STAGES.filter(({ stage }) => stage !== "process").map((it) =>
    meter(it.label, (mean(it.stage) ?? 0) / total, it.color, duration(mean(it.stage))),
  );
  return element("div", "meters", ...rows);
}

/**
 * @param {string} label
 * @param {number} share
 * @param {string} color
 * @param {string} value
 */
function meter(label, share, color, value) {
  const parts = [element("span", "", label), bar([{ share, color }]), element("b", "", value)];
  return element("div", "meter", ...parts);
}
