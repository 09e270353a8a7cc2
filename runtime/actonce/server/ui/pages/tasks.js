// Search and filters over the tasks of all cells, resident and archived.

import { bulkButtons } from "../components/bulk-actions.js";
import { filterLink, searchBox } from "../components/filters.js";
import { taskFilters } from "../components/task-filters.js";
import { taskTable } from "../components/task-table.js";
import { card, empty, heading, pager } from "../components/widgets.js";
import { cell, get, getPage } from "../lib/api.js";
import { app } from "../lib/app.js";
import { h } from "../lib/dom.js";
import { number, sum } from "../lib/format.js";
import { queryOf, readFilter } from "../lib/selection.js";
import { DEAD, STATE_FILTERS, statesOf, toneOf, UNFINISHED } from "../lib/states.js";

const PAGE_ROWS = 50;
const ALWAYS_OFFERED = ["unfinished", "running", "held", "done", "failed"];

export async function load({ params }) {
  const filter = readFilter(params);
  const query = { ...queryOf(filter), cursor: params.cursor, limit: PAGE_ROWS };
  if (!filter.search) return { filter, ...(await get("select/tasks", query)) };
  const { rows, next } = await getPage("tasks", query);
  return { filter, next, rows: rows.map((row) => ({ ...row, cell: filter.cell })) };
}

/** The filters stay when the replica refuses them, so that they can be corrected. */
export function frame(route, content, data) {
  const { search, state = "", cell: searched = cell.name } = route.params;
  const matches = app.cells.length > 0 ? `Matches in cell ${searched}` : "Matches";
  return [
    heading("Tasks", {
      note: search ? `${matches} are ordered by id.` : "Newest first, including the archive.",
      actions: data?.rows.length > 0 && !search && bulkButtons(verbsFor(state), data.filter, " matching"),
    }),
    taskFilters(route, searchBox(route, "search", "Search by the start of a key or id")),
    stateTabs(route.params),
    content,
  ];
}

function verbsFor(state) {
  if (DEAD.includes(state)) return ["retry", "drop"];
  return !state || UNFINISHED.includes(statesOf(state)[0]) ? ["cancel"] : [];
}

export function view({ rows, next }, route) {
  return card(
    null,
    { flush: true },
    rows.length > 0 ? taskTable(rows) : nothing(route, next),
    pager(route, "cursor", next),
  );
}

/** The counts are those of one cell without a filter, so they are shown only then. */
function stateTabs({ state: chosen = "", cursor, ...filter }) {
  const counts = app.status.tasks;
  const hasCells = app.cells.length > 0;
  const isCounted = !hasCells && Object.keys(filter).length === 0;
  const countOf = (state) => sum(statesOf(state).map((one) => counts[one]));
  const offered = STATE_FILTERS.filter(
    (state) => hasCells || countOf(state) > 0 || state === chosen || ALWAYS_OFFERED.includes(state),
  );
  const tab = (state, total) =>
    h(
      "a",
      { key: state, class: toneOf(state), href: filterLink({ state }), "aria-current": state === chosen && "true" },
      state && h("span", { class: "dot" }),
      state || "all",
      isCounted && h("small", null, number(total)),
    );
  // States that come and go stand last, so that the others keep their places.
  const ordered = [...ALWAYS_OFFERED, ...offered.filter((state) => !ALWAYS_OFFERED.includes(state))];
  return h(
    "nav",
    { class: "tabs", "aria-label": "States" },
    tab("", sum(Object.values(counts))),
    ordered.map((state) => tab(state, countOf(state))),
  );
}

function nothing(route, next) {
  if (next) return empty("search", "No match so far", "More tasks remain to be searched. Continue with the next page.");
  if (Object.keys(route.params).length === 0) {
    return empty("tasks", "No tasks yet", "Submit one with `actonce submit KIND PAYLOAD`, and it appears here.");
  }
  if (route.params.where) return empty("search", "No task matches", "The value of each attribute must match exactly.");
  const hint = "A search matches the start of a key such as `order-7`, or of an id such as `refund/order-7`.";
  return empty("search", "No task matches", hint);
}
