// The list of groups, and the page of one group.

import { get } from "./api.js";
import {
  badge,
  bar,
  brokerLink,
  card,
  clientLink,
  element,
  heading,
  link,
  name,
  nameLink,
  notice,
  pagedTable,
  table,
  tile,
} from "./dom.js";
import { clock, count, counted } from "./format.js";
import { fragment } from "./route.js";
import { absence, asOf, notFound, warnings } from "./snapshot.js";

/** @import { Cause, ClusterGroup, Finding, Group, GroupPartition } from "./api.js" */
/** @import { List, Member, Query } from "./api.js" */
/** @import { Column, Tone } from "./dom.js" */

/** The most topics or members in one cell. */
const LISTED_MAX = 3;

/** @type {Record<Cause, [Tone, string]>} */
const CAUSES = {
  open_transaction: ["bad", "Blocked by a transaction"],
  unavailable: ["warn", "Offsets unavailable"],
  out_of_range: ["bad", "Offset out of range"],
  rebalancing: ["warn", "Rebalancing"],
  no_members: ["plain", "No members"],
  unassigned: ["warn", "Unassigned"],
  no_commit: ["warn", "No commit"],
  transaction_ahead: ["warn", "Transaction ahead"],
};

/** @param {Query} query */
export async function groupsPage(query) {
  const list = await get("cluster/groups", query);
  const groups = pagedTable(list, absence(list.snapshot, "No groups"), groupColumns(list));
  const scope = query.broker ? `coordinated by node ${query.broker}; ` : "";
  const cards = [
    card(
      "Groups",
      `${scope}${query.sort ? "" : "blocked first, then by lag; "}${asOf(list.snapshot)}`,
      12,
      groups,
    ),
  ];
  // The shards' own reports need no connection and no permission.
  if (list.snapshot.brokers.every((it) => it.error !== null)) {
    const own = await get("groups", query);
    const note = "lag of committed partitions, last second";
    cards.push(
      card("Coordinated by this node", note, 12, table(own, "No groups.", groupColumns(own))),
    );
  }
  return [...warnings(list.snapshot), ...cards];
}

/**
 * @param {string} id
 * @param {Query} query
 */
export async function groupPage(id, query) {
  const found = await get("cluster/group", { ...query, id });
  if (!("group" in found)) {
    return notFound("groups", id, "No coordinator reports this group.", found);
  }
  const { group, members, partitions, snapshot } = found;
  const at = `at ${clock(snapshot.time_ms)}`;
  return [
    heading("groups", group.id, state(group), diagnosis(group)),
    ...warnings(snapshot),
    ...(group.error ? [notice("warn", "Not fully described", `${group.error}.`)] : []),
    ...group.findings.filter((it) => !it.routine).map(findingNotice),
    tile("Lag", lagText(group), `records, ${at}`),
    tile("Members", count(group.members), at),
    tile("Partitions", count(group.partitions), "assigned or committed"),
    tile("Type", group.type, "group protocol"),
    tile("Assignor", name(group.assignor || "–"), "distributes the partitions"),
    tile("Coordinator", brokerLink(group.coordinator, `Node ${group.coordinator}`), at),
    card("Members", at, 12, memberTable(members)),
    card("Partitions", asOf(snapshot), 12, partitionTable(partitions, group)),
  ];
}

/**
 * @param {List<Group | ClusterGroup>} list
 * @param {boolean} [isBrief]
 * @returns {Column<Group | ClusterGroup>[]}
 */
export function groupColumns(list, isBrief = false) {
  const lagMax = Math.max(...list.items.map((it) => it.known_lag ?? 0));
  /** @type {Column<Group>[]} */
  const details = [
    ["Type", (it) => it.type, "", "type"],
    ["Topics", (it) => topicLinks(it.topics), "", "topics"],
    ["Partitions", (it) => count(it.partitions), "number", "partitions"],
  ];
  return [
    ["Group", (it) => nameLink("groups", it.id), "", "id"],
    [
      "State",
      (it) => element("span", "badges", state(it), "findings" in it ? diagnosis(it) : ""),
      "",
      "state",
    ],
    ...(isBrief ? [] : details),
    ["Members", (it) => count(it.members), "number", "members"],
    ["Lag", lagText, "number", "known_lag"],
    ["", (it) => bar([{ share: (it.known_lag ?? 0) / lagMax, color: "amber" }]), "gauge"],
  ];
}

