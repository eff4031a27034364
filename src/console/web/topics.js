// The list of topics, and the page of one topic.

import { get, StatusError } from "./api.js";
import {
  badge,
  card,
  element,
  heading,
  link,
  nameLink,
  notice,
  pagedTable,
  table,
  tile,
} from "./dom.js";
import { byteRate, bytes, clock, count, duration, rate, sentence } from "./format.js";
import { groupColumns } from "./groups.js";
import { recordsCard } from "./records.js";
import { fragment } from "./route.js";
import { searchCards } from "./search.js";
import { absence, asOf, notFound, rateWindow, warnings } from "./snapshot.js";
import { copyFailures, remoteSize, tierCards } from "./tiers.js";

/** @import { ClusterPartition, ClusterTopic, Config, List, Query, Snapshot } from "./api.js" */
/** @import { Column } from "./dom.js" */
/** @import { Format } from "./format.js" */

const TABS = { "": "Partitions", configs: "Configs", records: "Records", search: "Search" };

/** @param {Query} query */
export async function topicsPage(query) {
  const list = await get("cluster/topics", query);
  const columns = topicColumns(list.snapshot);
  if (list.items.some((it) => it.tiers)) {
    /** @param {ClusterTopic} it */
    const remote = (it) => remoteSize(it, sum(it, bytes, it.tiers?.remote_bytes ?? null));
    columns.push(["Remote", remote, "number"]);
  }
  const topics = pagedTable(list, "No topics.", columns);
  const note = `sizes count one replica; ${asOf(list.snapshot)}`;
  return [...warnings(list.snapshot), card("Topics", note, 12, topics)];
}

/**
 * @param {string} id
 * @param {Query} query
 */
export async function topicPage(id, query) {
  if (query.tab === "search") {
    return [heading("topics", id, tabs(id, query.tab)), ...searchCards(id, query)];
  }
  if (query.tab) {
    const content = query.tab === "records" ? recordsCard(id, query) : configsCard(id);
    return [heading("topics", id, tabs(id, query.tab)), await content.catch(errorNotice)];
  }
  const found = await get("cluster/topic", { ...query, id });
  if (!("topic" in found)) {
    return notFound("topics", id, "This topic does not exist.", found);
  }
  const { topic, partitions, groups, snapshot } = found;
  const at = `at ${clock(snapshot.time_ms)}`;
  const size = topic.tiers ? "Local size" : "Size";
  const none = absence(snapshot, "No group reads this topic");
  const consumers = table(groups, none, groupColumns(groups));
  return [
    heading("topics", id, health(topic), tabs(id, "")),
    ...warnings(snapshot),
    ...copyFailures(topic),
    tile("Partitions", count(topic.partitions), `replication factor ${topic.replication_factor}`),
    tile("Records", sum(topic, count, topic.records), `by offsets, ${at}`),
    tile(size, sum(topic, bytes, topic.size_bytes), `one replica, ${at}`),
    tile("Records in", sum(topic, rate, topic.messages_in_per_second), rateWindow(snapshot)),
    tile("Bytes in", sum(topic, byteRate, topic.bytes_in_per_second), rateWindow(snapshot)),
    tile("Held by transactions", sum(topic, count, topic.unstable_records), `records, ${at}`),
    card("Consumers", `lag in this topic, ${at}`, 12, consumers),
    card("Partitions", asOf(snapshot), 12, partitionTable(id, partitions, snapshot)),
    ...tierCards(topic, partitions.items),
  ];
}

/**
 * @param {Snapshot} snapshot
 * @param {boolean} [isBrief]
 */
export function topicColumns(snapshot, isBrief = false) {
  const window = rateWindow(snapshot);
  /** @type {(Column<ClusterTopic> | false)[]} */
  const columns = [
    ["Topic", (it) => nameLink("topics", it.name)],
    ["ISR", health],
    ["Partitions", (it) => count(it.partitions), "number"],
    !isBrief && ["Replication factor", (it) => count(it.replication_factor), "number"],
    !isBrief && [
      `Records in, ${window}`,
      (it) => sum(it, rate, it.messages_in_per_second),
      "number",
    ],
    [`Bytes in, ${window}`, (it) => sum(it, byteRate, it.bytes_in_per_second), "number"],
    !isBrief && [
      "Out of this node, last 1 s",
      (it) => byteRate(it.node_bytes_out_per_second),
      "number",
    ],
    ["Size", (it) => sum(it, bytes, it.size_bytes), "number"],
  ];
  return columns.filter((it) => it !== false);
}

