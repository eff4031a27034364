// The form of a search. Its fields are the parameters of the page's address.

import { element } from "./dom.js";
import { fragment, load } from "./route.js";

/** @import { Query } from "./api.js" */

/** @type {[name: string, label: string, placeholder: string][]} */
const TEXTS = [
  ["key", "Key", "contains"],
  ["value", "Value", "contains"],
  ["header", "Header", "name, or name=text"],
  ["from", "From", "15m, 2026-01-31 08:00"],
  ["until", "Until", "the end"],
  ["partitions", "Partitions", "all, or 0, 3"],
];

/** @type {[name: string, label: string][]} */
const SWITCHES = [
  ["exact", "Whole text"],
  ["ignore_case", "Ignore case"],
  ["unordered", "Timestamps are far out of order"],
];

/** @type {Record<string, number>} */
const UNIT_MS = { s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };
const DATE = /^(\d{4}-\d\d-\d\d)(?:[ T](\d\d:\d\d(?::\d\d(?:\.\d+)?)?)(Z|[+-]\d\d:\d\d)?)?$/;

/**
 * @param {string} topic
 * @param {Query} query
 */
export function searchForm(topic, query) {
  const texts = TEXTS.map(([name, label, placeholder]) => {
    const properties = { name, placeholder, value: query[name] ?? "", spellcheck: false };
    return element("label", "field", label, Object.assign(element("input", ""), properties));
  });
  const switches = SWITCHES.map(([name, label]) => {
    const properties = { name, type: "checkbox", value: "true", checked: query[name] === "true" };
    return element("label", "switch", Object.assign(element("input", ""), properties), label);
  });
  const tail = element("button", "", "Live tail");
  const actions = element("div", "actions", element("button", "primary", "Search"), tail);
  const form = element("form", "search", ...texts, element("div", "options", ...switches, actions));
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    const fields = [...new FormData(form)].map(([name, value]) => [name, `${value}`]);
    const mode = event.submitter === tail ? { tail: "true", from: "", until: "" } : {};
    load(fragment("topics", topic, { tab: "search", ...Object.fromEntries(fields), ...mode }));
  });
  return form;
}

/**
 * The parameters of the search's first request. Throws a RangeError for an invalid time.
 * @param {Query} query
 * @returns {Query}
 */
export function searchParameters({ tab: _, from = "", until = "", ...others }) {
  return { ...others, from_ms: epochMs(from.trim()), until_ms: epochMs(until.trim()) };
}

/** @param {string} text An age, or a date and time, which are local unless they have a zone. */
function epochMs(text) {
  if (text === "" || /^\d{12,15}$/.test(text)) {
    return text;
  }
  const [, amount, unit = ""] = /^(\d{1,9}) ?([smhd])$/.exec(text) ?? [];
  const [, date = "", time = "00:00", zone = ""] = DATE.exec(text) ?? [];
  // Date.parse would turn 30 February into a day of March.
  const isDate = new Date(date).toJSON()?.startsWith(date);
  const ms = isDate
    ? Date.parse(`${date}T${time}${zone}`)
    : Date.now() - Number(amount) * (UNIT_MS[unit] ?? 0);
  if (Number.isNaN(ms)) {
    throw new RangeError(`“${text}” is no time: write an age, such as 15m, or 2026-01-31 08:00`);
  }
  return `${Math.max(ms, 0)}`;
}
