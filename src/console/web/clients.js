// What the clients of the whole cluster have recently done.

import { get } from "./api.js";
import { badge, card, element, link, name, notice, table } from "./dom.js";
import { byteRate, count, duration, percent, rate, roughDuration, seconds } from "./format.js";
import { withParams } from "./route.js";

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

/** @type {[sort: string, title: string, cell: (client: Client) => Child][]} */
const FIGURES = [
  ["requests", "Requests", requests],
  ["bytes-in", "In", (it) => byteRate(Math.ceil(it.in_bytes_per_second))],
  ["bytes-out", "Out", (it) => byteRate(Math.ceil(it.out_bytes_per_second))],
  ["records", "Records", (it) => rate(it.records_per_second || null)],
  ["records-per-batch", "Records per batch", (it) => it.records_per_batch?.toFixed(1) ?? "–"],
  ["connections", "New connections", (it) => count(it.new_connections)],
  ["producer-ids", "New producer ids", (it) => count(it.new_producer_ids)],
  ["errors", "Errors", errors],
  ["throttled", "Throttled", throttled],
  ["cross-rack", "Across racks", (it) => byteRate(it.cross_rack_bytes_per_second || null)],
  ["unknown-rack", "Rack unknown", (it) => byteRate(it.unknown_rack_bytes_per_second || null)],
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
    choices("Group by", "by", GROUPINGS, query),
    choices("Window", "window", WINDOWS, query),
  );
  const note = `${missing.length > 0 ? "incomplete" : scope}, last ${span}`;
  return [
    ...(missing.length > 0 ? [notice("warn", "Figures are incomplete", ...lines)] : []),
    card(["Clients", note], controls, 12, element("div", "clients", clients(list, query))),
  ];
}

/**
 * @param {string} label
 * @param {string} key
 * @param {Record<string, string>} titles
 * @param {Query} query
 */
function choices(label, key, titles, query) {
  const links = Object.entries(titles).map(([value, title]) =>
    choice(key, value, title, query[key] ?? ""),
  );
  return element("nav", "", element("b", "", label), ...links);
}

/**
 * A link that sets one parameter.
 * @param {string} key
 * @param {string} value
 * @param {string} title
 * @param {string} current
 */
function choice(key, value, title, current) {
  const ariaCurrent = value === current ? "true" : null;
  return Object.assign(link(withParams({ [key]: value }), title), { ariaCurrent });
}

/**
 * @param {Clients} list
 * @param {Query} query
 */
function clients(list, { by, sort = "requests" }) {
  const shown = NAMES.filter(([it]) => !by || by.split(",").includes(it));
  /** @type {Column<Client>[]} */
  const names = shown.map(([, title, key], index) =>
    index === 0
      ? [choice("sort", "name", title, sort), (it) => stacked(nameOf(it, key), software(it))]
      : [title, (it) => nameOf(it, key)],
  );
  /** @type {Column<Client>[]} */
  const figures = FIGURES.map(([value, title, cell]) => [
    choice("sort", value, title, sort),
    cell,
    "number",
  ]);
  return table(list, "No clients are known for this time.", [...names, ...figures]);
}

/**
 * @param {Client} client
 * @param {"principal" | "client_id" | "host"} key
 */
function nameOf(client, key) {
  const text = client[key];
  const example = client.example_id ? `Example id: ${client.example_id}\n` : "";
  const facts = `${example}Brokers: ${client.brokers.join(", ")}`;
  if (!text) {
    return Object.assign(badge("plain", text === null ? "other" : "no id"), { title: facts });
  }
  return name(text, `${text}\n${facts}`);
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
