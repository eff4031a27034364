// The records of one partition.

import { get } from "./api.js";
import { badge, card, element, link, table } from "./dom.js";
import { bytes, clock, count, dateTime } from "./format.js";
import { withParams } from "./route.js";

/** @import { Payload, Query, RecordPage, TopicRecord } from "./api.js" */

const PAGE_RECORDS = 50;
/** Longer text is collapsed. */
const PREVIEW_LENGTH = 80;

/**
 * @param {string} id
 * @param {Query} query
 */
export async function recordsCard(id, query) {
  const page = await get("cluster/records", { ...query, id });
  /** @param {TopicRecord} record */
  const offset = ({ offset, aborted }) => {
    const unstable = offset >= page.last_stable_offset ? badge("warn", "not stable") : "";
    return element("span", "badges", count(offset), aborted ? badge("bad", "aborted") : unstable);
  };
  const records = table(page, "No records at this offset.", [
    ["Offset", offset],
    ["Timestamp", (it) => dateTime(it.timestamp_ms), "muted"],
    ["Key", (it) => payload(it.key), "wrapped"],
    ["Value", (it) => payload(it.value), "wrapped half"],
    ["Headers", headers, "wrapped"],
    ["Value size", (it) => bytes(it.value?.size_bytes), "number"],
  ]);
  const bounds = `start offset ${count(page.start_offset)}, high watermark ${count(page.high_watermark)}`;
  return card("Records", `${bounds}, at ${clock(Date.now())}`, 12, controls(page, query), records);
}

/**
 * @param {RecordPage} page
 * @param {Query} query
 */
function controls(page, query) {
  const numeric = { type: "number", min: "0" };
  const partition = Object.assign(element("input", ""), numeric, {
    max: `${page.partitions - 1}`,
    value: query.partition ?? "0",
  });
  const offset = Object.assign(element("input", ""), numeric, {
    placeholder: "newest",
    value: query.offset ?? "",
  });
  /** @type {[string, boolean, number | ""][]} */
  const steps = [
    ["Oldest", page.offset > page.start_offset, page.start_offset],
    ["Older", page.offset > page.start_offset, Math.max(page.offset - PAGE_RECORDS, 0)],
    ["Newer", page.next_offset < page.high_watermark, page.next_offset],
    ["Newest", query.offset !== undefined, ""],
  ];
  const links = steps.map(([text, isPossible, to]) =>
    isPossible ? link(withParams({ offset: `${to}` }), text) : element("span", "", text),
  );
  const form = element(
    "form",
    "controls",
    element("label", "", "Partition", partition),
    element("label", "", "From offset", offset),
    element("button", "", "Load"),
    element("div", "pager", ...links),
  );
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    // Assigning an unchanged fragment would not reload the records.
    history.pushState(
      null,
      "",
      `#${withParams({ partition: partition.value, offset: offset.value })}`,
    );
    dispatchEvent(new HashChangeEvent("hashchange"));
  });
  return form;
}

/** @param {TopicRecord} record */
function headers({ headers: { items, total } }) {
  const each = items.map((it) => element("div", "", payload(it.key), ": ", payload(it.value)));
  return element(
    "div",
    "",
    ...each,
    total > items.length ? `and ${count(total - items.length)} more` : "",
  );
}

/** @param {Payload | null} content */
function payload(content) {
  if (content === null) {
    return element("span", "muted", "null");
  }
  const isHex = content.encoding === "hex";
  const text = isHex ? content.text.replace(/..(?!$)/g, "$& ") : content.text;
  const label = isHex ? [badge("plain", "hex"), " "] : [];
  if (text.length <= PREVIEW_LENGTH) {
    return element("span", "", ...label, element("code", "", text));
  }
  const summary = element(
    "summary",
    "",
    ...label,
    element("code", "", `${text.slice(0, PREVIEW_LENGTH)}…`),
  );
  const note = content.truncated
    ? badge("warn", `truncated from ${bytes(content.size_bytes)}`)
    : "";
  return element("details", "", summary, element("pre", "", text), note);
}
