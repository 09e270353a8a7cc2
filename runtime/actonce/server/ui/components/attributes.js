// The attributes of a task. Each is a link to the tasks that have it.

import { readWhere, valueText, whereText } from "../lib/attributes.js";
import { h } from "../lib/dom.js";
import { currentRoute, href } from "../lib/router.js";
import { filterLink } from "./filters.js";
import { card } from "./widgets.js";

const TAGS_MAX = 3;

function sortedPairs(attributes) {
  return Object.entries(attributes).sort(([name], [other]) => (name < other ? -1 : 1));
}

/** All of them in full, for the page of their task. */
export function attributeCard(attributes) {
  const item = ([name, value]) => {
    const sameValue = href("tasks", "", { where: whereText([[name, value]]) });
    const shown = h("a", { href: sameValue }, h("bdi", null, valueText(value)));
    return h("div", { key: name }, h("dt", null, name), h("dd", null, shown));
  };
  const items = sortedPairs(attributes).map(item);
  return items.length > 0 && card("Attributes", {}, h("dl", { class: "facts attributes" }, items));
}

/** A few of them, for a row of a list. Those of the filter come last, since all rows share them. */
export function attributeTags({ task, attributes }) {
  const { page, params } = currentRoute();
  const hasFilters = page === "tasks" || page === "dead";
  const wanted = wantedBy(params.where);
  const pairs = sortedPairs(attributes).sort(([name], [other]) => wanted.has(name) - wanted.has(other));
  function tag([name, value]) {
    const where = whereText([...new Map([...wanted, [name, value]])]);
    const narrowed = hasFilters ? filterLink({ where }) : href("tasks", "", { where });
    const text = valueText(value);
    const props = { class: "tag", key: name, href: narrowed, title: `${name}=${text}` };
    return h("a", props, `${name}=`, h("bdi", null, text));
  }
  const rest = pairs.length - TAGS_MAX;
  const more = rest > 0 && h("a", { class: "muted", href: href("tasks", task) }, `+${rest} more`);
  return pairs.length > 0 && h("div", { class: "tags" }, pairs.slice(0, TAGS_MAX).map(tag), more);
}

/** The rows on the screen may be older than the address, whose filter is then perhaps invalid. */
function wantedBy(where = "") {
  try {
    return readWhere(where);
  } catch {
    return new Map();
  }
}
