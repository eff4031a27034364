// The cluster's ACLs, SCRAM users, quotas and topic policies.

import { get } from "./api.js";
import {
  badge,
  card,
  clientLink,
  element,
  link,
  name,
  nameLink,
  navigation,
  pagedTable,
} from "./dom.js";
import { byteRate, count } from "./format.js";
import { fragment } from "./route.js";

/** @import { Acl, Policy, Query, Quota } from "./api.js" */

export const RULES = { acls: "ACLs", users: "Users", quotas: "Quotas", policies: "Policies" };
const DEFAULT = "<default>";

/** @param {Query} query */
export async function aclsPage(query) {
  /** @param {Acl} it */
  const permission = (it) => badge(it.permission === "allow" ? "good" : "bad", it.permission);
  const content = pagedTable(await get("cluster/acls", query), "No ACLs.", [
    ["Principal", (it) => principal(it.principal, it.principal), "", "principal"],
    ["Permission", permission, "", "permission"],
    ["Operation", (it) => it.operation, "", "operation"],
    ["Resource", (it) => it.resource, "", "resource"],
    ["Name", resource, "", "name"],
    ["Pattern", (it) => it.pattern, "muted", "pattern"],
    ["Host", (it) => name(it.host), "muted", "host"],
  ]);
  return page("acls", "corelane acl", content);
}

/** @param {Query} query */
export async function usersPage(query) {
  /** @param {{user: string}} it */
  const rules = ({ user }) =>
    element(
      "span",
      "badges",
      link(fragment("acls", undefined, { filter: `User:${user}` }), "ACLs"),
      link(fragment("quotas", undefined, { filter: user }), "Quotas"),
    );
  const content = pagedTable(await get("cluster/users", query), "No SCRAM users.", [
    ["User", (it) => principal(`User:${it.user}`, it.user), "", "user"],
    ["Mechanism", (it) => it.mechanism, "", "mechanism"],
    ["Iterations", (it) => count(it.iterations), "number", "iterations"],
    ["", rules, "number"],
  ]);
  return page("users", "corelane user", content);
}

/** @param {Query} query */
export async function quotasPage(query) {
  /** @type {(text: string | null, linked: (text: string) => HTMLElement) => HTMLElement} */
  const entity = (text, linked) =>
    text === null || text === DEFAULT ? element("span", "muted", text ?? "–") : linked(text);
  /** @param {Quota} it */
  const limit = ({ quota, value }) => (quota.endsWith("byte_rate") ? byteRate(value) : `${value}`);
  const content = pagedTable(await get("cluster/quotas", query), "No quotas.", [
    ["User", (it) => entity(it.user, (user) => principal(`User:${user}`, user)), "", "user"],
    ["Client id", (it) => entity(it.client_id, clientLink), "", "client_id"],
    ["IP address", (it) => entity(it.ip, (ip) => principal(ip, ip)), "", "ip"],
    ["Quota", (it) => it.quota, "", "quota"],
    ["Limit on each broker", limit, "number", "value"],
  ]);
  return page("quotas", "corelane quota", content);
}

/** @param {Query} query */
export async function policiesPage(query) {
  /** @param {Policy} it */
  const rules = ({ rules, error }) =>
    element("div", "", element("code", "", rules), error ? element("div", "", error) : "");
  /** @param {Policy} it */
  const topics = ({ name: policy, topics }) =>
    topics === 0
      ? badge("warn", "none")
      : link(fragment("topics", undefined, { policy }), count(topics));
  const content = pagedTable(await get("cluster/policies", query), "No topic policies.", [
    ["Policy", (it) => name(it.name), "", "name"],
    ["Rules", rules, "wrapped sentence", "rules"],
    ["Covered topics", topics, "number", "topics"],
  ]);
  return page("policies", "corelane cluster config", content);
}

/**
 * @param {keyof typeof RULES} current
 * @param {string} command
 * @param {HTMLElement} content
 */
function page(current, command, content) {
  const tabs = navigation(RULES, current, (it) => it);
  const note = element("span", "", "change them with ", element("code", "", command));
  return [element("div", "span-12", tabs), card(RULES[current], note, 12, content)];
}

/**
 * A link to the clients with this principal or address.
 * @param {string} filter
 * @param {string} text
 */
function principal(filter, text) {
  const target = fragment("clients", undefined, { filter: filter.replace(/\*$/, "") });
  return link(target, name(text));
}

/** @param {Acl} acl */
function resource({ resource, name: text, pattern }) {
  const page = { topic: "topics", group: "groups" }[resource];
  if (!page) {
    return name(text);
  }
  if (pattern === "prefixed") {
    return link(fragment(page, undefined, { filter: text }), name(text));
  }
  return text === "*" ? link(page, text) : nameLink(page, text);
}
