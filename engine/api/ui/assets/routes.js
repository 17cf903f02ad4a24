// The URLs of the pages: `#/PAGE/NAME?PARAMETERS`.
//
// The route is in the fragment, because a browser would rewrite `..` in a path, and keys may contain it.

/** @typedef {{page: string, name: string, params: URLSearchParams}} Route */

/** @returns {Route} with an empty `page` if the URL names none */
export function currentRoute() {
  const [, page = "", name = "", query = ""] = /^#\/([^/?]*)\/?([^?]*)\??(.*)$/s.exec(location.hash) ?? [];
  const params = new URLSearchParams(query);
  try {
    return { page, name: decodeURIComponent(name), params };
  } catch {
    // The URL was typed by hand, and its `%` is part of the name.
    return { page, name, params };
  }
}

/** The chosen datacenter; empty for that of the agent. */
export const datacenter = () => currentRoute().params.get("dc") ?? "";

/**
 * The URL of a page in the chosen datacenter. Empty parameters are left out.
 * @param {string} page
 * @param {string} [name]
 * @param {Record<string, string>} [params]
 */
export function href(page, name = "", params = {}) {
  const query = new URLSearchParams(Object.entries({ dc: datacenter(), ...params }).filter(([, value]) => value));
  const path = name ? `${page}/${encodeURIComponent(name).replaceAll("%2F", "/")}` : page;
  return query.size > 0 ? `#/${path}?${query}` : `#/${path}`;
}

/**
 * Changes parameters in the address bar without opening the page again.
 * @param {Record<string, string>} changed
 */
export function setParams(changed) {
  const { page, name, params } = currentRoute();
  history.replaceState(null, "", href(page, name, { ...Object.fromEntries(params), ...changed }));
}
