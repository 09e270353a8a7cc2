// Rows of `/tasks` as a table.

import { h } from "../lib/dom.js";
import { duration, seconds } from "../lib/format.js";
import { setbacks, stateOf } from "../lib/states.js";
import { attributeTags } from "./attributes.js";
import { taskName, turnLink } from "./turn.js";
import { preview } from "./value.js";
import { badge, none, replica, table, time } from "./widgets.js";

function detail(row) {
  const text = row.waits ?? (row.result === null ? null : preview(row.result));
  return h(
    "div",
    { class: "clip", title: text },
    setbacks(row).map((one) => [h("span", { class: "tag" }, one), " "]),
    text,
  );
}

const COLUMNS = [
  { title: "Task", class: "lead", cell: (row) => [taskName(row), attributeTags(row)] },
  { title: "State", cell: (row) => badge(stateOf(row)) },
  { title: "Replica", cell: (row) => replica(row.claimed_by) },
  { title: "Submitted", cell: (row) => time(row.submitted) },
  {
    title: "Duration",
    class: "numeric minor",
    cell: (row) => (row.ended ? duration(seconds(row.ended) - seconds(row.submitted)) : none()),
  },
  { title: "Result or wait reason", class: "fill", cell: detail },
];

export function taskTable(rows) {
  return table(COLUMNS, rows, (row) => `${row.task} ${row.cell}`);
}

/** `texts` has what the user wrote in each turn, where that is known. */
export function turnTable(rows, texts) {
  const cell = ({ task }) => turnLink(task, texts.get(task));
  return table([{ title: "Turn", class: "lead", cell }, ...COLUMNS.slice(1)], rows, (row) => row.task);
}
