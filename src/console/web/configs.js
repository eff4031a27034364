// The configs of a topic or a broker.

import { get, StatusError } from "./api.js";
import { badge, card, element, notice, table } from "./dom.js";
import { bytes, clock, duration, sentence } from "./format.js";

/** @import { Config, Query } from "./api.js" */

/**
 * @param {"cluster/configs" | "cluster/broker-configs"} resource
 * @param {string} id
 * @param {Query} query
 */
export async function configsCard(resource, id, { filter = "" }) {
  const configs = await get(resource, { id });
  const items = configs.items.filter((it) => it.name.includes(filter.toLowerCase()));
  /** @param {Config} it */
  const source = (it) => (it.source === "default" ? it.source : badge("info", it.source));
  const content = table(
    { items },
    "No configs.",
    [
      ["Config", (it) => it.name, "wrapped", "name"],
      ["Value", value, "wrapped half", "value"],
      ["Set by", source, "muted", "source"],
    ],
    "sort",
  );
  const note = `in effect on node ${configs.broker}, at ${clock(Date.now())}`;
  return card("Configs", note, 12, content);
}

/**
 * In place of a card that the node has refused or failed to load.
 * @param {unknown} error
 */
export function errorNotice(error) {
  if (error instanceof StatusError) {
    return notice(error.status === 403 ? "info" : "warn", "Not available", sentence(error.message));
  }
  throw error;
}

/** @param {Config} config */
function value({ name, value, sensitive }) {
  if (sensitive) {
    return badge("plain", "hidden");
  }
  const number = Number(value);
  const format = name.endsWith(".ms") ? duration : name.endsWith(".bytes") ? bytes : null;
  // The largest 64-bit value means no limit.
  const hint =
    format && number >= 1000 && Number.isSafeInteger(number) ? ` (${format(number)})` : "";
  return element("span", "", element("code", "", value ?? "–"), element("span", "muted", hint));
}
