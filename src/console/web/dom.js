// Building blocks of the pages. Strings only ever become text nodes, never markup.

import { count } from "./format.js";
import { currentRoute, fragment, withParams } from "./route.js";
import { sorted, toggle } from "./sorting.js";

/** @typedef {Node | string} Child */
/** @typedef {"good" | "warn" | "bad" | "info" | "plain"} Tone */

/**
 * `field` is what the column is sorted by. A field after `-` descends first, as does a column
 * whose only class is `number`.
 * @template T
 * @typedef {[title: Child, cell: (item: T) => Child, className?: string, field?: string]} Column
 */

/** The length of a full page of the API. */
const PAGE_ITEMS = 100;
/** A longer name is wrapped if its table needs the room. */
const SHORT_NAME_MAX = 20;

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
 * A name. A long one continues on further lines, because names often differ only at their end.
 * @param {string} text
 * @param {string} [title]
 */
export function name(text, title = "") {
  return Object.assign(element("bdi", text.length > SHORT_NAME_MAX ? "name long" : "name", text), {
    title,
  });
}

/**
 * A link to the page of a topic, group or transaction.
 * @param {string} page
 * @param {string} id
 */
export function nameLink(page, id) {
  return link(fragment(page, id), name(id || "(empty id)"));
}

/** @param {string} id A client id, or the pattern of several. */
export function clientLink(id) {
  return id ? nameLink("clients", id) : badge("plain", "no id");
}

/**
 * @param {number} id
 * @param {Child} [text]
 */
export function brokerLink(id, text = `${id}`) {
  return link(fragment("brokers", `${id}`), text);
}

/**
 * Tabs, of which one is current.
 * @param {Record<string, string>} titles
 * @param {string} current
 * @param {(key: string) => string} target Returns a fragment.
 */
export function navigation(titles, current, target) {
  const links = Object.entries(titles).map(([key, title]) =>
    Object.assign(link(target(key), title), { ariaCurrent: key === current ? "page" : null }),
  );
  return element("nav", "", ...links);
}

/**
 * Links that set one parameter of the address.
 * @param {string} label
 * @param {string} key
 * @param {Record<string, string>} titles By value.
 */
export function choices(label, key, titles) {
  const current = currentRoute().params[key] ?? "";
  const links = navigation(titles, current, (value) => withParams({ [key]: value, skip: "" }));
  links.prepend(element("b", "", label));
  return links;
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
 * @param {{items: T[], total?: number}} list One with a `total` has been sorted by the API.
 * @param {string} empty The text for a list without items.
 * @param {Column<T>[]} columns
 * @param {string} [param] The parameter of the address that has the order, if it can be changed.
 */
export function table({ items, total }, empty, columns, param) {
  if (items.length === 0) {
    return element("p", "empty", empty);
  }
  const ordered = param && total === undefined ? sorted(items, param) : items;
  const rows = ordered.map((item) => tableRow(item, columns));
  const result = element("table", "", tableHead(columns, param), element("tbody", "", ...rows));
  if (total !== undefined && total > items.length) {
    result.createCaption().append(`${items.length} of ${count(total)} shown`);
  }
  return element("div", "scroll", result);
}

/**
 * @template T
 * @param {Column<T>[]} columns
 * @param {string} [param]
 */
export function tableHead(columns, param) {
  const titles = columns.map(([title, , className = "", field]) => {
    if (!param || !field) {
      return element("th", className, title);
    }
    const { target, direction } = toggle(param, className === "number" ? `-${field}` : field);
    return Object.assign(element("th", className, link(target, title)), { ariaSort: direction });
  });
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
  const content = table({ items, total: items.length }, empty, columns, "sort");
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
