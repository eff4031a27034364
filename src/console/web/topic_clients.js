// Who writes to and reads a topic, and which topics a client uses.

import { get } from "./api.js";
import { errorNotice } from "./configs.js";
import { card, clientLink, element, name, nameLink, table } from "./dom.js";
import { ago, byteRate } from "./format.js";

/** @import { Query, TopicClient } from "./api.js" */
/** @import { Column } from "./dom.js" */

/** @type {Column<TopicClient>[]} */
const COLUMNS = [
  ["Principal", (it) => name(it.principal), "", "principal"],
  ["Host", (it) => it.host, "muted", "host"],
  ["Writes", (it) => byteRate(it.in_bytes_per_second), "number", "in_bytes_per_second"],
  ["Last write", (it) => ago(it.since_write_ms), "number", "since_write_ms"],
  ["Reads", (it) => byteRate(it.out_bytes_per_second), "number", "out_bytes_per_second"],
  ["Last read", (it) => ago(it.since_read_ms), "number", "since_read_ms"],
];

/**
 * @param {string} topic
 * @param {Query} query
 */
export function topicClientsCard(topic, query) {
  /** @type {Column<TopicClient>} */
  const client = ["Client", (it) => clientLink(it.client_id), "", "client_id"];
  const empty = "No client has written to or read this topic since the brokers started.";
  return load("Writers and readers", empty, client, { topic }, query).catch(errorNotice);
}

/**
 * @param {string} client
 * @param {Query} query
 */
export function clientTopicsCard(client, query) {
  /** @type {Column<TopicClient>} */
  const topic = ["Topic", (it) => nameLink("topics", it.topic), "", "topic"];
  const empty = "It has used no topic since the brokers started.";
  return load("Topics", empty, topic, { client }, query).catch(errorNotice);
}

/**
 * @param {string} title
 * @param {string} empty
 * @param {Column<TopicClient>} first
 * @param {Query} selection
 * @param {Query} query
 */
async function load(title, empty, first, selection, query) {
  const list = await get("cluster/topic-clients", { ...selection, sort: query["sort-use"] ?? "" });
  const missing = list.brokers.filter((it) => it.error !== null);
  const gaps = missing.map((it) => `Node ${it.id} is missing: ${it.error}.`);
  if (list.incomplete) {
    gaps.push("The brokers have had no room for some clients.");
  }
  const none = gaps.length > 0 ? "None are known." : empty;
  const content = table(list, none, [first, ...COLUMNS], "sort-use");
  const notes = gaps.map((it) => element("div", "note gap", it));
  return card(title, "rates of the last 1 to 2 min", 12, content, ...notes);
}
