// One table for each list of the API.

import { badge, bar, element, legendEntry, link, name, table } from "./dom.js";
import { byteRate, bytes, clock, count, duration, rate } from "./format.js";

/** @import { Api, Group, List, Partition, SlowRequest, Topic, Transaction } from "./api.js" */
/** @import { SharePartition } from "./api.js" */
/** @import { Column, Tone } from "./dom.js" */

/** The stages of a request in order, with their labels and colours. */
export const STAGES = [
  { stage: "queue", label: "queue", color: "grey" },
  { stage: "cross_shard", label: "cross-shard", color: "pink" },
  { stage: "append", label: "append", color: "blue" },
  { stage: "sync", label: "sync", color: "amber" },
  { stage: "replication", label: "replication", color: "violet" },
  { stage: "process", label: "process", color: "orange" },
  { stage: "send", label: "send", color: "teal" },
];

export function stageLegend() {
  return element("div", "legend", ...STAGES.map(({ label, color }) => legendEntry(color, label)));
}

/**
 * @param {List<Topic>} list
 * @param {boolean} [isBrief]
 */
export function topics(list, isBrief = false) {
  /** @type {Column<Topic>[]} */
  const details = [
    ["Replication factor", (it) => count(it.replication_factor), "number"],
    ["Records in", (it) => rate(rounded(it.messages_in_per_second)), "number"],
  ];
  return table(list, "No topics.", [
    ["Topic", (it) => link(`topics/${encodeURIComponent(it.name)}`, it.name), "clipped"],
    ["ISR", topicHealth],
    ["Partitions", (it) => count(it.partitions), "number"],
    ...(isBrief ? [] : details),
    ["In", (it) => byteRate(rounded(it.bytes_in_per_second)), "number"],
    ["Out", (it) => byteRate(rounded(it.bytes_out_per_second)), "number"],
    ["Size", (it) => bytes(it.size_bytes), "number"],
  ]);
}

/** @param {Topic} topic */
function topicHealth(topic) {
  if (topic.offline_partitions > 0) {
    return badge("bad", `${count(topic.offline_partitions)} offline`);
  }
  if (topic.under_replicated_partitions > 0) {
    return badge("warn", `${count(topic.under_replicated_partitions)} under-replicated`);
  }
  return badge("good", "in sync");
}

/** @param {List<Partition>} list */
export function partitions(list) {
  /** @param {Partition} partition */
  const replicas = ({ replicas, isr }) =>
    replicas.map((id) => (isr.includes(id) ? badge("good", `${id}`) : badge("warn", `${id} out`)));
  return table(list, "No partitions.", [
    ["Partition", (it) => `${it.partition}`],
    ["Leader", (it) => (it.leader === null ? badge("bad", "none") : `${it.leader}`)],
    ["Replicas and ISR", (it) => element("span", "badges", ...replicas(it))],
    ["Leader epoch", (it) => count(it.leader_epoch), "number"],
    ["Start offset", (it) => count(it.start_offset), "number"],
    ["High watermark", (it) => count(it.high_watermark), "number"],
    ["Size", (it) => bytes(it.size_bytes), "number"],
  ]);
}

/**
 * @param {List<Group>} list
 * @param {boolean} [isBrief]
 */
export function groups(list, isBrief = false) {
  const lagMax = Math.max(...list.items.map((it) => it.known_lag ?? 0));
  /** @type {Column<Group>[]} */
  const details = [
    ["Type", (it) => it.type],
    ["Topics", (it) => name(it.topics.join(", "))],
    ["Partitions", (it) => count(it.partitions), "number"],
  ];
  return table(list, "This node coordinates no such group.", [
    ["Group", (it) => name(it.id)],
    ["State", (it) => badge(groupTone(it.state), it.state)],
    ...(isBrief ? [] : details),
    ["Members", (it) => count(it.members), "number"],
    ["Lag", lagText, "number"],
    ["", (it) => bar([{ share: (it.known_lag ?? 0) / lagMax, color: "amber" }]), "gauge"],
  ]);
}

/**
 * @param {string} state
 * @returns {Tone}
 */
function groupTone(state) {
  if (state === "Stable") {
    return "good";
  }
  return state === "Empty" || state === "Dead" ? "plain" : "warn";
}

/** @param {number | null} value */
function rounded(value) {
  return value === null ? null : Math.round(value);
}

