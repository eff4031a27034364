// The reassignments in progress, and the continuous balancer.

import { get } from "./api.js";
import { badge, bar, card, element, nameLink, notice, pagedTable } from "./dom.js";
import { bytes, count, counted, sentence } from "./format.js";
import { asOf, warnings } from "./snapshot.js";

/** @import { Cluster, Move, Query } from "./api.js" */

/** @param {Query} query */
export async function movesPage(query) {
  const [list, cluster] = await Promise.all([get("cluster/moves", query), get("cluster")]);
  const moves = pagedTable(list, "No partition is being reassigned.", [
    ["Topic", (it) => nameLink("topics", it.topic)],
    ["Partition", (it) => `${it.partition}`],
    ["From", (it) => it.replicas.filter((id) => !it.adding.includes(id)).join(", ")],
    ["To", (it) => it.replicas.filter((id) => !it.removing.includes(id)).join(", ")],
    ["Size", (it) => bytes(it.size_bytes), "number"],
    ["Left to copy", (it) => bytes(it.remaining_bytes), "number"],
    ["Progress", progress, "spaced"],
    ["State", state, "wrapped"],
  ]);
  return [
    ...warnings(list.snapshot),
    balancerNotice(cluster),
    card("Moves", asOf(list.snapshot), 12, moves),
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
