// Building blocks of the pages. Strings only ever become text nodes, never markup.

/** @typedef {Node | string} Child */
/** @typedef {"good" | "warn" | "bad" | "info" | "plain"} Tone */

/**
 * @template T
 * @typedef {[title: string, cell: (item: T) => Child, className?: string]} Column
 */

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
 * @param {string} fragment
 * @param {string} text
 */
export function link(fragment, text) {
  return Object.assign(element("a", "", text), { href: `#${fragment}` });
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
 * @param {Tone} tone
 * @param {string} text
 */
export function badge(tone, text) {
  return element("span", `badge ${tone}`, text);
}

/**
 * @param {string} title
 * @param {Child} note
 * @param {number} columns Its width, out of 12.
 * @param {...Child} content
 */
export function card(title, note, columns, ...content) {
  const head = element("div", "card-head", element("h2", "", title), element("div", "note", note));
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
  const titles = columns.map(([title, , className = ""]) => element("th", className, title));
  const rows = items.map((item) => {
    const cells = columns.map(([, cell, className = ""]) => element("td", className, cell(item)));
    return element("tr", "", ...cells);
  });
  const head = element("thead", "", element("tr", "", ...titles));
  const result = element("table", "", head, element("tbody", "", ...rows));
  if (total > items.length) {
    result.createCaption().append(`${items.length} of ${total} shown`);
  }
  return element("div", "scroll", result);
}