/** @param {string[]} topics The API lists the first 20. */
function topicLinks(topics) {
  const links = topics.slice(0, LISTED_MAX).map((it) => element("div", "", nameLink("topics", it)));
  return element("div", "", ...links, topics.length > LISTED_MAX ? "and more" : "");
}

/** @param {Group} group */
function state({ state }) {
  const isIdle = state === "Empty" || state === "Dead";
  return badge(state === "Stable" ? "good" : isIdle ? "plain" : "warn", state);
}

/**
 * The main cause of the lag, unless the state already says it.
 * @param {ClusterGroup} group
 */
function diagnosis({ findings, error }) {
  if (error) {
    return Object.assign(badge("warn", "Not fully described"), { title: error });
  }
  const main = findings.find(
    (it) => !it.routine && !["no_members", "rebalancing"].includes(it.cause),
  );
  return main ? Object.assign(badge(...CAUSES[main.cause]), { title: main.message }) : "";
}

/** @param {Finding} finding */
function findingNotice({ cause, message, transaction }) {
  const more =
    transaction === null ? "" : link(fragment("transactions", transaction), "Show the transaction");
  return notice(...CAUSES[cause], element("bdi", "", message), " ", more);
}

/** @param {Group} group */
function lagText({ lag, known_lag: known }) {
  return lag !== null ? count(lag) : known ? `≥ ${count(known)}` : "unknown";
}

/** @param {List<Member>} list */
function memberTable(list) {
  return table(
    list,
    "No members.",
    [
      ["Client", (it) => clientLink(it.client_id), "", "client_id"],
      ["Member id", (it) => element("bdi", "", it.id), "muted wrapped", "id"],
      ["Instance id", (it) => name(it.instance_id ?? "–"), "muted", "instance_id"],
      ["Host", (it) => it.host, "muted", "host"],
      ["Assignment", assignment, "wrapped", "-partitions"],
      ["Lag", (it) => count(it.lag), "number", "lag"],
    ],
    "sort-members",
  );
}

/** @param {Member} member */
function assignment({ assignment, partitions }) {
  const topics = assignment.map((it) =>
    element("div", "", nameLink("topics", it.topic), ` ${it.partitions.join(", ")}`),
  );
  const omitted = assignment.reduce((rest, it) => rest - it.partitions.length, partitions);
  const rest = omitted > 0 ? `and ${counted(omitted, "more partition")}` : "";
  return partitions === 0 ? "none" : element("div", "", ...topics, rest);
}

/**
 * @param {List<GroupPartition>} list
 * @param {ClusterGroup} group
 */
function partitionTable(list, { type, findings }) {
  /** @param {GroupPartition} partition */
  const cause = ({ cause, second_cause, transaction }) => {
    const labels = [cause, second_cause]
      .filter((it) => it !== null)
      .map((cause) => {
        const finding = findings.find((it) => it.cause === cause && it.transaction === transaction);
        return finding?.routine ? badge("plain", "In a transaction") : badge(...CAUSES[cause]);
      });
    return element(
      "span",
      "badges",
      ...labels,
      transaction === null ? "" : nameLink("transactions", transaction),
    );
  };
  /** @param {GroupPartition} partition */
  const owners = ({ members }) => {
    const links = members.slice(0, LISTED_MAX).map((it) =>
      Object.assign(element("div", "", it.client_id ? clientLink(it.client_id) : name(it.id)), {
        title: it.id,
      }),
    );
    return members.length === 0
      ? "–"
      : element("div", "", ...links, members.length > LISTED_MAX ? "and more" : "");
  };
  return pagedTable(list, "No partitions.", [
    ["Topic", (it) => nameLink("topics", it.topic), "", "topic"],
    ["Partition", (it) => `${it.partition}`, "", "partition"],
    ["Assigned to", owners, "", "members.0.client_id"],
    [
      type === "share" ? "Start offset" : "Committed",
      (it) => count(it.committed_offset),
      "number",
      "committed_offset",
    ],
    ["Last stable offset", (it) => count(it.last_stable_offset), "number", "last_stable_offset"],
    ["End offset", (it) => count(it.high_watermark), "number", "high_watermark"],
    ["Lag", (it) => element("b", "", it.lag === null ? "unknown" : count(it.lag)), "number", "lag"],
    ["Cause", cause, "spaced", "cause"],
  ]);
}
