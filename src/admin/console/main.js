// Chooses the page from the URL's fragment and keeps it up to date.

import { get, StatusError } from "./api.js";
import { badge, card, element, link } from "./dom.js";
import { roughDuration } from "./format.js";
import { health, overview } from "./overview.js";
import * as tables from "./tables.js";

/** @import { Cluster, NodeInfo } from "./api.js" */

const REFRESH_MS = 2000;

/** @type {Map<string, (filter: string) => Promise<HTMLElement[]>>} */
const LISTS = new Map([
  ["topics", topicsPage],
  ["groups", groupsPage],
  ["transactions", transactionsPage],
  ["requests", requestsPage],
]);

const view = byId("view");
const failure = byId("error");
const filter = /** @type {HTMLInputElement} */ (byId("filter"));

/** Identifies the latest refresh, so that an earlier one cannot overwrite it. */
let generation = 0;
let timer = 0;

addEventListener("hashchange", () => {
  filter.value = "";
  refresh();
});
filter.addEventListener("input", refresh);
refresh();

async function refresh() {
  clearTimeout(timer);
  const current = ++generation;
  const [page = "", topic] = location.hash.slice(1).split("/");
  try {
    const [node, cluster] = await Promise.all([get("node"), get("cluster")]);
    const list = LISTS.get(page);
    const cards = await (page === "topics" && topic
      ? topicPage(topic)
      : (list?.(filter.value) ?? overview(node, cluster)));
    if (current === generation) {
      showHeader(node, cluster, list ? page : "overview");
      filter.hidden = !list || Boolean(topic);
      showCards(cards);
      failure.hidden = true;
    }
  } catch (error) {
    if (current === generation) {
      failure.textContent = `Cannot read from this node (${error}). The page may be out of date.`;
      failure.hidden = false;
      byId("health").replaceChildren(badge("bad", "Unreachable"));
    }
  }
  if (current === generation) {
    schedule();
  }
}

/** Pauses while the tab is hidden or text is selected, which a redraw would deselect. */
function schedule() {
  const isPaused = () => document.hidden || getSelection()?.isCollapsed === false;
  timer = setTimeout(() => (isPaused() ? schedule() : refresh()), REFRESH_MS);
}

/**
 * @param {NodeInfo} node
 * @param {Cluster} cluster
 * @param {string} page
 */
function showHeader(node, cluster, page) {
  document.title = `Corelane node ${node.node_id}`;
  const facts = [
    `cluster ${node.cluster_id}`,
    `v${node.version}`,
    `up ${roughDuration(node.uptime_ms)}`,
  ];
  byId("identity").replaceChildren(
    element("b", "", `Node ${node.node_id}`),
    ...facts.map((fact) => element("span", "", fact)),
  );
  byId("health").replaceChildren(health(node, cluster));
  for (const tab of document.querySelectorAll("nav a")) {
    tab.ariaCurrent = tab.getAttribute("href") === `#${page}` ? "page" : null;
  }
}

/**
 * Keeps the keyboard focus and the scroll positions of tables.
 * @param {HTMLElement[]} cards
 */
function showCards(cards) {
  const focused = view.querySelector("a:focus")?.getAttribute("href");
  const offsets = [...view.querySelectorAll(".scroll")].map((it) => it.scrollLeft);
  view.replaceChildren(...cards);
  for (const [index, table] of view.querySelectorAll(".scroll").entries()) {
    table.scrollLeft = offsets[index] ?? 0;
  }
  const same = [...view.querySelectorAll("a")].find((it) => it.getAttribute("href") === focused);
  same?.focus({ preventScroll: true });
}

/** @param {string} filter */
async function topicsPage(filter) {
  const note = "rates and sizes are those of this node";
  return [card("Topics", note, 12, tables.topics(await get("topics", filter)))];
}

/** @param {string} topic */
async function topicPage(topic) {
  const content = await get(`topics/${topic}`).then(tables.partitions, (error) => {
    if (error instanceof StatusError && error.status === 404) {
      return element("p", "empty", "This topic does not exist.");
    }
    throw error;
  });
  return [card(topic, link("topics", "all topics"), 12, content)];
}

/** @param {string} filter */
async function groupsPage(filter) {
  const [groups, shares] = await Promise.all([
    get("groups", filter),
    get("share-partitions", filter),
  ]);
  const cards = [card("Groups", "coordinated by this node", 12, tables.groups(groups))];
  if (shares.total > 0) {
    const note = "whose state this node stores, largest lag first";
    cards.push(card("Share partitions", note, 12, tables.sharePartitions(shares)));
  }
  return cards;
}

/** @param {string} filter */
async function transactionsPage(filter) {
  const transactions = tables.transactions(await get("transactions", filter));
  return [card("Open transactions", "coordinated by this node, oldest first", 12, transactions)];
}

/** @param {string} filter */
async function requestsPage(filter) {
  const [apis, slow] = await Promise.all([get("requests", filter), get("slow-requests", filter)]);
  return [
    card("Requests", "rates and times cover the last 30 to 60 s", 12, tables.apis(apis)),
    card("Slowest requests", tables.stageLegend(), 12, tables.slowRequests(slow)),
  ];
}

/** @param {string} id */
function byId(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}
