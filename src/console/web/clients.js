// What the clients of the whole cluster have recently done, and the page of one.

import { get } from "./api.js";
import {
  badge,
  brokerLink,
  card,
  choices,
  clientLink,
  element,
  heading,
  link,
  name,
  notice,
  table,
} from "./dom.js";
import { byteRate, count, duration, percent, rate, roughDuration, seconds } from "./format.js";
import { groupColumns } from "./groups.js";
import { fragment } from "./route.js";
import { absence } from "./snapshot.js";
import { clientTopicsCard } from "./topic_clients.js";

/** @import { Client, Clients, Query } from "./api.js" */
/** @import { Child, Column } from "./dom.js" */

/** The values of the parameters `by` and `window`, with their titles. The default is empty. */
const GROUPINGS = { "": "All names", principal: "Principal", "client-id": "Id", host: "Host" };
const WINDOWS = { "10s": "10 s", "": "1 min", "15m": "15 min", all: "Since start" };

/** @type {[by: string, title: string, key: "principal" | "client_id" | "host"][]} */
const NAMES = [
  ["client-id", "Client id", "client_id"],
  ["principal", "Principal", "principal"],
  ["host", "Host", "host"],
];

/** @type {Column<Client>[]} */
const FIGURES = [
  ["Requests", requests, "number", "requests_per_second"],
  ["In", (it) => byteRate(Math.ceil(it.in_bytes_per_second)), "number", "in_bytes_per_second"],
  ["Out", (it) => byteRate(Math.ceil(it.out_bytes_per_second)), "number", "out_bytes_per_second"],
  ["Records", (it) => rate(it.records_per_second || null), "number", "records_per_second"],
  [
    "Records per batch",
    (it) => it.records_per_batch?.toFixed(1) ?? "–",
    "number ascending",
    "records_per_batch",
  ],
  ["New connections", (it) => count(it.new_connections), "number", "new_connections"],
  ["New producer ids", (it) => count(it.new_producer_ids), "number", "new_producer_ids"],
  ["Errors", errors, "number", "errors_per_second"],
  ["Throttled", throttled, "number", "throttled_ms"],
];

/** @type {Column<Client>[]} */
const RACKS = [
  [
    "Across racks",
    (it) => byteRate(it.cross_rack_bytes_per_second || null),
    "number",
    "cross_rack_bytes_per_second",
  ],
  [
    "Rack unknown",
    (it) => byteRate(it.unknown_rack_bytes_per_second || null),
    "number",
    "unknown_rack_bytes_per_second",
  ],
];

/** @param {Query} query */
export async function clientsPage(query) {
  const list = await get("clients", query);
  const missing = list.brokers.filter((it) => it.error !== null);
  const lines = missing.map((it) => element("div", "", `Node ${it.id} is missing: ${it.error}.`));
  const scope = query.broker ? `node ${query.broker}` : "whole cluster";
  const span = (list.window_ms <= 120_000 ? seconds : roughDuration)(list.window_ms);
  const controls = element(
    "div",
    "choices",
    choices("Group by", "by", GROUPINGS),
    choices("Window", "window", WINDOWS),
  );
  const note = `${missing.length > 0 ? "incomplete" : scope}, last ${span}`;
  return [
    ...(missing.length > 0 ? [notice("warn", "Figures are incomplete", ...lines)] : []),
    card(["Clients", note], controls, 12, element("div", "clients", clients(list, query))),
  ];
}

/**
 * @param {string} id It stands for all ids that differ from it only in their numbers.
 * @param {Query} query
 */
export async function clientPage(id, query) {
  const [activity, topics, groups] = await Promise.all([
    clientsPage({ ...query, id }),
    clientTopicsCard(id, query),
    get("cluster/groups", { client: id, sort: query["sort-groups"] ?? "" }),
  ]);
  const none = absence(groups.snapshot, "It is a member of no group");
  const memberships = table(groups, none, groupColumns(groups), "sort-groups");
  const note = /[\d*]/.test(id) ? "with the ids that differ only in their numbers" : "";
  return [heading("clients", id, note), ...activity, topics, card("Groups", "", 12, memberships)];
}

/**
 * @param {Clients} list
 * @param {Query} query
 */
function clients(list, { by }) {
  const shown = NAMES.filter(([it]) => !by || by.split(",").includes(it));
  /** @type {Column<Client>[]} */
  const names = shown.map(([, title, key], index) => [
    title,
    (it) => (index === 0 ? stacked(nameOf(it, key), software(it)) : nameOf(it, key)),
    "",
    key,
  ]);
  /** @param {Client} client */
  const brokers = (client) =>
    element("span", "links", ...client.brokers.map((id) => brokerLink(id)));
  /** @type {Column<Client>[]} */
  const columns = [...names, ["Brokers", brokers, "", "brokers"], ...FIGURES];
  if (list.items.some((it) => it.cross_rack_bytes + it.unknown_rack_bytes > 0)) {
    columns.push(...RACKS);
  }
  return table(list, "No clients are known for this time.", columns, "sort");
}

/**
 * @param {Client} client
 * @param {"principal" | "client_id" | "host"} key
 */
function nameOf(client, key) {
  const text = client[key];
  const title = client.example_id ? `Example id: ${client.example_id}` : "";
  if (text === null) {
    return Object.assign(badge("plain", "other"), { title });
  }
  const filtered = () => link(fragment("clients", undefined, { filter: text }), name(text));
  return Object.assign(key === "client_id" ? clientLink(text) : filtered(), { title });
}

/** @param {Client} client */
function software(client) {
  return name(client.software.join(", "));
}

/** @param {Client} client */
function requests(client) {
  return stacked(rate(client.requests_per_second), breakdown(client.apis, client.requests));
}

/** @param {Client} client */
function errors(client) {
  return stacked(count(client.errors), breakdown(client.error_codes, client.errors));
}

/** @param {Client} client */
function throttled({ throttled_ms: ms }) {
  return ms > 0 ? badge("warn", duration(ms)) : "–";
}

/**
 * The largest part, with all of them in its tooltip.
 * @param {Record<string, number>} parts
 * @param {number} total
 */
function breakdown(parts, total) {
  const sorted = Object.entries(parts).toSorted((one, other) => other[1] - one[1]);
  const all = sorted.map(([key, value]) => `${key}: ${count(value)}`).join("\n");
  return sorted[0] ? name(`${sorted[0][0]} ${percent(sorted[0][1] / total)}`, all) : "";
}

/**
 * @param {Child} main
 * @param {Child} note
 */
function stacked(main, note) {
  return element("div", "", main, element("div", "note", note));
}