/** @param {Group} group */
function lagText({ type, known_lag: lag, partitions_with_unknown_lag: unknown }) {
  if (unknown === 0) {
    return count(lag);
  }
  const missing = type === "share" ? "no stored start offset or no" : "no";
  const reason = `This node has ${missing} in-sync replica of ${count(unknown)} of its partitions.`;
  return name(lag === null ? "unknown" : `≥ ${count(lag)}`, reason);
}

/** @param {List<SharePartition>} list */
export function sharePartitions(list) {
  const lagMax = list.items[0]?.lag ?? 0;
  /** @param {SharePartition} partition */
  const lagText = ({ lag, progress_offset: progress }) => {
    if (lag !== null) {
      return count(lag);
    }
    const reason = progress === null ? "a stored start offset" : "an in-sync replica";
    return name("unknown", `This node lacks ${reason}.`);
  };
  return table(list, "No share partitions.", [
    ["Group", (it) => name(it.group)],
    ["Topic", (it) => name(it.topic)],
    ["Partition", (it) => `${it.partition}`, "number"],
    ["Progress offset", (it) => count(it.progress_offset), "number"],
    ["Lag", lagText, "number"],
    ["", (it) => bar([{ share: (it.lag ?? 0) / lagMax, color: "amber" }]), "gauge"],
  ]);
}

/** @param {List<Transaction>} list */
export function transactions(list) {
  return table(list, "This node coordinates no such open transaction.", [
    ["Transactional id", (it) => name(it.id)],
    ["State", (it) => badge(it.age_ms > it.timeout_ms ? "bad" : "plain", it.state)],
    ["Producer id", (it) => `${it.producer_id}`, "number"],
    ["Partitions", (it) => count(it.partitions), "number"],
    ["Open for", (it) => duration(it.age_ms), "number"],
    ["Timeout", (it) => duration(it.timeout_ms), "number"],
    ["", (it) => bar([{ share: it.age_ms / it.timeout_ms, color: "amber" }]), "gauge"],
  ]);
}

/** @param {List<Api>} list */
export function apis(list) {
  /** @param {Api} api */
  const total = (api) => api.stages.find((it) => it.stage === "total");
  /** @param {Api} api */
  const means = (api) => api.stages.map(({ stage, mean_ms }) => ({ stage, ms: mean_ms }));
  /** @param {Api} api */
  const errors = (api) => {
    const each = Object.entries(api.errors);
    const sum = each.reduce((sum, [, errors]) => sum + errors, 0);
    return name(count(sum), each.map(([code, errors]) => `${code}: ${errors}`).join("\n"));
  };
  return table(list, "No requests.", [
    ["API", (it) => it.api],
    ["Requests", (it) => count(it.requests), "number"],
    ["Errors", errors, "number"],
    ["Rate", (it) => rate(it.requests_per_second), "number"],
    ["p50", (it) => duration(total(it)?.p50_ms), "number"],
    ["p99", (it) => duration(total(it)?.p99_ms), "number"],
    ["Max", (it) => duration(total(it)?.max_ms), "number"],
    ["Share of the time", (it) => stageBar(means(it), total(it)?.mean_ms ?? 0), "stages"],
  ]);
}

/** @param {List<SlowRequest>} list */
export function slowRequests(list) {
  const slowest = list.items[0]?.total_ms ?? 0;
  return table(list, "No recent requests.", [
    ["Time", (it) => clock(it.completed_ms), "muted"],
    ["API", (it) => element("span", "badges", it.api, it.error ? badge("bad", it.error) : "")],
    ["Client", (it) => name(it.client_id, `${it.client_id}\n${it.principal} on ${it.listener}`)],
    ["Address", (it) => it.address, "muted"],
    ["Partition", (it) => name(it.partition ?? "–")],
    ["Total", (it) => duration(it.total_ms), "number"],
    ["Stages", (it) => stageBar(it.stages, slowest), "stages"],
    ["Longest stage", longestStage],
  ]);
}

/** @param {SlowRequest} request */
function longestStage({ stages }) {
  const longest = stages.toSorted((one, other) => other.ms - one.ms)[0];
  const label = STAGES.find((it) => it.stage === longest?.stage)?.label;
  return label ? `${label}, ${duration(longest?.ms)}` : "–";
}

/**
 * @param {{stage: string, ms: number}[]} times
 * @param {number} fullMs The time that fills the bar.
 */
function stageBar(times, fullMs) {
  const parts = STAGES.map(({ stage, label, color }) => {
    const ms = times.find((it) => it.stage === stage)?.ms ?? 0;
    return { share: ms / fullMs, color, title: `${label}: ${duration(ms)}` };
  });
  return bar(parts);
}
