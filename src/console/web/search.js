// A search through the partitions of a topic, and the live tail.

import { get, StatusError } from "./api.js";
import { badge, card, element, link, tableHead, tableRow } from "./dom.js";
import { bytes, count, counted, sentence, timestamp } from "./format.js";
import { expandButton, headers, payload, transactionMark } from "./payload.js";
import { fragment } from "./route.js";
import { searchForm, searchParameters } from "./search_form.js";

/** @import { FoundRecord, Query, SearchPage } from "./api.js" */
/** @import { Column, Tone } from "./dom.js" */

/** A run pauses after this many matches, bytes or milliseconds, until the user continues it. */
const RUN_MATCHES = 50;
const RUN_BYTES = 1 << 30;
const RUN_MS = 30_000;
const TAIL_MS = 600_000;
const TAIL_INTERVAL_MS = 1000;
/** A step can wait for those of other searches, and then for a broker that hangs. */
const STEP_TIMEOUT_MS = 20_000;
const LISTED_PARTITIONS_MAX = 10;
const ROWS_MAX = { newest: 50, tail: 200, all: 500 };
const TITLES = { newest: "Newest records", tail: "Live tail", all: "Matches" };

/**
 * @param {string} topic
 * @param {Query} query
 */
export function searchCards(topic, query) {
  const form = card("Find records", "all criteria must match", 12, searchForm(topic, query));
  try {
    return [form, new Search(topic, searchParameters(query)).card];
  } catch (error) {
    if (!(error instanceof RangeError)) {
      throw error;
    }
    return [form, card("Matches", "", 12, element("p", "empty", sentence(error.message)))];
  }
}

/** Requests the steps of one search for as long as its card is on the page. */
class Search {
  rows = /** @type {{record: FoundRecord, row: HTMLElement}[]} */ ([]);
  last = /** @type {SearchPage | null} */ (null);
  totals = { matches: 0, offsets: 0, bytes: 0, omitted: 0, deleted: 0 };
  isRunning = false;
  /** Identifies the current run, so that the response to a stopped one is dropped. */
  run = 0;
  state = element("span", "");
  progress = element("span", "");
  button = element("button", "");
  notes = element("div", "notes");
  body = element("tbody", "");
  empty = element("p", "empty");

  /**
   * @param {string} topic
   * @param {Query} parameters
   */
  constructor(topic, parameters) {
    const hasFilter = ["key", "value", "header", "from_ms", "until_ms"].some(
      (it) => parameters[it],
    );
    /** @type {keyof typeof TITLES} */
    this.mode = parameters.tail === "true" ? "tail" : hasFilter ? "all" : "newest";
    this.topic = topic;
    this.parameters = parameters;
    this.columns = columns(topic);
    this.table = element(
      "div",
      "scroll",
      element("table", "records", tableHead(this.columns), this.body),
    );
    this.table.hidden = true;
    this.state.role = "status";
    const controls = element("div", "controls", this.state, this.progress, this.button);
    const order = this.mode === "all" ? "oldest first" : "newest first";
    const content = [controls, this.notes, this.table, this.empty];
    this.card = card([TITLES[this.mode], order], expandButton(), 12, ...content);
    this.button.addEventListener("click", () =>
      this.isRunning ? this.stop("warn", "Stopped") : this.start(),
    );
    setTimeout(() => this.start());
  }

  async start() {
    const run = ++this.run;
    const [startedMs, before] = [Date.now(), { ...this.totals }];
    const isTail = this.mode === "tail";
    this.isRunning = true;
    this.show(isTail ? "good" : "info", isTail ? "Live" : "Searching", "Stop");
    while (run === this.run && this.card.isConnected) {
      // Redrawing the rows would deselect their text.
      const isHeld = isTail && (document.hidden || getSelection()?.isCollapsed === false);
      const page = isHeld ? null : await this.step(run);
      if (run !== this.run) {
        return;
      }
      if (page?.cursor === null) {
        return this.stop("good", "Complete", "");
      }
      if (!isTail && page?.pending_partitions === 0) {
        return this.stop("bad", "Incomplete", "Try again");
      }
      if (this.mode === "all" && this.totals.matches - before.matches >= RUN_MATCHES) {
        return this.stop("warn", "More may match", "Find more");
      }
      if (Date.now() - startedMs >= (isTail ? TAIL_MS : RUN_MS)) {
        return this.stop("warn", "Paused at the time limit");
      }
      if (this.totals.bytes - before.bytes >= RUN_BYTES) {
        return this.stop("warn", "Paused at the byte limit");
      }
      if (!page || page.pending_partitions === 0) {
        await new Promise((resolve) => setTimeout(resolve, TAIL_INTERVAL_MS));
      }
    }
  }

  /**
   * Returns null if the step has failed.
   * @param {number} run
   */
  async step(run) {
    const cursor = this.last?.cursor;
    const query = { ...(cursor ? { cursor } : this.parameters), id: this.topic };
    try {
      const page = await get("cluster/search", query, STEP_TIMEOUT_MS);
      if (run === this.run) {
        this.add(page);
      }
      return page;
    } catch (error) {
      const status = error instanceof StatusError ? error.status : null;
      if (run === this.run) {
        const reason = error instanceof StatusError ? error.message : `no response (${error})`;
        this.notes.replaceChildren(element("div", "bad", sentence(reason)));
        // The node is busy with other searches, or has not loaded its metadata.
        if (status !== 503) {
          this.stop("bad", "Not available", status === null ? "Try again" : "");
        }
      }
      return null;
    }
  }

