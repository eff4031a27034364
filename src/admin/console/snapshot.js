// How old and how complete the cluster-wide figures of a page are.

import { card, element, heading, notice } from "./dom.js";
import { clock, counted, roughDuration } from "./format.js";

/** @import { Snapshot } from "./api.js" */

/** @param {Snapshot} snapshot */
export function asOf(snapshot) {
  return `${gaps(snapshot).length > 0 ? "incomplete" : "whole cluster"}, at ${clock(snapshot.time_ms)}`;
}

/** @param {Snapshot} snapshot */
export function rateWindow({ rate_window_ms: ms }) {
  return ms === null ? "measuring" : `last ${roughDuration(ms)}`;
}

/**
 * One warning, or none if every broker has reported everything.
 * @param {Snapshot} snapshot
 */
export function warnings(snapshot) {
  const lines = gaps(snapshot).map((line) => element("div", "", line));
  return lines.length > 0 ? [notice("warn", "Figures may be missing", ...lines)] : [];
}

/**
 * The page of a topic, group or transaction that the snapshot does not have.
 * @param {string} page
 * @param {string} id
 * @param {string} message
 * @param {Snapshot} snapshot
 */
export function notFound(page, id, message, snapshot) {
  const content = card("Not found", asOf(snapshot), 12, element("p", "empty", message));
  return [heading(page, id), ...warnings(snapshot), content];
}

/** @param {Snapshot} snapshot */
function gaps({ brokers, offline_coordinators: offline }) {
  const lines = brokers
    .filter((it) => it.error !== null)
    .map(
      (it) => `Node ${it.id} ${it.responded ? "answered in part" : "did not answer"}: ${it.error}.`,
    );
  if (brokers.length === 0) {
    lines.push("No broker is known yet.");
  }
  if (offline > 0) {
    lines.push(`There is no leader for ${counted(offline, "coordinator partition")}.`);
  }
  return lines;
}