/**
 * A sum over the partitions is a lower bound if one of them was not reported.
 * @param {ClusterTopic} topic
 * @param {Format} format
 * @param {number | null} value
 */
function sum(topic, format, value) {
  if (topic.unreported_partitions === 0) {
    return format(value);
  }
  return value ? `≥ ${format(value)}` : "unknown";
}

/** @param {ClusterTopic} topic */
function health(topic) {
  if (topic.offline_partitions > 0) {
    return badge("bad", `${count(topic.offline_partitions)} offline`);
  }
  if (topic.under_min_isr_partitions > 0) {
    return badge("bad", `${count(topic.under_min_isr_partitions)} below min ISR`);
  }
  if (topic.under_replicated_partitions > 0) {
    return badge("warn", `${count(topic.under_replicated_partitions)} under-replicated`);
  }
  if (topic.unreported_partitions > 0) {
    return badge("warn", `${count(topic.unreported_partitions)} not reported`);
  }
  return badge("good", "in sync");
}

/**
 * @param {string} id
 * @param {string} current
 */
function tabs(id, current) {
  const links = Object.entries(TABS).map(([tab, title]) =>
    Object.assign(link(fragment("topics", id, { tab }), title), {
      ariaCurrent: tab === current ? "page" : null,
    }),
  );
  return element("nav", "", ...links);
}

/**
 * @param {string} topic
 * @param {List<ClusterPartition>} list
 * @param {Snapshot} snapshot
 */
function partitionTable(topic, list, snapshot) {
  /** @param {ClusterPartition} partition */
  const replicas = ({ replicas, isr }) =>
    replicas.map((id) => {
      if (snapshot.unreachable.includes(id)) {
        return badge("bad", `node ${id} unreachable`);
      }
      return isr.includes(id) ? badge("good", `${id}`) : badge("warn", `node ${id} out of sync`);
    });
  /** @param {ClusterPartition} partition */
  const open = ({ transaction, open_producer_id: producer }) => {
    if (transaction !== null) {
      return nameLink("transactions", transaction);
    }
    return producer === null ? "–" : `producer ${producer}`;
  };
  return pagedTable(list, "No partitions.", [
    ["Partition", (it) => `${it.partition}`],
    ["Leader", (it) => element("span", "badges", `${it.leader ?? "none"}`, outage(it))],
    ["Replicas and ISR", (it) => element("span", "badges", ...replicas(it))],
    ["Leader epoch", (it) => count(it.leader_epoch), "number"],
    ["Start offset", (it) => count(it.start_offset), "number"],
    ["Last stable offset", (it) => count(it.last_stable_offset), "number"],
    ["End offset", (it) => count(it.high_watermark), "number"],
    [`Records in, ${rateWindow(snapshot)}`, (it) => rate(it.messages_in_per_second), "number"],
    ["Size", (it) => bytes(it.size_bytes), "number"],
    ["Open transaction", open, "spaced"],
    [
      "",
      (it) =>
        link(fragment("topics", topic, { tab: "records", partition: `${it.partition}` }), "Browse"),
      "number",
    ],
  ]);
}

/** @param {ClusterPartition} partition */
function outage({ condition }) {
  if (condition === "under_min_isr") {
    return badge("bad", "refuses acks=all");
  }
  return condition === "offline" ? badge("bad", "offline") : "";
}

/** @param {string} id */
async function configsCard(id) {
  const configs = await get("cluster/configs", { id });
  const content = table(configs, "No configs.", [
    ["Config", (it) => it.name],
    ["Value", configValue, "wrapped"],
    ["Set by", (it) => (it.source === "default" ? it.source : badge("info", it.source)), "muted"],
  ]);
  return card(
    "Configs",
    `in effect on node ${configs.broker}, at ${clock(Date.now())}`,
    12,
    content,
  );
}

/** @param {Config} config */
function configValue({ name, value, sensitive }) {
  if (sensitive) {
    return badge("plain", "hidden");
  }
  const number = Number(value);
  const format = name.endsWith(".ms") ? duration : name.endsWith(".bytes") ? bytes : null;
  // The largest 64-bit value means no limit.
  const hint =
    format && number >= 1000 && Number.isSafeInteger(number) ? ` (${format(number)})` : "";
  return element("span", "", element("code", "", value ?? "–"), element("span", "muted", hint));
}

/** @param {unknown} error */
function errorNotice(error) {
  if (error instanceof StatusError) {
    return notice(error.status === 403 ? "info" : "warn", "Not available", sentence(error.message));
  }
  throw error;
}
