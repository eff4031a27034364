// The records of one partition.

import { get, StatusError } from "./api.js";
import { badge, card, element, link, table } from "./dom.js";
import { bytes, clock, count, sentence, timestamp } from "./format.js";
import { expandButton, headers, payload, transactionMark } from "./payload.js";
import { load, withParams } from "./route.js";

/** @import { Query, RecordPage, TopicRecord } from "./api.js" */
/** @import { Child } from "./dom.js" */
/** @typedef {{offsets: string, reason: string}} Gap */

const PAGE_RECORDS = 50;
const GAP = "transaction marker, or removed by compaction";

/**
 * @param {string} id
 * @param {Query} query
 */
export async function recordsCard(id, query) {
  try {
    return pageCard(await get("cluster/records", { ...query, id }), query);
  } catch (error) {
    // Unless browsing is forbidden, another partition or offset may be readable.
    if (!(error instanceof StatusError) || error.status === 403) {
      throw error;
    }
    const reason = element("p", "empty", sentence(error.message));
    return card("Records", badge("warn", "Not available"), 12, controls(null, query), reason);
  }
}

/**
 * @param {RecordPage} page
 * @param {Query} query
 */
function pageCard(page, query) {
  /** @param {TopicRecord | Gap} row */
  const offset = (row) =>
    "reason" in row
      ? element("span", "muted", row.offsets)
      : element(
          "span",
          "badges",
          count(row.offset),
          transactionMark(row, row.offset >= page.last_stable_offset),
        );
  /** @type {(render: (it: TopicRecord) => Child) => (row: TopicRecord | Gap) => Child} */
  const cell = (render) => (row) => ("reason" in row ? "" : render(row));
  const records = table({ items: withGaps(page) }, "No records at this offset.", [
    ["Offset", offset],
    ["Timestamp", cell((it) => timestamp(it.timestamp_ms)), "muted"],
    ["Key", cell((it) => payload(it.key)), "wrapped"],
    [
      "Value",
      (it) => ("reason" in it ? element("i", "muted", it.reason) : payload(it.value)),
      "wrapped half",
    ],
    ["Headers", cell(headers), "wrapped"],
    ["Value size", cell((it) => bytes(it.value?.size_bytes)), "number"],
  ]);
  const bounds = `start offset ${count(page.start_offset)}, end offset ${count(page.high_watermark)}`;
  return card("Records", `${bounds}, at ${clock(Date.now())}`, 12, controls(page, query), records);
}

/**
 * The records, and between them the ranges of offsets that have none.
 * @param {RecordPage} page
 */
function withGaps({ items, offset, next_offset }) {
  const rows = /** @type {(TopicRecord | Gap)[]} */ ([]);
  let next = offset;
  /** @type {(end: number, reason: string) => void} */
  const skipTo = (end, reason) => {
    if (next < end) {
      rows.push({ offsets: count(next) + (end - next > 1 ? `–${count(end - 1)}` : ""), reason });
    }
    next = end;
  };
  for (const it of items) {
    skipTo(it.offset, GAP);
    if (it.unreadable) {
      skipTo(it.unreadable.last_offset + 1, `too large or malformed: ${it.unreadable.reason}`);
    } else {
      rows.push(it);
      next += 1;
    }
  }
  skipTo(next_offset, GAP);
  return rows;
}

/**
 * @param {RecordPage | null} page Null if it could not be loaded.
 * @param {Query} query
 */
function controls(page, query) {
  const numeric = { type: "number", min: "0" };
  const partition = Object.assign(element("input", ""), numeric, {
    max: page ? `${page.partitions - 1}` : "",
    value: query.partition ?? "0",
  });
  const offset = Object.assign(element("input", ""), numeric, {
    placeholder: "newest",
    value: query.offset ?? "",
  });
  /** @type {[string, boolean, number | ""][]} */
  const steps = page
    ? [
        ["Oldest", page.offset > page.start_offset, page.start_offset],
        ["Older", page.offset > page.start_offset, Math.max(page.offset - PAGE_RECORDS, 0)],
        ["Newer", page.next_offset < page.high_watermark, page.next_offset],
        ["Newest", query.offset !== undefined, ""],
      ]
    : [];
  const links = steps.map(([text, isPossible, to]) =>
    isPossible ? link(withParams({ offset: `${to}` }), text) : element("span", "", text),
  );
  const form = element(
    "form",
    "controls",
    element("label", "", "Partition", partition),
    element("label", "", "From offset", offset),
    element("button", "", "Load"),
    expandButton(),
    element("div", "pager", ...links),
  );
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    load(withParams({ partition: partition.value, offset: offset.value }));
  });
  return form;
}
