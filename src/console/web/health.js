// The cluster's health, exactly as the node has judged it.

import { badge, element, notice } from "./dom.js";
import { sentence } from "./format.js";

/** @import { Health } from "./api.js" */
/** @import { Tone } from "./dom.js" */

/** @type {Record<Health["health"], Tone>} */
const TONES = { healthy: "good", degraded: "warn", unavailable: "bad", unknown: "plain" };
const TITLES = {
  healthy: "Not everything was checked",
  degraded: "Degraded: clients are served, with less redundancy",
  unavailable: "Unavailable: some reads, writes or metadata changes fail",
  unknown: "Not everything was checked",
};

/** @param {Health | null} health Null if the node has not returned it. */
export function healthBadge(health) {
  return health ? badge(TONES[health.health], health.summary) : badge("plain", "Health unknown");
}

/**
 * The problems, worst first.
 * @param {Health | null} health
 */
export function healthNotices(health) {
  if (!health || health.problems.length + health.unchecked.length === 0) {
    return [];
  }
  /** @type {(tone: Tone, summary: string, message: string) => HTMLElement[]} */
  const line = (tone, summary, message) => [
    element("dt", "", badge(tone, summary)),
    element("dd", "", sentence(message)),
  ];
  const lines = [
    ...health.problems.flatMap((it) => line(TONES[it.severity], it.summary, it.message)),
    ...health.unchecked.flatMap((message) => line("plain", "Not checked", message)),
  ];
  const tone = health.health === "healthy" ? "plain" : TONES[health.health];
  return [notice(tone, TITLES[health.health], element("dl", "problems", ...lines))];
}
