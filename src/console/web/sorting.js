// The order of a table. It is a parameter of the address: a field, with `-` before it to descend.

import { currentRoute, withParams } from "./route.js";

/**
 * The address that sorts by a column, or that reverses it, and the column's current direction.
 * @param {string} param
 * @param {string} order The column's first order.
 */
export function toggle(param, order) {
  const current = currentRoute().params[param] ?? "";
  const isCurrent = field(current) === field(order);
  const reversed = current.startsWith("-") ? field(current) : `-${current}`;
  const direction = current.startsWith("-") ? "descending" : "ascending";
  return {
    target: withParams({ [param]: isCurrent ? reversed : order, skip: "" }),
    direction: isCurrent ? direction : null,
  };
}

/**
 * Sorts as the API does. Items without the field come last.
 * @template T
 * @param {T[]} items
 * @param {string} param
 */
export function sorted(items, param) {
  const order = currentRoute().params[param] ?? "";
  const sign = order.startsWith("-") ? -1 : 1;
  /** @type {(value: unknown, key: string) => unknown} */
  const step = (value, key) => Object(value)[key] ?? null;
  /** @param {T} item */
  const key = (item) =>
    /** @type {number | string | null} */ (field(order).split(".").reduce(step, item));
  return items.toSorted((first, second) => {
    const [one, other] = [key(first), key(second)];
    if (one === null || other === null) {
      return Number(one === null) - Number(other === null);
    }
    return sign * (Number(one > other) - Number(one < other));
  });
}

/** @param {string} order */
function field(order) {
  return order.replace(/^-/, "");
}
