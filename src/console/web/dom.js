// Building blocks of the pages. Strings only ever become text nodes, never markup.

import { count } from "./format.js";
import { fragment, withParams } from "./route.js";

/** @typedef {Node | string} Child */
/** @typedef {"good" | "warn" | "bad" | "info" | "plain"} Tone */

/**
 * @template T
 * @typedef {[title: Child, cell: (item: T) => Child, className?: string]} Column
 */

/** The length of a full page of the API. */
const PAGE_ITEMS = 100;

/**
 * @template {keyof HTMLElementTagNameMap} K
 * @param {K} tag
 * @param {string} className
 * @param {...Child} children
 */
export function element(tag, className, ...children) {
  const node = document.createElement(tag);
  node.className = className;
  node.append(...children);
  return node;
}

/**
 * @param {string} target A fragment.
 * @param {Child} text
 */
export function link(target, text) {
  return Object.assign(element("a", "", text), { href: `#${target}` });
}

/**
 * A name that is clipped if it is long.
 * @param {string} text
 * @param {string} [title]
 */
export function name(text, title = text) {
  return Object.assign(element("bdi", "name", text), { title });
}

/**
 * A link to the page of a topic, group or transaction.
 * @param {string} page
 * @param {string} id
 */
export function nameLink(page, id) {
  return link(fragment(page, id), name(id || "(empty id)"));
}

/**
 * The title of such a page.
 * @param {string} page
 * @param {string} id
 * @param {...Child} extras
 */
export function heading(page, id, ...extras) {
  const title = element("h1", "", element("bdi", "", id));
  return element("div", "heading span-12", link(page, page), "/", title, ...extras);
}

/**
 * @param {Tone} tone
 * @param {string} title
 * @param {...Child} content
 */
export function notice(tone, title, ...content) {
  return element("section", `card notice span-12 ${tone}`, element("h2", "", title), ...content);
}

/**
 * @param {string} title
 * @param {Child} value
 * @param {string} note
 */
export function tile(title, value, note) {
  return element(
    "section",
    "card tile",
    element("h2", "", title),
    element("strong", "", value),
    element("div", "note", note),
  );
}

/**
 * @param {Tone} tone
 * @param {string} text
 */
export function badge(tone, text) {
  return element("span", `badge ${tone}`, text);
}

/**
 * @param {string | [title: string, scope: string]} title
 * @param {Child} note
 * @param {number} columns Its width, out of 12.
 * @param {...Child} content
 */
export function card(title, note, columns, ...content) {
  const parts = typeof title === "string" ? [title] : [title[0], element("span", "note", title[1])];
  const head = element(
    "div",
    "card-head",
    element("h2", "", ...parts),
    element("div", "note", note),
  );
  return element("section", `card span-${columns}`, head, ...content);
}

/**
 * A horizontal bar of coloured parts.
 * @param {{share: number, color: string, title?: string}[]} parts Shares are from 0 to 1.
 */
export function bar(parts) {
  const segments = parts.map(({ share, color, title = "" }) => {
    const segment = Object.assign(element("span", color), { title });
    segment.style.width = `${Math.min(share || 0, 1) * 100}%`;
    return segment;
  });
  return element("div", "bar", ...segments);
}

/**
 * @param {string} color
 * @param {...Child} content
 */
export function legendEntry(color, ...content) {
  return element("span", "legend-entry", element("i", color), ...content);
}

/**
 * @template T
 * @param {{items: T[], total?: number}} list
 * @param {string} empty The text for a list without items.
 * @param {Column<T>[]} columns
 */
export function table({ items, total = items.length }, empty, columns) {
  if (items.length === 0) {
    return element("p", "empty", empty);
  }
  const rows = items.map((item) => tableRow(item, columns));
  const result = element("table", "", tableHead(columns), element("tbody", "", ...rows));
  if (total > items.length) {
    result.createCaption().append(`${items.length} of ${count(total)} shown`);
  }
  return element("div", "scroll", result);
}

/**
 * @template T
 * @param {Column<T>[]} columns
 */
export function tableHead(columns) {
  const titles = columns.map(([title, , className = ""]) => element("th", className, title));
  return element("thead", "", element("tr", "", ...titles));
}

/**
 * @template T
 * @param {T} item
 * @param {Column<T>[]} columns
 */
export function tableRow(item, columns) {
  const cells = columns.map(([, cell, className = ""]) => element("td", className, cell(item)));
  return element("tr", "", ...cells);
}

/**
 * A table with links to the list's other pages. A view can have only one.
 * @template T
 * @param {{items: T[], total: number, skip?: number}} list
 * @param {string} empty
 * @param {Column<T>[]} columns
 */
export function pagedTable({ items, total, skip = 0 }, empty, columns) {
  const content = table({ items }, empty, columns);
  if (total === items.length) {
    return content;
  }
  const end = skip + items.length;
  /** @type {(text: string, isPossible: boolean, to: number) => HTMLElement} */
  const step = (text, isPossible, to) =>
    isPossible ? link(withParams({ skip: `${to}` }), text) : element("span", "", text);
  const pager = () =>
    element(
      "div",
      "pager",
      element("b", "", `${count(skip + 1)}–${count(end)} of ${count(total)}`),
      step("First", skip > 0, 0),
      step("Previous", skip > 0, Math.max(skip - PAGE_ITEMS, 0)),
      step("Next", end < total, end),
      step("Last", end < total, total),
    );
  return element("div", "", pager(), content, pager());
}
