// The plan of a command, the reassignments in progress, and the continuous balancer.

import { get } from "./api.js";
import {
  badge,
  bar,
  card,
  element,
  legendEntry,
  nameLink,
  notice,
  pagedTable,
  tile,
} from "./dom.js";
import {
  byteRate,
  bytes,
  count,
  counted,
  dateTime,
  percent,
  roughDuration,
  sentence,
} from "./format.js";
import { asOf, warnings } from "./snapshot.js";

/** @import { Cluster, Move, Plan, Query } from "./api.js" */
/** @import { Tone } from "./dom.js" */

/** @type {Record<Plan["state"] | "unknown", Tone>} */
const PLAN_TONES = {
  running: "info",
  stalled: "bad",
  abandoned: "warn",
  completed: "good",
  cancelled: "plain",
  failed: "bad",
  unknown: "warn",
};
/** @type {Record<string, string>} */
const REASONS = {
  abandoned:
    "Its command has stopped reporting. The running moves continue; repeat the command for the rest.",
  unknown: "Without a quorum leader the command cannot report, and no move begins or completes.",
};

/** @param {Query} query */
export async function movesPage(query) {
  const [list, cluster] = await Promise.all([get("cluster/moves", query), get("cluster")]);
  const isFrozen = cluster.quorum?.has_live_leader === false;
  const hasStall = list.items.some((it) => it.stall);
  const moves = pagedTable(list, "No partition is being reassigned.", [
    ["Topic", (it) => nameLink("topics", it.topic), "", "topic"],
    ["Partition", (it) => `${it.partition}`, "", "partition"],
    [
      "From",
      (it) => it.replicas.filter((id) => !it.adding.includes(id)).join(", "),
      "",
      "removing",
    ],
    ["To", (it) => it.replicas.filter((id) => !it.removing.includes(id)).join(", "), "", "adding"],
    ["Size", (it) => bytes(it.size_bytes), "number", "size_bytes"],
    ["Left to copy", (it) => bytes(it.remaining_bytes), "number", "remaining_bytes"],
    ["Progress", progress, "spaced"],
    ["State", state, "wrapped", "stall.reason"],
  ]);
  return [
    ...warnings(list.snapshot),
    ...(cluster.plan ? planCards(cluster.plan, isFrozen, hasStall) : []),
    balancerNotice(cluster),
    card("Moves in progress", asOf(list.snapshot), 12, moves),
  ];
}

/**
 * @param {Plan} plan
 * @param {boolean} isFrozen Whether the quorum has no leader.
 * @param {boolean} hasStall Whether a move is stalled, so that no estimate holds.
 */
function planCards(plan, isFrozen, hasStall) {
  const { moves, completed, skipped, running, copied_bytes: copied } = plan;
  const total = copied + plan.remaining_bytes;
  const hasEnded = ["completed", "cancelled", "failed"].includes(plan.state);
  const state = isFrozen && !hasEnded ? "unknown" : plan.state;
  const isActive = !hasEnded && state !== "abandoned";
  const parts = [
    { label: "completed", value: completed, color: "teal" },
    { label: "running", value: running, color: "blue" },
    { label: "skipped", value: skipped, color: "amber" },
  ];
  const shares = parts.map(({ label, value, color }) => ({
    share: value / moves,
    color,
    title: label,
  }));
  const legend = parts.map((it) =>
    legendEntry(it.color, it.label, element("b", "", count(it.value))),
  );
  const waiting = legendEntry(
    "track",
    isActive ? "queued" : "not started",
    element("b", "", count(plan.queued)),
  );
  const reason = REASONS[state] ?? (plan.reason && sentence(plan.reason));
  const summary = card(
    hasEnded ? "Last plan" : "Plan",
    `process ${plan.pid} on ${plan.host}; last report at ${dateTime(plan.updated_ms)}`,
    12,
    element(
      "p",
      "badges",
      badge(PLAN_TONES[state], state),
      element("code", "", `corelane ${plan.command}`),
    ),
    reason ? element("p", "", reason) : "",
    bar(shares),
    element("div", "legend", ...legend, waiting),
  );
  summary.classList.add("plan");
  const estimateMs = state === "running" && !hasStall ? plan.estimate_ms : null;
  const estimate = estimateMs === null ? "–" : roughDuration(estimateMs);
  const basis = isActive && hasStall ? "a move is stalled" : "estimated by the command";
  return [
    summary,
    tile("Moves completed", `${count(completed)} / ${count(moves)}`, "of the whole plan"),
    tile("Copied", bytes(copied), total > 0 ? `${percent(copied / total)} of ${bytes(total)}` : ""),
    tile("Left to copy", bytes(plan.remaining_bytes), "at the last report"),
    tile("Time left", estimate, basis),
    tile("Throttle", byteRate(plan.bytes_per_second), "for each broker"),
    tile(
      "Duration",
      roughDuration(Math.max(plan.updated_ms - plan.started_ms, 1000)),
      `from ${dateTime(plan.started_ms)}`,
    ),
  ];
}

/** @param {Move} move */
function progress({ size_bytes: size, remaining_bytes: remaining }) {
  return size && remaining !== null ? bar([{ share: 1 - remaining / size, color: "teal" }]) : "–";
}

/** @param {Move} move */
function state({ stall }) {
  return stall
    ? element("span", "", badge("bad", "stalled"), ` ${sentence(stall.message)}`)
    : badge("good", "copying");
}

/** @param {Cluster} cluster */
function balancerNotice({ balancer, quorum }) {
  if (balancer) {
    const { state, reason, queued_moves: queued, completed_moves: completed } = balancer;
    const counts = `${counted(queued, "move")} queued, ${count(completed)} completed.`;
    const tone = state === "blocked" || state === "paused" ? "warn" : "info";
    return notice(tone, `Balancer: ${state}`, reason ? `${sentence(reason)} ${counts}` : counts);
  }
  if (quorum?.state === "leader") {
    return notice("info", "Balancer: off", "Partitions move only on request.");
  }
  const node = quorum?.has_live_leader ? `, node ${quorum.leader}` : "";
  return notice("info", "Balancer", `Its state is in the console of the active controller${node}.`);
}
