// The requests that this node has served.

import { get } from "./api.js";
import { badge, bar, card, clientLink, element, legendEntry, link, name, table } from "./dom.js";
import { clock, count, duration, rate, seconds } from "./format.js";
import { fragment } from "./route.js";

/** @import { Api, List, Query, SlowRequest } from "./api.js" */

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

/** @param {Query} query */
export async function requestsPage(query) {
  const [all, slow] = await Promise.all([get("requests", query), get("slow-requests", query)]);
  const window = `last ${seconds(all.window_ms)}`;
  const note = `this node; rates and times cover the ${window}`;
  return [card("Requests", note, 12, apis(all, window)), slowRequestsCard(slow)];
}

/** @param {List<SlowRequest>} list */
export function slowRequestsCard(list) {
  const legend = element("div", "legend", ...STAGES.map((it) => legendEntry(it.color, it.label)));
  return card(["Slowest requests", "this node, last 1 to 2 min"], legend, 12, slowRequests(list));
}

/**
 * @param {List<Api>} list
 * @param {string} window
 */
function apis(list, window) {
  /** @param {Api} api */
  const total = (api) => api.stages.find((it) => it.stage === "total");
  /** @param {Api} api */
  const means = (api) => api.stages.map(({ stage, mean_ms }) => ({ stage, ms: mean_ms }));
  /** @param {Record<string, number>} counts */
  const errors = (counts) => {
    const each = Object.entries(counts);
    return name(count(sum(counts)), each.map(([code, errors]) => `${code}: ${errors}`).join("\n"));
  };
  /** @param {Record<string, number>} counts */
  const sum = (counts) => Object.values(counts).reduce((sum, it) => sum + it, 0);
  const items = list.items.map((it) => ({
    ...it,
    time: total(it),
    failed: sum(it.failures),
    recently_failed: sum(it.recent_failures),
  }));
  return table(
    { items },
    "No requests.",
    [
      ["API", (it) => (it.api === "Fetch" ? "Fetch (metadata log)" : it.api), "", "api"],
      ["Requests since start", (it) => count(it.requests), "number", "requests"],
      ["Errors since start", (it) => errors(it.failures), "number", "failed"],
      [`Errors, ${window}`, (it) => errors(it.recent_failures), "number", "recently_failed"],
      ["Rate", (it) => rate(it.requests_per_second), "number", "requests_per_second"],
      ["p50", (it) => duration(total(it)?.p50_ms), "number", "time.p50_ms"],
      ["p99", (it) => duration(total(it)?.p99_ms), "number", "time.p99_ms"],
      ["Max", (it) => duration(total(it)?.max_ms), "number", "time.max_ms"],
      [
        "Share of the time",
        (it) => stageBar(means(it), total(it)?.mean_ms ?? 0),
        "stages",
        "-time.mean_ms",
      ],
    ],
    "sort",
  );
}

/** @param {List<SlowRequest>} list */
function slowRequests(list) {
  const slowest = list.items[0]?.total_ms ?? 0;
  return table(
    { items: list.items.map((it) => ({ ...it, longest: longestStage(it) })) },
    "No recent requests.",
    [
      ["Time", (it) => clock(it.completed_ms), "muted", "-completed_ms"],
      [
        "API",
        (it) => element("span", "badges", it.api, it.error ? badge("bad", it.error) : ""),
        "",
        "api",
      ],
      [
        "Client",
        (it) =>
          Object.assign(clientLink(it.client_id), { title: `${it.principal} on ${it.listener}` }),
        "",
        "client_id",
      ],
      ["Address", (it) => it.address, "muted", "address"],
      [
        "Partition",
        (it) =>
          it.partition
            ? link(fragment("topics", it.partition.replace(/-\d+$/, "")), name(it.partition))
            : "–",
        "",
        "partition",
      ],
      ["Total", (it) => duration(it.total_ms), "number", "total_ms"],
      ["Stages", (it) => stageBar(it.stages, slowest), "stages", "-total_ms"],
      ["Longest stage", (it) => it.longest, "", "longest"],
    ],
    "sort-slow",
  );
}

/** @param {SlowRequest} request */
function longestStage({ stages, follower }) {
  const longest = stages.toSorted((one, other) => other.ms - one.ms)[0];
  const label = STAGES.find((it) => it.stage === longest?.stage)?.label;
  const peer = label === "replication" && follower !== null ? ` to broker ${follower}` : "";
  return label ? `${label}${peer}, ${duration(longest?.ms)}` : "–";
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
