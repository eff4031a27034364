// Chooses the page from the URL's fragment and keeps it up to date.

import { get, StatusError } from "./api.js";
import { brokerPage, brokersPage } from "./brokers.js";
import { clientPage, clientsPage } from "./clients.js";
import { element, notice } from "./dom.js";
import { roughDuration, sentence } from "./format.js";
import { groupPage, groupsPage } from "./groups.js";
import { healthBadge } from "./health.js";
import { movesPage } from "./moves.js";
import { overview } from "./overview.js";
import { requestsPage } from "./requests.js";
import { currentRoute, withParams } from "./route.js";
import { aclsPage, policiesPage, quotasPage, RULES, usersPage } from "./rules.js";
import { topicPage, topicsPage } from "./topics.js";
import { transactionPage, transactionsPage } from "./transactions.js";

/** @import { Cluster, Health, NodeInfo, Query } from "./api.js" */
/** @import { Route } from "./route.js" */

const REFRESH_MS = 2000;

/** @type {Map<string, (query: Query) => Promise<HTMLElement[]>>} */
const LISTS = new Map([
  ["topics", topicsPage],
  ["groups", groupsPage],
  ["transactions", transactionsPage],
  ["moves", movesPage],
  ["clients", clientsPage],
  ["requests", requestsPage],
  ["acls", aclsPage],
  ["users", usersPage],
  ["quotas", quotasPage],
  ["policies", policiesPage],
]);

/** @type {Map<string, (id: string, query: Query) => Promise<HTMLElement[]>>} */
const DETAILS = new Map([
  ["brokers", brokerPage],
  ["topics", topicPage],
  ["groups", groupPage],
  ["transactions", transactionPage],
  ["clients", clientPage],
]);

const view = byId("view");
const failure = byId("error");
const filter = /** @type {HTMLInputElement} */ (byId("filter"));

/** Identifies the latest refresh, so that an earlier one cannot overwrite it. */
let generation = 0;
let timer = 0;
/** Whether the view shows the current address. */
let isShown = false;

addEventListener("hashchange", (event) => {
  // Another order leaves the table where it is.
  const place = (/** @type {string} */ url) => url.replace(/[?&]sort[^&]*/g, "").replace("?", "&");
  if (!event.oldURL || place(event.oldURL) !== place(event.newURL)) {
    for (const area of [window, ...scrollable()]) {
      area.scrollTo(0, 0);
    }
  }
  open();
});
filter.addEventListener("input", () => {
  history.replaceState(null, "", `#${withParams({ filter: filter.value, skip: "" })}`);
  open();
});
open();

function open() {
  const text = currentRoute().params.filter ?? "";
  // An assignment would move the cursor.
  if (filter.value !== text) {
    filter.value = text;
  }
  isShown = false;
  refresh();
}

/**
 * What the filter applies to, if the page has one.
 * @param {Route} route
 */
function filterSubject({ page, id, params }) {
  if (id === undefined) {
    return LISTS.has(page) ? "name" : undefined;
  }
  const subjects = new Map([
    ["groups", "topic or member"],
    ["brokers", "topic"],
  ]);
  return params.tab === "configs" ? "config" : subjects.get(page);
}

async function refresh() {
  clearTimeout(timer);
  const current = ++generation;
  const route = currentRoute();
  const { page, params } = route;
  view.ariaBusy = `${!isShown}`;
  try {
    const [node, cluster, health] = await Promise.all([
      get("node"),
      get("cluster"),
      get("cluster/health").catch(() => null),
    ]);
    if (current === generation) {
      const known = LISTS.has(page) || page === "brokers" ? page : "overview";
      showHeader(node, cluster, health, known in RULES ? "acls" : known);
    }
    // Configs and records cost a connection to a broker, so they are loaded once.
    const cards =
      isShown && params.tab ? null : await render(route, node, cluster, health).catch(statusNotice);
    if (current === generation) {
      filter.hidden = !filterSubject(route);
      filter.placeholder = `Filter by ${filterSubject(route)}`;
      if (cards) {
        showCards(cards);
      }
      isShown = true;
      view.ariaBusy = "false";
      failure.hidden = true;
    }
  } catch (error) {
    if (current === generation) {
      failure.textContent = `Cannot read from this node (${error}). The page may be out of date.`;
      failure.hidden = false;
      byId("health").replaceChildren(healthBadge(null));
    }
  }
  if (current === generation) {
    schedule();
  }
}

/**
 * @param {Route} route
 * @param {NodeInfo} node
 * @param {Cluster} cluster
 * @param {Health | null} health
 */
function render({ page, id, params }, node, cluster, health) {
  const cards = id === undefined ? LISTS.get(page)?.(params) : DETAILS.get(page)?.(id, params);
  return cards ?? (page === "brokers" ? brokersPage : overview)(node, cluster, health);
}

/**
 * The node has responded, so it is not unreachable.
 * @param {unknown} error
 */
function statusNotice(error) {
  if (error instanceof StatusError) {
    return [notice("warn", "Not available", sentence(error.message))];
  }
  throw error;
}

/** Pauses while the tab is hidden or text is selected, which a redraw would deselect. */
function schedule() {
  const isPaused = () => document.hidden || getSelection()?.isCollapsed === false;
  timer = setTimeout(() => (isPaused() ? schedule() : refresh()), REFRESH_MS);
}

/**
 * @param {NodeInfo} node
 * @param {Cluster} cluster
 * @param {Health | null} health
 * @param {string} page
 */
function showHeader(node, cluster, health, page) {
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
  byId("health").replaceChildren(healthBadge(health));
  byId("unready").hidden = node.not_ready === null;
  byId("unready").textContent = `This node is not ready: ${node.not_ready}.`;
  byId("frozen").hidden = cluster.quorum?.has_live_leader !== false;
  for (const tab of document.querySelectorAll("header nav a")) {
    tab.ariaCurrent = tab.getAttribute("href") === `#${page}` ? "page" : null;
  }
}

/**
 * Keeps the keyboard focus and the scroll positions of tables and meters.
 * @param {HTMLElement[]} cards
 */
function showCards(cards) {
  const focused = view.querySelector("a:focus")?.getAttribute("href");
  const offsets = scrollable().map((it) => ({ left: it.scrollLeft, top: it.scrollTop }));
  view.replaceChildren(...cards);
  for (const [index, area] of scrollable().entries()) {
    area.scrollTo(offsets[index]);
  }
  const same = [...view.querySelectorAll("a")].find((it) => it.getAttribute("href") === focused);
  same?.focus({ preventScroll: true });
}

function scrollable() {
  return [...view.querySelectorAll(".scroll, .meters")];
}

/** @param {string} id */
function byId(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}
