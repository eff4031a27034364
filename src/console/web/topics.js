// The list of topics, and the page of one topic.

import { get } from "./api.js";
import { configsCard, errorNotice } from "./configs.js";
import {
  badge,
  brokerLink,
  card,
  choices,
  element,
  heading,
  link,
  name,
  nameLink,
  navigation,
  pagedTable,
  table,
  tile,
} from "./dom.js";
import { ago, byteRate, bytes, clock, count, rate, roughDuration } from "./format.js";
import { groupColumns } from "./groups.js";
import { recordsCard } from "./records.js";
import { fragment, withParams } from "./route.js";
import { searchCards } from "./search.js";
import { absence, asOf, notFound, rateWindow, warnings } from "./snapshot.js";
import { copyFailures, remoteSize, tierCards } from "./tiers.js";
import { topicClientsCard } from "./topic_clients.js";

/** @import { ClusterList, ClusterPartition, ClusterTopic, List, Query, Snapshot } from "./api.js" */
/** @import { Column } from "./dom.js" */
/** @import { Format } from "./format.js" */

const TABS = { "": "Partitions", configs: "Configs", records: "Records", search: "Search" };

const UNUSED = { "": "All topics", 3600000: "1 h", 86400000: "1 d", 604800000: "7 d" };

/** @param {Query} query */
export async function topicsPage(query) {
  const list = await get("cluster/topics", query);
  return [...warnings(list.snapshot), topicsCard(list, query)];
}

/**
 * @param {ClusterList<ClusterTopic>} list
 * @param {Query} query
 */
export function topicsCard(list, query) {
  const columns = topicColumns(list.snapshot);
  if (list.items.some((it) => it.tiers)) {
    /** @param {ClusterTopic} it */
    const remote = (it) => remoteSize(it, sum(it, bytes, it.tiers?.remote_bytes ?? null));
    columns.push(["Remote", remote, "number", "tiers.remote_bytes"]);
  }
  const controls = element("div", "choices", choices("Unused for", "unused_ms", UNUSED));
  if (query.policy) {
    controls.prepend(link(withParams({ policy: "", skip: "" }), name(`Policy ${query.policy} ×`)));
  }
  const replicas = query.broker ? `those on node ${query.broker}` : "all";
  const notes = [`Size counts one replica, and Disk counts ${replicas}.`];
  if (query.unused_ms) {
    /** @param {ClusterTopic} it */
    const watched = ({ watched_ms: ms }) =>
      badge((ms ?? 0) < Number(query.unused_ms) ? "warn" : "plain", roughDuration(ms ?? 0));
    columns.splice(1, 0, ["Watched for", watched, "number", "watched_ms"]);
    notes.push(
      "A restart or a move makes brokers forget earlier use, so check how long they have watched.",
    );
  }
  const empty = query.unused_ms ? "No topic is known to be unused for so long." : "No topics.";
  const content = [element("div", "note", notes.join(" ")), pagedTable(list, empty, columns)];
  return card(["Topics", asOf(list.snapshot)], controls, 12, ...content);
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
    const content =
      query.tab === "records" ? recordsCard(id, query) : configsCard("cluster/configs", id, query);
    return [heading("topics", id, tabs(id, query.tab)), await content.catch(errorNotice)];
  }
  const [found, clients] = await Promise.all([
    get("cluster/topic", { ...query, id }),
    topicClientsCard(id, query),
  ]);
  if (!("topic" in found)) {
    return notFound("topics", id, "This topic does not exist.", found);
  }
  const { topic, partitions, groups, snapshot } = found;
  const at = `at ${clock(snapshot.time_ms)}`;
  const size = topic.tiers ? "Local size" : "Size";
  const none = absence(snapshot, "No group reads this topic");
  const consumers = table(groups, none, groupColumns(groups), "sort-groups");
  return [
    heading("topics", id, health(topic), tabs(id, "")),
    ...warnings(snapshot),
    ...copyFailures(topic),
    tile("Partitions", count(topic.partitions), `replication factor ${topic.replication_factor}`),
    tile("Records", sum(topic, count, topic.records), `by offsets, ${at}`),
    tile(
      size,
      sum(topic, bytes, topic.size_bytes),
      `one replica; ${bytes(topic.disk_bytes)} for all`,
    ),
    tile("Records in", sum(topic, rate, topic.messages_in_per_second), rateWindow(snapshot)),
    tile("Bytes in", sum(topic, byteRate, topic.bytes_in_per_second), rateWindow(snapshot)),
    tile("Held by transactions", sum(topic, count, topic.unstable_records), `records, ${at}`),
    ...(topic.watched_ms === null
      ? []
      : [element("div", "note span-12", lastUse(topic, topic.watched_ms))]),
    clients,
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
    ["Topic", (it) => nameLink("topics", it.name), "", "name"],
    ["ISR", health, "", "-under_replicated_partitions"],
    ["Partitions", (it) => count(it.partitions), "number", "partitions"],
    !isBrief && [
      "Replication factor",
      (it) => count(it.replication_factor),
      "number",
      "replication_factor",
    ],
    !isBrief && [
      `Records in, ${window}`,
      (it) => sum(it, rate, it.messages_in_per_second),
      "number",
      "messages_in_per_second",
    ],
    [
      `Bytes in, ${window}`,
      (it) => sum(it, byteRate, it.bytes_in_per_second),
      "number",
      "bytes_in_per_second",
    ],
    !isBrief && [
      "Out of this node, last 1 s",
      (it) => byteRate(it.node_bytes_out_per_second),
      "number",
      "node_bytes_out_per_second",
    ],
    ["Size", (it) => sum(it, bytes, it.size_bytes), "number", "size_bytes"],
    !isBrief && ["Disk", (it) => bytes(it.disk_bytes), "number", "disk_bytes"],
    !isBrief && ["Groups", (it) => count(it.groups), "number", "groups"],
    !isBrief && ["Last used", lastUsed, "number", "idle_ms"],
  ];
  return columns.filter((it) => it !== false);
}

