// The cluster's latency spikes and their causes, as `corelane cluster explain` gives them.

import { get } from "./api.js";
import { badge, brokerLink, card, element, table } from "./dom.js";
import { clock, duration } from "./format.js";

/** @import { Resources, Spike } from "./api.js" */
/** @import { Band } from "./chart.js" */

/** @type {Resources["cluster/spikes"] | null} */
let latest = null;
let status = "Waiting for the brokers.";
let isLoading = false;

/** A later redraw shows the result, so that a silent broker does not delay the page. */
export async function loadSpikes() {
  if (isLoading) {
    return;
  }
  isLoading = true;
  try {
    latest = await get("cluster/spikes");
  } catch {
    latest = null;
    status = "The recordings cannot be read.";
  }
  isLoading = false;
}

/** @returns {Band[]} The longest come first. */
export function spikeBands() {
  const spikes = (latest?.items ?? []).toSorted((one, other) => other.length_ms - one.length_ms);
  return spikes.map((it) => ({
    startMs: it.start_time_ms,
    endMs: it.start_time_ms + it.length_ms,
    label: `${cause(it)}, node ${it.node}`,
    title: it.explanation,
  }));
}

/** @param {number} sinceMs The start of the chart. What a recording lacks before it is no gap. */
export function spikesCard(sinceMs) {
  const content = table(
    { items: latest?.items ?? [] },
    latest ? "No spikes were recorded." : status,
    [
      ["Time", (it) => clock(it.start_time_ms), "muted", "-start_time_ms"],
      ["Length", (it) => duration(it.length_ms || null), "number", "length_ms"],
      ["Cause", (it) => badge(it.cause === "unknown" ? "plain" : "warn", cause(it)), "", "cause"],
      ["Where", (it) => brokerLink(it.node, `node ${it.node}`), "", "node"],
      ["Explanation", (it) => it.explanation, "wrapped sentence", "explanation"],
    ],
    "sort-spikes",
  );
  const gaps = (latest?.gaps ?? [])
    .filter((it) => (it.complete_since_time_ms ?? Infinity) > sinceMs)
    .map((it) => element("div", "note gap", it.gap));
  return card("Latency spikes", "all brokers, last 5 min", 12, content, ...gaps);
}

/** @param {Spike} spike */
function cause(spike) {
  return spike.cause.replace("_", " ");
}
