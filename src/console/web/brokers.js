// The nodes of the cluster, and the disks of its brokers.

import { get } from "./api.js";
import { badge, bar, card, element, name, table } from "./dom.js";
import { byteRate, bytes, count, percent } from "./format.js";
import { asOf, unreachableBrokers, warnings } from "./snapshot.js";
import { currentTraffic, trafficCards } from "./traffic.js";

/** @import { Broker, Brokers, Cluster, Directory, Health, NodeInfo } from "./api.js" */

/** A disk that is fuller is highlighted. */
const USED_SHARE_HIGH = 0.85;

/**
 * @param {NodeInfo} node
 * @param {Cluster} cluster
 * @param {Health | null} health
 */
export async function brokersPage(node, cluster, health) {
  const brokers = await get("cluster/brokers");
  const items = brokers.items.flatMap(({ id, directories }) =>
    directories.map((it) => ({ id, ...it })),
  );
  const directories = table({ items }, "No broker has reported its log directories.", [
    ["Node", (it) => `${it.id}`],
    ["Directory", (it) => name(it.path)],
    ["State", directoryState],
    ["Disk used", (it) => diskUse([it]), "gauge"],
    ["Logs", (it) => bytes(it.size_bytes), "number"],
    ["Free", (it) => bytes(it.usable_bytes), "number"],
    ["Capacity", (it) => bytes(it.total_bytes), "number"],
  ]);
  const note = "disk use includes other files; directories can share a disk";
  return [
    ...warnings(brokers.snapshot),
    nodesCard(node, cluster, health, brokers),
    ...trafficCards(brokers, false),
    card(["Log directories", asOf(brokers.snapshot)], note, 12, directories),
  ];
}

/**
 * Brokers and voters, one row for each node.
 * @param {NodeInfo} self
 * @param {Cluster} cluster
 * @param {Health | null} health
 * @param {Brokers | null} details Null until the brokers have responded.
 */
export function nodesCard(self, cluster, health, details) {
  const { brokers, quorum } = cluster;
  const unreachable = unreachableBrokers(self, cluster);
  const now = currentTraffic(details);
  const ids = new Set([...brokers.map((it) => it.id), ...(quorum?.voters ?? [])]);
  const items = [...ids]
    .sort((one, other) => one - other)
    .map((id) => ({
      id,
      broker: brokers.find((it) => it.id === id),
      directories: details?.items.find((it) => it.id === id)?.directories ?? [],
    }));
  /** @param {number} id */
  const title = (id) =>
    element("span", "", `${id}`, element("span", "muted", id === self.node_id ? " this node" : ""));
  /** @param {Directory[]} all */
  const stored = (all) =>
    all.length > 0 ? all.reduce((sum, it) => sum + (it.size_bytes ?? 0), 0) : null;
  const hasRacks = brokers.some((it) => it.rack !== null);
  const noRack = () => (hasRacks ? badge("warn", "no rack") : "–");
  const nodes = table({ items }, "The metadata is not loaded yet.", [
    ["Node", (it) => title(it.id)],
    ["Address", ({ broker }) => name(broker?.endpoints[0] ?? "–", broker?.endpoints.join("\n"))],
    [
      "Rack",
      ({ broker }) => (broker ? (broker.rack === null ? noRack() : name(broker.rack)) : "–"),
    ],
    ["Broker", ({ broker }) => (broker ? brokerState(broker, unreachable.includes(broker)) : "–")],
    ["Quorum", (it) => quorumRole(it.id, cluster, health)],
    ["Leaders", (it) => count(it.broker?.leaders), "number"],
    ["Replicas", (it) => count(it.broker?.replicas), "number"],
    ["In", (it) => byteRate(now?.brokers[it.id]?.[0]), "number"],
    ["Out", (it) => byteRate(now?.brokers[it.id]?.[1]), "number"],
    ["Logs", (it) => bytes(stored(it.directories)), "number"],
    ["Fullest disk", (it) => diskUse(it.directories), "gauge spaced"],
  ]);
  return card(["Nodes", "now"], `quorum epoch ${count(quorum?.epoch)}`, 12, nodes);
}

/**
 * @param {Broker} broker
 * @param {boolean} isUnreachable
 */
function brokerState({ state, cordoned_directories: cordoned, ...broker }, isUnreachable) {
  const badges = [
    isUnreachable || state === "fenced"
      ? badge("bad", isUnreachable ? "unreachable" : "down (fenced)")
      : badge(state === "active" && !broker.demoted ? "good" : "warn", state),
  ];
  if (cordoned > 0) {
    const part = cordoned < broker.directories ? `${cordoned} of ${broker.directories} disks ` : "";
    badges.push(badge("warn", `${part}cordoned`));
  }
  if (broker.demoted) {
    badges.push(badge("bad", `demoted (${broker.demoted})`));
  }
  if (broker.in_maintenance) {
    badges.push(badge("warn", "in maintenance"));
  }
  return element("span", "badges", ...badges);
}

/**
 * @param {number} id
 * @param {Cluster} cluster
 * @param {Health | null} health
 */
function quorumRole(id, { quorum }, health) {
  if (id === quorum?.leader && quorum.has_live_leader) {
    return badge("info", "leader");
  }
  if (health?.lagging_voters.includes(id)) {
    return badge("bad", "voter, down or behind");
  }
  const role = quorum?.voters.includes(id) ? "voter" : "observer";
  const lag = quorum?.progress.find((it) => it.id === id)?.lag;
  return badge("plain", lag ? `${role}, ${count(lag)} behind` : role);
}

/** @param {Directory} directory */
function directoryState({ online, full, cordoned }) {
  const state =
    online && !full ? badge("good", "online") : badge("bad", online ? "full" : "offline");
  return element("span", "badges", state, cordoned ? badge("warn", "cordoned") : "");
}

/**
 * The fullest of these directories' disks. A failed one is shown instead.
 * @param {Directory[]} directories
 */
function diskUse(directories) {
  const offline = directories.filter((it) => !it.online).length;
  if (offline > 0) {
    return directories.length > 1
      ? badge("bad", `${offline} of ${directories.length} offline`)
      : "–";
  }
  const known = directories.flatMap(({ total_bytes: total, usable_bytes: usable }) =>
    total && usable !== null ? [{ share: 1 - usable / total, total }] : [],
  );
  const [fullest] = known.sort((one, other) => other.share - one.share);
  if (!fullest) {
    return "–";
  }
  const { share, total } = fullest;
  const isFull = directories.some((it) => it.full);
  const color = isFull ? "bad" : share > USED_SHARE_HIGH ? "amber" : "teal";
  const text = `${isFull ? "full, " : ""}${percent(share)} of ${bytes(total)}`;
  return element("div", "usage", bar([{ share, color }]), text);
}