  /** @param {SearchPage} page */
  add(page) {
    const { totals, rows } = this;
    this.last = page;
    totals.matches += page.items.filter((it) => !it.unreadable).length;
    totals.offsets += page.searched_offsets;
    totals.bytes += page.fetched_bytes;
    totals.deleted += page.deleted_offsets;
    rows.push(...page.items.map((record) => ({ record, row: tableRow(record, this.columns) })));
    const excess = Math.max(rows.length - ROWS_MAX[this.mode], 0);
    totals.omitted += page.omitted_records + excess;
    // Only the newest records are chosen by their timestamps; otherwise the earliest found leave.
    (this.mode === "newest" ? rows.sort(byTime) : rows).splice(0, excess);
    if (page.items.length > 0) {
      const sorted = rows.toSorted(byTime).map((it) => it.row);
      this.body.replaceChildren(...(this.mode === "all" ? sorted : sorted.reverse()));
    }
    const left = page.remaining_offsets;
    const rest = this.mode === "tail" ? `${count(left)} behind` : `up to ${count(left)} left`;
    const found = this.mode === "all" ? `${count(totals.matches)} found; ` : "";
    const read = `${counted(totals.offsets, "offset")} searched, ${bytes(totals.bytes)} read`;
    this.progress.textContent = `${found}${read}${left > 0 ? `; ${rest}` : ""}`;
    this.notes.replaceChildren(...this.omissions(page));
    this.table.hidden = rows.length === 0;
    this.empty.hidden = rows.length > 0;
    this.empty.textContent = this.absence(page);
  }

  /** @param {SearchPage} page */
  absence({ cursor }) {
    if (this.mode === "tail") {
      return "Waiting for new records.";
    }
    const subject = this.mode === "all" ? "No record matches" : "There are no records";
    return cursor === null ? `${subject}.` : `${subject} in the offsets that were searched.`;
  }

  /**
   * Why records that match may not be shown.
   * @param {SearchPage} page
   */
  omissions({ failures, partitions_past_end: ended }) {
    const { omitted, deleted } = this.totals;
    const failed = failures.map(({ partitions, reason }) => {
      const listed = partitions.slice(0, LISTED_PARTITIONS_MAX).join(", ");
      const more = partitions.length - LISTED_PARTITIONS_MAX;
      const names = `${partitions.length > 1 ? "Partitions" : "Partition"} ${listed}`;
      return `${names}${more > 0 ? ` and ${count(more)} more` : ""} could not be read: ${reason}.`;
    });
    const others = [
      deleted > 0 && `Deleted before they were searched: ${counted(deleted, "offset")}.`,
      omitted > 0 && this.mode !== "newest" && `Not shown: ${counted(omitted, "earlier record")}.`,
      ended > 0 &&
        `The search left ${counted(ended, "partition")} after a long run of records beyond the end time.`,
    ];
    return [
      ...failed.map((text) => element("div", "bad", text)),
      ...others.filter((it) => it !== false).map((text) => element("div", "plain", text)),
    ];
  }

  /**
   * @param {Tone} tone
   * @param {string} state
   * @param {string} action The button's text. Empty hides it.
   */
  stop(tone, state, action = "Continue") {
    this.run += 1;
    this.isRunning = false;
    this.show(tone, state, action);
  }

  /**
   * @param {Tone} tone
   * @param {string} state
   * @param {string} action
   */
  show(tone, state, action) {
    this.state.replaceChildren(badge(tone, state));
    this.button.textContent = action;
    this.button.hidden = action === "";
  }
}

/** @type {(one: {record: FoundRecord}, other: {record: FoundRecord}) => number} */
const byTime = ({ record: one }, { record: other }) =>
  one.timestamp_ms - other.timestamp_ms ||
  one.partition - other.partition ||
  one.offset - other.offset;

/**
 * @param {string} topic
 * @returns {Column<FoundRecord>[]}
 */
function columns(topic) {
  /** @param {FoundRecord} it */
  const offset = (it) => {
    const place = { tab: "records", partition: `${it.partition}`, offset: `${it.offset}` };
    const browse = link(fragment("topics", topic, place), count(it.offset));
    return element("span", "badges", browse, transactionMark(it, it.unstable));
  };
  /** @param {FoundRecord} it */
  const value = ({ unreadable: gap, value }) =>
    gap
      ? element("i", "muted", `not searched up to offset ${count(gap.last_offset)}: ${gap.reason}`)
      : payload(value);
  return [
    ["Timestamp", (it) => timestamp(it.timestamp_ms), "muted"],
    ["Partition", (it) => `${it.partition}`],
    ["Offset", offset],
    ["Key", (it) => (it.unreadable ? "" : payload(it.key)), "wrapped"],
    ["Value", value, "wrapped half"],
    ["Headers", headers, "wrapped"],
    ["Value size", (it) => bytes(it.value?.size_bytes), "number"],
  ];
}