/** @param {ClusterTopic} topic */
function lastUsed({ idle_ms: idleMs, since_write_ms: writeMs, since_read_ms: readMs }) {
  return idleMs && writeMs === null && readMs === null
    ? badge("plain", "no known use")
    : ago(idleMs);
}

/**
 * @param {ClusterTopic} topic
 * @param {number} watchedMs
 */
function lastUse({ since_write_ms: writeMs, since_read_ms: readMs }, watchedMs) {
  const read = readMs === null ? `none in the last ${roughDuration(watchedMs)}` : ago(readMs);
  return `Last write: ${writeMs === null ? "none is known" : ago(writeMs)}. Last read: ${read}.`;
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
  return navigation(TABS, current, (tab) => fragment("topics", id, { tab }));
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
        return brokerLink(id, badge("bad", `node ${id} unreachable`));
      }
      const isInSync = isr.includes(id);
      return brokerLink(
        id,
        isInSync ? badge("good", `${id}`) : badge("warn", `node ${id} out of sync`),
      );
    });
  /** @param {ClusterPartition} partition */
  const open = ({ transaction, open_producer_id: producer }) => {
    if (transaction !== null) {
      return nameLink("transactions", transaction);
    }
    return producer === null ? "–" : `producer ${producer}`;
  };
  return pagedTable(list, "No partitions.", [
    ["Partition", (it) => `${it.partition}`, "", "partition"],
    [
      "Leader",
      (it) =>
        element("span", "badges", it.leader === null ? "none" : brokerLink(it.leader), outage(it)),
      "",
      "leader",
    ],
    ["Replicas and ISR", (it) => element("span", "badges", ...replicas(it)), "", "replicas"],
    ["Leader epoch", (it) => count(it.leader_epoch), "number", "leader_epoch"],
    ["Start offset", (it) => count(it.start_offset), "number", "start_offset"],
    ["Last stable offset", (it) => count(it.last_stable_offset), "number", "last_stable_offset"],
    ["End offset", (it) => count(it.high_watermark), "number", "high_watermark"],
    [
      `Records in, ${rateWindow(snapshot)}`,
      (it) => rate(it.messages_in_per_second),
      "number",
      "messages_in_per_second",
    ],
    ["Size", (it) => bytes(it.size_bytes), "number", "size_bytes"],
    ["Open transaction", open, "spaced", "open_producer_id"],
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
