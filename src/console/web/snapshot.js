// How old and how complete the cluster-wide figures of a page are.

import { latestSnapshot } from "./api.js";
import { card, element, heading, notice } from "./dom.js";
import { clock, counted, roughDuration } from "./format.js";

/** @import { Cluster, Missing, NodeInfo, Snapshot } from "./api.js" */

/** Some pages load no snapshot, so the latest one can be out of date. */
const SNAPSHOT_AGE_MAX_MS = 30_000;

/**
 * The brokers that do not respond although the metadata does not have them as fenced.
 * @param {NodeInfo} node
 * @param {Cluster} cluster
 */
export function unreachableBrokers(node, { brokers }) {
  const ageMs = node.time_ms - (latestSnapshot?.time_ms ?? 0);
  const ids = ageMs < SNAPSHOT_AGE_MAX_MS ? latestSnapshot?.unreachable : [];
  return brokers.filter((it) => it.state !== "fenced" && ids?.includes(it.id));
}

/** @param {Snapshot} snapshot */
export function isComplete(snapshot) {
  return gaps(snapshot).length === 0;
}

/** @param {Snapshot} snapshot */
export function asOf(snapshot) {
  return `${isComplete(snapshot) ? "whole cluster" : "incomplete"}, at ${clock(snapshot.time_ms)}`;
}

/**
 * The text of an empty list. A broker that has not answered may have the missing items.
 * @param {Snapshot} snapshot
 * @param {string} claim
 */
export function absence(snapshot, claim) {
  return isComplete(snapshot) ? `${claim}.` : `${claim}, as far as the brokers have answered.`;
}

/** @param {Snapshot} snapshot */
export function rateWindow({ rate_window_ms: ms }) {
  return ms === null ? "no rate yet" : `last ${roughDuration(ms)}`;
}

/**
 * One warning, or none if every broker has reported everything.
 * @param {Snapshot} snapshot
 */
export function warnings(snapshot) {
  const lines = gaps(snapshot).map((line) => element("div", "", line));
  const { length } = snapshot.unreachable;
  if (length > 0) {
    return [
      notice("bad", `${counted(length, "broker")} unreachable: figures are incomplete`, ...lines),
    ];
  }
  return lines.length > 0 ? [notice("warn", "Figures may be missing", ...lines)] : [];
}

/**
 * The page of a topic, group or transaction that the snapshot does not have.
 * @param {string} page
 * @param {string} id
 * @param {string} message
 * @param {Missing} missing
 */
export function notFound(page, id, message, { snapshot, coordinator }) {
  const broker = snapshot.brokers.find((it) => it.id === coordinator);
  let reason = coordinator === -1 ? "Its coordinator partition has no leader" : "";
  if (broker?.error) {
    const failure = broker.responded ? "answered only in part" : "does not answer";
    reason = `Its coordinator, node ${broker.id}, ${failure}`;
  }
  const text = element("p", "empty", reason ? `${reason}, so it may still exist.` : message);
  const content = card(reason ? "State unknown" : "Not found", asOf(snapshot), 12, text);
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
