// The local and remote parts of a tiered topic.

import { badge, card, element, notice, table } from "./dom.js";
import { bytes, count, counted, sentence } from "./format.js";

/** @import { ClusterPartition, ClusterTopic, CopyCause, Tiers } from "./api.js" */
/** @import { Tone } from "./dom.js" */

/** @type {Map<string, [tone: Tone, label: string]>} */
const CAUSES = new Map([
  ["store_unavailable", ["bad", "store unavailable"]],
  ["store_denied", ["bad", "store denies access"]],
  ["copy_failed", ["bad", "copy failed"]],
  ["metadata_unavailable", ["bad", "metadata topic unavailable"]],
  ["metadata_missing", ["bad", "remote segments not recorded"]],
  ["open_transaction", ["warn", "open transaction"]],
  ["replication", ["warn", "not replicated yet"]],
  ["quota", ["warn", "copy quota"]],
  ["queued", ["info", "queued"]],
  ["copying", ["info", "copying"]],
  ["configured", ["plain", "configured delay"]],
  ["disabled", ["plain", "copying disabled"]],
  ["restoring", ["info", "restoring"]],
]);

/** @param {string} cause */
function describe(cause) {
  return CAUSES.get(cause) ?? /** @type {[Tone, string]} */ (["plain", cause]);
}

/** @param {CopyCause} it */
const isFailure = (it) => describe(it.cause)[0] === "bad";

/**
 * The remote size for a list of topics, after any failure to copy.
 * @param {ClusterTopic} topic
 * @param {string} size
 */
export function remoteSize({ tiers }, size) {
  const failures = tiers?.causes.filter(isFailure).map((it) => badge(...describe(it.cause)));
  return failures ? element("span", "", ...failures, ` ${size}`) : "–";
}

/** @param {ClusterTopic} topic */
export function copyFailures({ tiers }) {
  return (tiers?.causes ?? []).filter(isFailure).map(({ cause, partitions, error }) => {
    const affected = counted(partitions, "partition");
    const [title, effect] =
      cause === "metadata_missing"
        ? ["Unreadable records", `Consumers of ${affected} stop at them. `]
        : ["Not copying", `The segments of ${affected} stay on the disks. `];
    return notice("bad", `${title}: ${describe(cause)[1]}`, effect, error ? sentence(error) : "");
  });
}

/**
 * No card unless the topic is tiered.
 * @param {ClusterTopic} topic
 * @param {ClusterPartition[]} partitions
 */
export function tierCards({ tiers }, partitions) {
  if (!tiers) {
    return [];
  }
  const items = partitions.flatMap((it) => (it.tiers ? [{ ...it, ...it.tiers }] : []));
  const content = table(
    { items },
    "No leader has reported its tiers.",
    [
      ["Partition", (it) => `${it.partition}`, "", "partition"],
      [
        "Remote offsets",
        (it) => range(it.start_offset, it.remote_end_offset),
        "number",
        "remote_end_offset",
      ],
      ["Remote segments", (it) => count(it.remote_segments), "number", "remote_segments"],
      ["Remote size", (it) => bytes(it.remote_bytes), "number", "remote_bytes"],
      [
        "Local offsets",
        (it) => range(it.local_start_offset, it.high_watermark),
        "number",
        "local_start_offset",
      ],
      ["Local size", (it) => bytes(it.size_bytes), "number", "size_bytes"],
      ["Copy lag", (it) => bytes(it.copy_lag_bytes), "number", "copy_lag_bytes"],
      ["Cause", causeBadge, "spaced", "cause"],
    ],
    "sort-tiers",
  );
  const note = `${bytes(tiers.remote_bytes)} remote, ${bytes(tiers.copy_lag_bytes)} to copy`;
  return [card("Tiers", note, 12, content)];
}

/** @param {Tiers} tiers */
function causeBadge({ cause, copy_lag_bytes: lag }) {
  if (cause) {
    return badge(...describe(cause));
  }
  return lag === null ? "–" : badge("good", "up to date");
}

/**
 * @param {number | null} start
 * @param {number | null} end Exclusive.
 */
function range(start, end) {
  return start !== null && end !== null && start < end ? `${count(start)}–${count(end - 1)}` : "–";
}
