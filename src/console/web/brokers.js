// The nodes of the cluster, the disks of its brokers, and the page of one broker.

import { get } from "./api.js";
import { configsCard, errorNotice } from "./configs.js";
import {
  badge,
  bar,
  brokerLink,
  card,
  element,
  heading,
  link,
  name,
  navigation,
  table,
  tile,
} from "./dom.js";
import { byteRate, bytes, count, percent } from "./format.js";
import { fragment } from "./route.js";
import { asOf, notFound, unreachableBrokers, warnings } from "./snapshot.js";
import { topicsCard } from "./topics.js";
import { currentTraffic, trafficCards } from "./traffic.js";

/** @import { Broker, BrokerDetails, Brokers, Cluster, Directory, Health, NodeInfo, Query } from "./api.js" */

/** A disk that is fuller is highlighted. */
const USED_SHARE_HIGH = 0.85;
const TABS = { "": "Topics", configs: "Configs" };

/**
 * @param {NodeInfo} node
 * @param {Cluster} cluster
 * @param {Health | null} health
 */
export async function brokersPage(node, cluster, health) {
  const brokers = await get("cluster/brokers");
  return [
    ...warnings(brokers.snapshot),
    nodesCard(node, cluster, health, brokers),
    ...trafficCards(brokers, false),
    directoriesCard(brokers.items, asOf(brokers.snapshot)),
  ];
}

/**
 * @param {string} id
 * @param {Query} query
 */
export async function brokerPage(id, query) {
  const tabs = navigation(TABS, query.tab ?? "", (tab) => fragment("brokers", id, { tab }));
  tabs.append(
    ...["Groups", "Clients"].map((it) =>
      link(fragment(it.toLowerCase(), undefined, { broker: id }), it),
    ),
  );
  if (query.tab) {
    const configs = await configsCard("cluster/broker-configs", id, query).catch(errorNotice);
    return [heading("brokers", id, tabs), configs];
  }
  const selection = { ...query, broker: id, sort: query.sort ?? "-disk_bytes" };
  const [node, cluster, brokers, topics] = await Promise.all([
    get("node"),
    get("cluster"),
    get("cluster/brokers"),
    get("cluster/topics", selection),
  ]);
  const broker = cluster.brokers.find((it) => `${it.id}` === id);
  if (!broker) {
    return notFound("brokers", id, "No broker with this id is registered.", brokers);
  }
  const details = brokers.items.filter((it) => it.id === broker.id);
  const [bytesIn, bytesOut] = currentTraffic(brokers)?.brokers[broker.id] ?? [];
  const state = brokerState(broker, unreachableBrokers(node, cluster).includes(broker));
  return [
    heading("brokers", id, state, tabs),
    ...warnings(brokers.snapshot),
    tile("Release", name(details[0]?.release ?? "–"), broker.endpoints[0] ?? ""),
    tile("Rack", name(broker.rack ?? "–"), "broker.rack"),
    tile("Leaders", count(broker.leaders), `of ${count(broker.replicas)} replicas`),
    tile("Logs", bytes(stored(details[0]?.directories ?? [])), "in all directories"),
    tile("Bytes in", byteRate(bytesIn), "last 2 s"),
    tile("Bytes out", byteRate(bytesOut), "last 2 s"),
    directoriesCard(details, asOf(brokers.snapshot)),
    topicsCard(topics, selection),
  ];
}

/**
 * @param {BrokerDetails[]} brokers
 * @param {string} scope
 */
function directoriesCard(brokers, scope) {
  const items = brokers.flatMap(({ id, directories }) =>
    directories.map((it) => ({ id, used: fullest([it])?.share, ...it })),
  );
  const directories = table(
    { items },
    "No broker has reported its log directories.",
    [
      ["Node", (it) => brokerLink(it.id), "", "id"],
      ["Directory", (it) => name(it.path), "", "path"],
      ["State", directoryState, "", "online"],
      ["Disk used", (it) => diskUse([it]), "gauge", "-used"],
      ["Logs", (it) => bytes(it.size_bytes), "number", "size_bytes"],
      ["Free", (it) => bytes(it.usable_bytes), "number", "usable_bytes"],
      ["Capacity", (it) => bytes(it.total_bytes), "number", "total_bytes"],
    ],
    "sort-directories",
  );
  const note = "disk use includes other files; directories can share a disk";
  return card(["Log directories", scope], note, 12, directories);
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
    .map((id) => {
      const broker = brokers.find((it) => it.id === id);
      const { directories = [], release = null } = details?.items.find((it) => it.id === id) ?? {};
      const state = broker ? brokerState(broker, unreachable.includes(broker)) : null;
      const [role, traffic] = [quorumRole(id, cluster, health), now?.brokers[id]];
      const [logs, used] = [stored(directories), fullest(directories)?.share];
      return { id, broker, directories, release, state, role, traffic, logs, used };
    });
  /** @type {(id: number, isBroker: boolean) => HTMLElement} */
  const title = (id, isBroker) => {
    const mark = element("span", "muted", id === self.node_id ? " this node" : "");
    return element("span", "", isBroker ? brokerLink(id) : `${id}`, mark);
  };
  const hasRacks = brokers.some((it) => it.rack !== null);
  const noRack = () => (hasRacks ? badge("warn", "no rack") : "–");
  const nodes = table(
    { items },
    "The metadata is not loaded yet.",
    [
      ["Node", (it) => title(it.id, it.broker !== undefined), "", "id"],
      [
        "Address",
        ({ broker }) => name(broker?.endpoints[0] ?? "–", broker?.endpoints.join("\n")),
        "",
        "broker.endpoints.0",
      ],
      [
        "Rack",
        ({ broker }) => (broker ? (broker.rack === null ? noRack() : name(broker.rack)) : "–"),
        "",
        "broker.rack",
      ],
      ["Release", (it) => it.release ?? "–", "", "release"],
      ["Broker", (it) => it.state ?? "–", "", "-state.textContent"],
      ["Quorum", (it) => it.role, "", "role.textContent"],
      ["Leaders", (it) => count(it.broker?.leaders), "number", "broker.leaders"],
      ["Replicas", (it) => count(it.broker?.replicas), "number", "broker.replicas"],
      ["In", (it) => byteRate(it.traffic?.[0]), "number", "traffic.0"],
      ["Out", (it) => byteRate(it.traffic?.[1]), "number", "traffic.1"],
      ["Logs", (it) => bytes(it.logs), "number", "logs"],
      ["Fullest disk", (it) => diskUse(it.directories), "gauge spaced", "-used"],
    ],
    "sort-nodes",
  );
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
  const disk = fullest(directories);
  if (!disk) {
    return "–";
  }
  const { share, total } = disk;
  const isFull = directories.some((it) => it.full);
  const color = isFull ? "bad" : share > USED_SHARE_HIGH ? "amber" : "teal";
  const text = `${isFull ? "full, " : ""}${percent(share)} of ${bytes(total)}`;
  return element("div", "usage", bar([{ share, color }]), text);
}

/** @param {Directory[]} directories */
function fullest(directories) {
  const known = directories.flatMap(({ total_bytes: total, usable_bytes: usable }) =>
    total && usable !== null ? [{ share: 1 - usable / total, total }] : [],
  );
  return known.sort((one, other) => other.share - one.share)[0];
}

/** @param {Directory[]} all */
function stored(all) {
  return all.length > 0 ? all.reduce((sum, it) => sum + (it.size_bytes ?? 0), 0) : null;
}
