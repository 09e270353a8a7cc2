// The attributes of a task. Each is a link to the tasks that have it.

import { valueText, whereText } from "../lib/attributes.js";
import { h } from "../lib/dom.js";
import { href } from "../lib/router.js";
import { card } from "./widgets.js";

/** A cell of release 0.8.0 reports no attributes. */
function sortedPairs(attributes = {}) {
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
