// Addresses within the console: `#PAGE[/ID][?PARAMETERS]`.

/** @typedef {{page: string, id: string | undefined, params: Record<string, string>}} Route */

/** @returns {Route} */
export function currentRoute() {
  const [path = "", query] = location.hash.slice(1).split("?");
  const [page = "", id] = path.split("/");
  // Unlike decodeURIComponent, this accepts a malformed escape.
  const decoded = id && (new URLSearchParams(`id=${id}`).get("id") ?? id);
  return { page, id: decoded, params: Object.fromEntries(new URLSearchParams(query)) };
}

/**
 * @param {string} page
 * @param {string} [id]
 * @param {Record<string, string>} [params]
 */
export function fragment(page, id, params = {}) {
  const path = id === undefined ? page : `${page}/${encodeURIComponent(id)}`;
  const query = new URLSearchParams(Object.entries(params).filter(([, value]) => value !== ""));
  return query.size > 0 ? `${path}?${query}` : path;
}

/**
 * The current address with other parameters. An empty value removes one.
 * @param {Record<string, string>} changes
 */
export function withParams(changes) {
  const { page, id, params } = currentRoute();
  return fragment(page, id, { ...params, ...changes });
}

/**
 * Opens an address, even the current one. Assigning an unchanged fragment would load nothing.
 * @param {string} target A fragment.
 */
export function load(target) {
  history.pushState(null, "", `#${target}`);
  dispatchEvent(new HashChangeEvent("hashchange"));
}
