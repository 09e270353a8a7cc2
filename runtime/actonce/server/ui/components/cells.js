// The rows of `/cells`: as a table, and as links that switch between the cells.

import { cell } from "../lib/api.js";
import { app } from "../lib/app.js";
import { h } from "../lib/dom.js";
import { count, number } from "../lib/format.js";
import { currentRoute, href } from "../lib/router.js";
import { badge, card, none, replica, table } from "./widgets.js";

const COLUMNS = [
  { title: "Cell", class: "lead", cell: (row) => h("a", { class: "id", href: hrefOf(row) }, row.name) },
  { title: "State", cell: (row) => [health(row), " ", row.split && badge(`split: ${row.split}`, "info")] },
  { title: "Members", cell: (row) => row.members.map((name) => [replica(name), " "]) },
  { title: "Hash slots", class: "numeric", cell: (row) => number(row.slots) },
  { title: "Unfinished", class: "numeric", cell: (row) => (row.up ? number(row.open) : none()) },
  { title: "Dead", class: "numeric", cell: (row) => (row.up ? number(row.dead) : none()) },
];

export function cellsCard() {
  const rows = table(COLUMNS, app.cells, (row) => row.name);
  return app.cells.length > 0 && card("Cells", { flush: true }, rows);
}

export function cellTabs() {
  const tab = (row) =>
    h(
      "a",
      { href: hrefOf(row), "aria-current": row.name === cell.name && "true" },
      `Cell ${row.name}`,
      row.up ? row.attention > 0 && h("small", null, `${number(row.attention)} for you`) : health(row),
    );
  return app.cells.length > 0 && h("nav", { class: "tabs", key: "cells", "aria-label": "Cell" }, app.cells.map(tab));
}

export function otherCells() {
  return app.cells.filter((row) => row.name !== cell.name);
}

/** It loads the dashboard anew, so nothing of the last cell stays on the screen. */
function hrefOf(row) {
  const { page, id, params } = currentRoute();
  const filters = page === "tasks" || page === "dead" ? { ...params, cursor: null } : {};
  return `?cell=${encodeURIComponent(row.name)}${href(page, id, filters)}`;
}

function health({ up, warnings }) {
  if (!up) return badge("down", "bad");
  return warnings.length > 0 ? badge(count(warnings.length, "warning"), "warn") : badge("healthy", "good");
}
