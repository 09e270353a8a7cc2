// The fields that select tasks, on the pages that list them and act on many.

import { app } from "../lib/app.js";
import { h } from "../lib/dom.js";
import { absolute, duration } from "../lib/format.js";
import { currentRoute, href } from "../lib/router.js";
import { FILTERS } from "../lib/selection.js";
import { filterLink, kindBox, labelledBox, selectBox, timeBox } from "./filters.js";
import { callout, facts } from "./widgets.js";

const PERIODS = [
  ["", "Any time"],
  ["900", "Last 15 minutes"],
  ["3600", "Last hour"],
  ["86400", "Last 24 hours"],
  ["604800", "Last 7 days"],
];

export function taskFilters(route, first) {
  const { params } = route;
  const cells = [["", "All cells"], ...app.cells.map(({ name }) => [name, `Cell ${name}`])];
  const allErrors = h("a", { class: "button", href: filterLink({ error_group: null }) }, "All errors");
  return [
    h(
      "form",
      { class: "filters", key: "filters", "aria-label": "Filters" },
      first,
      kindBox(route, app.activity.kinds),
      (app.cells.length > 0 || params.cell) && selectBox(route, "cell", "Cell", cells),
      labelledBox(route, "error", "Error", { placeholder: "contains" }),
      labelledBox(route, "user", "User"),
      labelledBox(route, "conversation", "Conversation", { pattern: ".+/.+", placeholder: "KIND/KEY" }),
      labelledBox(route, "where", "Attributes", { placeholder: "NAME=VALUE" }),
      selectBox(route, "within", "Submitted", PERIODS, { since: null }),
      timeBox(route, "since", "After", { within: null }),
      timeBox(route, "until", "Before"),
      Object.keys(params).length > 0 && h("a", { class: "button", href: href(route.page) }, "Clear filters"),
    ),
    params.error_group && callout("info", ["Only the error ", h("code", null, params.error_group)], allErrors),
  ];
}

/** Throws if a field shows something that is not in force, since an action would then select more than it seems to. */
export function checkFields() {
  if (document.querySelector("main[aria-busy=true]")) throw new Error("The filter is still being applied. Try again.");
  const { params } = currentRoute();
  for (const input of document.querySelectorAll("form.filters input")) {
    const isPending = input.type !== "datetime-local" && input.value.trim() !== (params[input.name] ?? "").trim();
    if (input.validity.valid && !isPending) continue;
    input.focus();
    throw new Error(`The filter “${FILTERS[input.name]}” is not in force. Complete it or clear it, and try again.`);
  }
}

/** A filter in words. */
export function describeFilter(filter) {
  function text(name, value) {
    if (name === "within" && Number(value) > 0) return duration(Number(value));
    const isTime = (name === "since" || name === "until") && value.endsWith("Z") && Date.parse(value);
    return isTime ? absolute(value) : value;
  }
  const pairs = Object.entries(filter).map(([name, value]) => [FILTERS[name], text(name, value)]);
  return facts([...pairs, app.cells.length > 0 && !filter.cell && ["Cell", "All cells"]]);
}
