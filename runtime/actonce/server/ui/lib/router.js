// The place in the dashboard, as the URL's fragment: #/PAGE/ID?PARAMETERS. A link so opens the same view anywhere.

export function currentRoute() {
  return routeOf(location.href);
}

export function routeOf(address) {
  const [, page, id, query] = new URL(address).hash.match(/^#?\/?([^/?]*)\/?([^?]*)\??(.*)$/s);
  return { page: page || "overview", id: decode(id), params: Object.fromEntries(new URLSearchParams(query)) };
}

function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

export function href(page, id = "", params = {}) {
  const query = new URLSearchParams(Object.entries(params).filter(([, value]) => value)).toString();
  const path = id ? `/${encodeURIComponent(id).replaceAll("%2F", "/")}` : "";
  return `#/${page}${path}${query ? `?${query}` : ""}`;
}

/** The link to the current page with some parameters changed. */
export function withParams(changes) {
  const route = currentRoute();
  return href(route.page, route.id, { ...route.params, ...changes });
}
