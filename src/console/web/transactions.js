// The list of open transactions, and the page of one.

import { get } from "./api.js";
import {
  badge,
  bar,
  brokerLink,
  card,
  element,
  heading,
  nameLink,
  pagedTable,
  table,
  tile,
} from "./dom.js";
import { clock, count, duration } from "./format.js";
import { groupColumns } from "./groups.js";
import { absence, asOf, notFound, warnings } from "./snapshot.js";

/** @import { Query, Transaction } from "./api.js" */
/** @import { Column } from "./dom.js" */

const EMPTY = "No open transactions";

/** @type {Column<Transaction>[]} */
const COLUMNS = [
  ["Transactional id", (it) => nameLink("transactions", it.id), "", "id"],
  ["State", state, "", "state"],
  ["Producer id", (it) => `${it.producer_id}`, "number", "producer_id"],
  ["Partitions", (it) => count(it.partitions), "number", "partitions"],
  ["Open for", (it) => duration(it.age_ms), "number", "age_ms"],
  ["Timeout", (it) => duration(it.timeout_ms), "number", "timeout_ms"],
  ["", (it) => bar([{ share: (it.age_ms ?? 0) / it.timeout_ms, color: "amber" }]), "gauge"],
];

/** @param {Query} query */
export async function transactionsPage(query) {
  const list = await get("cluster/transactions", query);
  const note = `${query.sort ? "" : "oldest first; "}${asOf(list.snapshot)}`;
  const all = pagedTable(list, absence(list.snapshot, EMPTY), COLUMNS);
  const cards = [card("Open transactions", note, 12, all)];
  // The shards' own reports need no connection and no permission.
  if (list.snapshot.brokers.every((it) => it.error !== null)) {
    const own = table(await get("transactions", query), `${EMPTY}.`, COLUMNS);
    cards.push(card("Coordinated by this node", "last second", 12, own));
  }
  return [...warnings(list.snapshot), ...cards];
}

/**
 * @param {string} id
 * @param {Query} query
 */
export async function transactionPage(id, query) {
  const found = await get("cluster/transaction", { ...query, id });
  if (!("transaction" in found)) {
    const message = "No coordinator reports an open transaction with this id. It may have ended.";
    return notFound("transactions", id, message, found);
  }
  const { transaction, groups, snapshot } = found;
  const at = `at ${clock(snapshot.time_ms)}`;
  const partitions = pagedTable(found.partitions, "No partitions.", [
    ["Topic", (it) => nameLink("topics", it.topic), "", "topic"],
    ["Partition", (it) => `${it.partition}`, "", "partition"],
    ["First offset", (it) => count(it.first_offset), "number", "first_offset"],
    ["Last stable offset", (it) => count(it.last_stable_offset), "number", "last_stable_offset"],
    ["End offset", (it) => count(it.high_watermark), "number", "high_watermark"],
    ["Records held back", (it) => count(it.held_records), "number", "held_records"],
  ]);
  const none = absence(found.snapshot, "No group waits for this transaction");
  const waiting = table(groups, none, groupColumns(groups), "sort-groups");
  return [
    heading("transactions", transaction.id, state(transaction)),
    ...warnings(snapshot),
    tile("Open for", duration(transaction.age_ms), at),
    tile("Timeout", duration(transaction.timeout_ms), timeLeft(transaction)),
    tile("Affected groups", count(groups.total), at),
    tile("Partitions", count(transaction.partitions), at),
    tile("Producer id", `${transaction.producer_id}`, `epoch ${transaction.producer_epoch}`),
    tile("Coordinator", brokerLink(transaction.coordinator, `Node ${transaction.coordinator}`), at),
    card("Affected groups", `lag in the blocked partitions, ${at}`, 12, waiting),
    card("Partitions", asOf(snapshot), 12, partitions),
    ...(transaction.state === "Ongoing" ? [abortCard(transaction)] : []),
  ];
}

/** @param {Transaction} transaction */
function timeLeft({ age_ms, timeout_ms, state }) {
  if (state !== "Ongoing") {
    return "it is already ending";
  }
  const leftMs = timeout_ms - (age_ms ?? 0);
  return leftMs > 0 ? `aborted in ${duration(leftMs)}` : "its abort is due";
}

/** @param {Transaction} transaction */
function abortCard({ id }) {
  // A client chooses the id, and shells differ in their quoting, so only a plain id is inserted.
  const isPlain = /^\w[\w./:@+-]*$/.test(id);
  const command = `corelane txn abort ${isPlain ? id : "-- TRANSACTIONAL_ID"}`;
  const effect =
    "If its producer is stuck, abort it. That discards its own records, releases the others and " +
    "fences the producer. Add --bootstrap-server unless this cluster is your default.";
  const note = isPlain ? "" : "insert the id, quoted for your shell";
  return card("End this transaction", note, 12, effect, element("pre", "command", command));
}

/** @param {Transaction} transaction */
function state({ age_ms, timeout_ms, state }) {
  return badge((age_ms ?? 0) > timeout_ms ? "bad" : "plain", state);
}
