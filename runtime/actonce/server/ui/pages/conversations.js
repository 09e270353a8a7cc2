// The list of conversations.

import { kindBox, searchBox } from "../components/filters.js";
import { turnLink } from "../components/turn.js";
import { badge, card, empty, heading, link, pager, table, time } from "../components/widgets.js";
import { get } from "../lib/api.js";
import { app } from "../lib/app.js";
import { h } from "../lib/dom.js";
import { count } from "../lib/format.js";

const PAGE_ROWS = 50;
const COLUMNS = [
  { title: "Conversation", class: "lead", cell: (row) => link("conversations", row.conversation) },
  {
    title: "State",
    cell: (row) => (row.open_turns ? badge(count(row.open_turns, "open turn"), "info") : badge("idle")),
  },
  { title: "Last active", cell: (row) => time(row.last_active) },
  {
    title: "Current or last turn",
    class: "fill",
    cell: (row) => turnLink(row.current_turn ?? row.last_turn, row.message),
  },
];

export async function load({ params }) {
  const rows = await get("conversations", { ...params, limit: PAGE_ROWS + 1 });
  return { rows: rows.slice(0, PAGE_ROWS), next: rows.length > PAGE_ROWS ? rows[PAGE_ROWS - 1].conversation : null };
}

export function view({ rows, next }, route) {
  const isFiltered = route.params.search || route.params.kind;
  const nothing = isFiltered
    ? empty(
        "search",
        "No conversation matches",
        "A search matches the start of a key, or of an id such as `reply/ada`.",
      )
    : empty("conversations", "No conversations", "Declare a task with `conversation=` to run related tasks in order.");
  return [
    heading("Conversations", { note: "Related tasks that run one at a time, with their own memory." }),
    h(
      "div",
      { class: "filters", key: "filters" },
      searchBox(route, "search", "Search by the start of a key or id"),
      kindBox(route, app.activity.kinds),
    ),
    card(
      null,
      { flush: true },
      rows.length > 0 ? table(COLUMNS, rows, (row) => row.conversation) : nothing,
      pager(route, "after", next),
    ),
  ];
}
