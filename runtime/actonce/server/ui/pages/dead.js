// The dead letters of all cells: filtered, grouped by error, and retried or dropped together.

import { bulkButtons } from "../components/bulk-actions.js";
import { groupTable, loadGroups } from "../components/error-groups.js";
import { selectBox } from "../components/filters.js";
import { deadLetterRequest } from "../components/requests.js";
import { taskFilters } from "../components/task-filters.js";
import { card, empty, heading, pager } from "../components/widgets.js";
import { get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { isNarrowed, queryOf, readFilter } from "../lib/selection.js";
import { DEAD } from "../lib/states.js";

const PAGE_ROWS = 20;
const NOTE = "To act on many, choose an error or set a filter. A dry run comes first.";
const STATES = [["", "All states"], ...DEAD.map((state) => [state, state])];

export async function load({ params }, options) {
  const filter = readFilter(params);
  const [page, grouped] = await Promise.all([
    get("select/dead", { ...queryOf(filter), cursor: params.cursor, limit: PAGE_ROWS }),
    loadGroups(filter, options),
  ]);
  return { ...page, filter, grouped };
}

/** The filters stay when the replica refuses them, so that they can be corrected. */
export function frame(route, content, data) {
  const actions = data?.grouped.total > 0 && bulkButtons(["retry", "drop"], data.filter, " matching");
  return [
    heading("Dead letters", { note: NOTE, actions }),
    taskFilters(route, selectBox(route, "state", "State", STATES)),
    content,
  ];
}

export function view({ rows, next, filter, grouped }, route) {
  if (grouped.total === 0 && !grouped.isPartial && rows.length === 0) {
    const nothing = isNarrowed(filter)
      ? empty("search", "No dead letter matches", "A kind, user, conversation or attribute must match exactly.")
      : empty("check", "No dead letters", "Tasks that have failed for good appear here.");
    return card(null, {}, nothing);
  }
  const blocks = rows.length > 0 ? rows.map(deadLetterRequest) : h("p", { class: "body muted" }, "None on this page.");
  return [
    card("By error", { flush: true, aside: count(grouped.total, "dead letter") }, groupTable(grouped)),
    card("Newest first", { flush: true }, blocks, pager(route, "cursor", next)),
  ];
}
