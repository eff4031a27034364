// The traffic of the whole cluster, as its brokers have counted it.

import { chartCard } from "./chart.js";
import { element } from "./dom.js";
import { byteRate, clock, rate } from "./format.js";

/** @import { BrokerDetails, Brokers, ClusterPoint, Throughput } from "./api.js" */
/** @import { Series } from "./chart.js" */

/** Further brokers have no line; the busiest do. */
const BROKER_COLORS = ["blue", "teal", "violet", "amber", "pink", "orange"];
/** An older point is not the current traffic. Snapshots can be 15 s apart. */
const POINT_AGE_MAX_MS = 10_000;
/** Brokers that start together are not reported as missing from the first seconds. */
const START_TOLERANCE_MS = 10_000;
const SCOPE = "each 2 s";

/** @type {Series<Throughput>[]} */
export const THROUGHPUT = [
  { label: "In", color: "blue", value: (it) => it.bytes_in_per_second },
  { label: "Out", color: "teal", value: (it) => it.bytes_out_per_second },
  { label: "To followers", color: "violet", value: (it) => it.replication_bytes_out_per_second },
];

/** @type {Series<ClusterPoint>[]} */
const RECORDS = [{ label: "Records", color: "blue", value: (it) => it.messages_in_per_second }];

/** @type {Series<ClusterPoint>[]} */
const ERRORS = [{ label: "Errors", color: "bad", value: (it) => it.produce_errors_per_second }];

/**
 * The latest point, unless the brokers have stopped counting.
 * @param {Brokers | null} brokers
 */
export function currentTraffic(brokers) {
  return brokers?.points.findLast((it) => brokers.snapshot.time_ms - it.time_ms < POINT_AGE_MAX_MS);
}

/**
 * A current sum, which is a lower bound if it lacks a broker.
 * @param {Brokers | null} brokers
 * @param {(point: ClusterPoint) => string} text
 */
export function currentTotal(brokers, text) {
  const now = currentTraffic(brokers);
  const isComplete = brokers?.items.every((it) => now?.brokers[it.id]);
  return now ? `${isComplete ? "" : "≥ "}${text(now)}` : "–";
}

/**
 * @param {Brokers} brokers
 * @param {boolean} isBrief
 */
export function trafficCards(brokers, isBrief) {
  const { points } = brokers;
  const gaps = brokers.items.flatMap((it) => gap(it, brokers));
  const scope = gaps.length > 0 ? `incomplete, ${SCOPE}` : SCOPE;
  const total = chartCard(["Cluster traffic", scope], points, THROUGHPUT, byteRate, 1024);
  total.append(...gaps.map((text) => element("div", "note gap", text)));
  const hasErrors = points.some((it) => it.produce_errors_per_second > 0);
  const errors = chartCard(["Produce errors", scope], points, ERRORS, rate);
  if (isBrief) {
    return [total, hasErrors ? errors : brokerChart("Bytes in by broker", brokers, 0)];
  }
  errors.classList.replace("span-6", "span-12");
  return [
    total,
    chartCard(["Records into the cluster", scope], points, RECORDS, rate),
    brokerChart("Bytes in by broker", brokers, 0),
    brokerChart("Bytes out by broker", brokers, 1),
    ...(hasErrors ? [errors] : []),
  ];
}

/**
 * @param {string} title
 * @param {Brokers} brokers
 * @param {0 | 1} direction
 */
function brokerChart(title, { items, points }, direction) {
  const all = items.map(({ id }) => {
    /** @param {ClusterPoint} point */
    const value = (point) => point.brokers[id]?.[direction] ?? null;
    return { id, value, sum: points.reduce((sum, it) => sum + (value(it) ?? 0), 0) };
  });
  const busiest = all.toSorted((one, other) => other.sum - one.sum).slice(0, BROKER_COLORS.length);
  const series = all
    .filter((it) => busiest.includes(it))
    .map(({ id, value }, index) => ({
      label: `Node ${id}`,
      color: BROKER_COLORS[index] ?? "",
      value,
    }));
  const scope = all.length > series.length ? `busiest ${series.length} of ${all.length}` : SCOPE;
  return chartCard([title, scope], points, series, byteRate, 1024);
}

/**
 * Why the sums lack this broker during some or all of their time.
 * @param {BrokerDetails} broker
 * @param {Brokers} brokers
 */
function gap(broker, { points, snapshot }) {
  const { id, traffic_from_ms: from, traffic_until_ms: until } = broker;
  if (!broker.counts_traffic) {
    const hasAnswered = snapshot.brokers.find((it) => it.id === id)?.error === null;
    const reason = hasAnswered
      ? ": it runs Kafka or an older release, or has no admin listener"
      : "";
    return [`The traffic of node ${id} is missing${reason}.`];
  }
  if (until !== null && until < (points.at(-1)?.time_ms ?? 0)) {
    return [`The traffic of node ${id} is missing since ${clock(until)}.`];
  }
  const isLate = from !== null && from > (points[0]?.time_ms ?? from) + START_TOLERANCE_MS;
  return isLate ? [`The traffic of node ${id} is missing before ${clock(from)}.`] : [];
}
