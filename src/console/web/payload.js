// The keys, values and headers of records.

import { badge, element } from "./dom.js";
import { bytes, count } from "./format.js";

/** @import { Payload, TopicRecord } from "./api.js" */
/** @import { Child } from "./dom.js" */

/** Longer text is collapsed. */
const PREVIEW_LENGTH = 80;
/** Deeper levels get no further indentation. */
const LEVELS_MAX = 32;
/** A string, which may be truncated; punctuation; or a number or literal. */
const TOKEN = /"(?:[^"\\]|\\.?)*"?|[{}[\],:]|[^\s"{}[\],:]+/g;

/** @param {TopicRecord} record */
export function headers({ headers: { items, total } }) {
  const each = items.map((it) => element("div", "", payload(it.key), ": ", payload(it.value)));
  return element(
    "div",
    "",
    ...each,
    total > items.length ? `and ${count(total - items.length)} more` : "",
  );
}

/**
 * @param {TopicRecord} record
 * @param {boolean} isUnstable Whether it is at or above the last stable offset.
 */
export function transactionMark({ aborted, open_producer_id: producer }, isUnstable) {
  if (aborted) {
    return badge("bad", "aborted");
  }
  if (producer !== null) {
    return Object.assign(badge("warn", "in open transaction"), { title: `Producer ${producer}` });
  }
  return isUnstable ? badge("plain", "held back") : "";
}

/** @param {Payload | null} content */
export function payload(content) {
  if (content === null) {
    return element("span", "muted", "null");
  }
  const isHex = content.encoding === "hex";
  const isJson = !isHex && isDocument(content);
  const text = isHex ? content.text.replace(/..(?!$)/g, "$& ") : content.text;
  const label = isHex ? [badge("plain", "hex"), " "] : [];
  if (content.schema_id !== undefined) {
    const title = "The first five bytes have the format of a schema registry's serializers.";
    label.unshift(Object.assign(badge("info", `schema ${content.schema_id}`), { title }), " ");
  }
  const isLong = text.length > PREVIEW_LENGTH;
  if (!isLong && !isJson) {
    return element("span", "", ...label, element("code", "", text));
  }
  const preview = element("code", "", isLong ? `${text.slice(0, PREVIEW_LENGTH)}…` : text);
  const note = content.truncated
    ? badge("warn", `truncated from ${bytes(content.size_bytes)}`)
    : "";
  const body = element("pre", "");
  const details = element("details", "", element("summary", "", ...label, preview), body, note);
  // Most values are never opened, and a formatted one has thousands of nodes.
  const fill = () => body.append(...(isJson ? indented(text) : [text]));
  details.addEventListener("toggle", fill, { once: true });
  return details;
}

/** A button that opens all collapsed values of its card, or else closes them. */
export function expandButton() {
  const button = element("button", "quiet", "Expand or collapse all");
  button.type = "button";
  button.addEventListener("click", () => {
    const all = [...(button.closest(".card")?.querySelectorAll("details") ?? [])];
    const open = all.some((it) => !it.open);
    for (const details of all) {
      details.open = open;
    }
  });
  return button;
}

/**
 * Whether it is a JSON object or array, or the start of one.
 * @param {Payload} content
 */
function isDocument({ text, truncated }) {
  if (truncated) {
    return /^\s*(\[\s*)*\{\s*"/.test(text);
  }
  try {
    return JSON.parse(text) instanceof Object;
  } catch {
    return false;
  }
}

/**
 * Works on the text, because decoding would round large numbers and reorder keys.
 * @param {string} json
 */
function indented(json) {
  const tokens = [...(json.match(TOKEN) ?? [])];
  const parts = /** @type {Child[]} */ ([]);
  let level = 0;
  for (const [index, token] of tokens.entries()) {
    const previous = tokens[index - 1];
    const wasOpened = previous === "{" || previous === "[";
    const closes = token === "}" || token === "]";
    level = Math.max(level + Number(wasOpened) - Number(closes), 0);
    if (previous === "," || wasOpened !== closes) {
      parts.push(`\n${"  ".repeat(Math.min(level, LEVELS_MAX))}`);
    } else if (previous === ":") {
      parts.push(" ");
    }
    const color = tokens[index + 1] === ":" ? "blue" : token.startsWith('"') ? "teal" : "orange";
    parts.push("{}[],:".includes(token) ? token : element("span", `token ${color}`, token));
  }
  return parts;
}
