// A line chart of the last minutes.

import { card, element, legendEntry } from "./dom.js";
import { clock } from "./format.js";

/** @import { Format } from "./format.js" */
/** @typedef {{time_ms: number}} Timed */

/**
 * @template P
 * @typedef {{label: string, color: string, value: (point: P) => number | null}} Series
 */

/** @typedef {{startMs: number, endMs: number, label: string, title: string}} Band A marked time. */

/** The drawing's coordinates on both axes. It is stretched to its box. */
const SIZE = 1000;
const GRID_LINES = 4;
/** Only this many bands are labelled, each in its own row. */
const LABEL_ROWS = 5;
const SPAN_MS_MIN = 30_000;
/** Points further apart are not connected: the node did not report between them. */
const GAP_MS = 3500;

/** The pointer's place from 0 to 1 by the title of its chart. It outlives a redraw. */
const hovered = /** @type {Map<string, number>} */ (new Map());

/**
 * @template {Timed} P
 * @param {[title: string, scope: string]} title
 * @param {P[]} points
 * @param {Series<P>[]} series
 * @param {Format} format
 * @param {number} [unitRatio] The ratio between the units of `format`.
 * @param {Band[]} [bands]
 */
export function chartCard(title, points, series, format, unitRatio = 1000, bands = []) {
  const end = points.at(-1)?.time_ms ?? Date.now();
  const start = Math.min(points[0]?.time_ms ?? end, end - SPAN_MS_MIN);
  const max = Math.max(0, ...series.flatMap((it) => points.map((p) => it.value(p) ?? 0)));
  const unit = unitRatio ** Math.floor(Math.log(Math.max(max, 1)) / Math.log(unitRatio));
  const top = axisTop(max / unit) * unit;
  /** @param {Timed} point */
  const place = (point) => (point.time_ms - start) / (end - start);

  const drawing = svg("svg", { viewBox: `0 0 ${SIZE} ${SIZE}`, preserveAspectRatio: "none" });
  for (const { color, value } of series.toReversed()) {
    for (const run of runs(points, value)) {
      const xs = run.map((point) => place(point) * SIZE);
      const ys = run.map((point) => (1 - (value(point) ?? 0) / top) * SIZE);
      const line = `M${xs.map((x, index) => `${x},${ys[index]}`).join("L")}h0`;
      if (value === series[0]?.value) {
        drawing.append(svg("path", { class: `area ${color}`, d: `${line}V${SIZE}H${xs[0]}Z` }));
      }
      drawing.append(svg("path", { class: `line ${color}`, d: line }));
    }
  }

  const legend = element("div", "legend");
  const cursor = element("div", "cursor");
  const showValues = () => {
    const at = hovered.get(title[0]);
    const point = at === undefined ? points.at(-1) : points.find((point) => place(point) >= at);
    cursor.hidden = at === undefined || !point;
    cursor.style.left = `${(point ? place(point) : 0) * 100}%`;
    cursor.textContent = point ? clock(point.time_ms) : "";
    const entries = series.map(({ label, color, value }) =>
      legendEntry(color, label, element("b", "", format(point && value(point)))),
    );
    legend.replaceChildren(...entries);
  };
  showValues();

  const canvas = element("div", "canvas", drawing, ...shade(bands, start, end), cursor);
  canvas.addEventListener("pointermove", (event) => {
    const box = canvas.getBoundingClientRect();
    hovered.set(title[0], (event.clientX - box.left) / box.width);
    showValues();
  });
  canvas.addEventListener("pointerleave", () => {
    hovered.delete(title[0]);
    showValues();
  });
  const values = axis("y-axis", (share) => (share < 1 ? format(top * (1 - share)) : "0"));
  const times = axis("x-axis", (share) => clock(start + share * (end - start)));
  return card(title, legend, 6, element("div", "plot", values, canvas, times));
}

/**
 * @param {Band[]} bands
 * @param {number} start
 * @param {number} end
 */
function shade(bands, start, end) {
  /** @param {number} ms */
  const percent = (ms) => Math.min(Math.max((ms - start) / (end - start), 0), 1) * 100;
  const visible = bands.filter((it) => it.endMs >= start);
  return visible.map(({ startMs, endMs, label, title }, index) => {
    const text = element("span", "", label);
    text.style.top = `${(index / LABEL_ROWS) * 70}%`;
    text.style[percent(startMs) < 70 ? "left" : "right"] = "0";
    const band = Object.assign(element("div", "band", index < LABEL_ROWS ? text : ""), { title });
    band.style.left = `${percent(startMs)}%`;
    band.style.width = `${percent(endMs) - percent(startMs)}%`;
    return band;
  });
}

/**
 * The smallest top at or above `max` that puts round numbers on the grid lines.
 * @param {number} max
 */
function axisTop(max) {
  const step = max / GRID_LINES || 1;
  const power = 10 ** Math.floor(Math.log10(step));
  const factor = [1, 1.5, 2, 2.5, 3, 4, 5, 7.5].find((factor) => factor * power >= step) ?? 10;
  return factor * power * GRID_LINES;
}

/**
 * @param {string} className
 * @param {(share: number) => string} label
 */
function axis(className, label) {
  const labels = Array.from({ length: GRID_LINES + 1 }, (_, index) => label(index / GRID_LINES));
  return element("div", className, ...labels.map((text) => element("span", "", text)));
}

/**
 * The stretches of consecutive points that have a value.
 * @template {Timed} P
 * @param {P[]} points
 * @param {Series<P>["value"]} value
 */
function runs(points, value) {
  const all = /** @type {P[][]} */ ([]);
  for (const point of points.filter((point) => value(point) !== null)) {
    const run = all.at(-1);
    if (run && point.time_ms - (run.at(-1)?.time_ms ?? 0) <= GAP_MS) {
      run.push(point);
    } else {
      all.push([point]);
    }
  }
  return all;
}

/**
 * @param {string} tag
 * @param {Record<string, string>} attributes
 */
function svg(tag, attributes) {
  const node = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) {
    node.setAttribute(name, value);
  }
  return node;
}
