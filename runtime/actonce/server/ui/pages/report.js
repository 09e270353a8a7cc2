// What happened on both sides of a partition. It is costly to compute, so it is fetched only on request.

import { rivals } from "../components/memory-value.js";
import { badge, callout, card, empty, heading, link, replica, table } from "../components/widgets.js";
import { get } from "../lib/api.js";
import { app } from "../lib/app.js";
import { h } from "../lib/dom.js";
import { count, number } from "../lib/format.js";
import { withParams } from "../lib/router.js";

const QUICK_TASKS = 100;
export const isStatic = true;

const replicas = (rows) => [...new Set(rows.map((row) => row.by))].map((name) => [replica(name), " "]);
const TASK = { title: "Task", class: "lead", cell: (row) => link("tasks", row.task) };
const EFFECT = { title: "Effect", cell: (row) => h("code", null, row.effect) };
const SINK = { title: "Sink", cell: (row) => row.sink };
const SECTIONS = [
  [
    "ran_twice",
    "Tasks that ran on two replicas",
    [
      TASK,
      { title: "Replicas", cell: (row) => replicas(row.claims.map((claim) => ({ by: claim.for }))) },
      { title: "Outcome that counts", cell: (row) => replica(row.outcome_that_counts?.by) },
      { title: "Evidence", class: "fill", cell: evidence },
    ],
  ],
  [
    "doubled",
    "Effects that were sent twice",
    [TASK, EFFECT, SINK, { title: "Sent by", cell: (row) => replicas(row.sends) }],
  ],
  [
    "doubts",
    "Effects that are or were in doubt",
    [
      TASK,
      EFFECT,
      SINK,
      { title: "Resolution", cell: (row) => badge(row.doubts.at(-1)?.settled ?? "unknown", "warn") },
    ],
  ],
  [
    "left_out",
    "Actions that a successful run left out",
    [TASK, { title: "Action", class: "fill", cell: (row) => row.text }],
  ],
  [
    "reused",
    "Items and numbers that two tasks took from memory",
    [TASK, { title: "Finding", class: "fill", cell: (row) => row.text }],
  ],
];

function evidence(row) {
  const kept = (row.not_undone ?? []).map(
    (write) => `the ${write.what} of ${write.name} by ${write.by} was not undone`,
  );
  return [...row.evidence, ...kept].map((text) => h("div", null, text));
}

export function load({ params }) {
  return get("report", { limit: params.all ? null : QUICK_TASKS });
}

export function view(report, route) {
  const cards = SECTIONS.filter(([key]) => report[key]?.length > 0).map(([key, title, columns]) =>
    card(
      title,
      { flush: true, aside: number(report[key].length) },
      table(columns, report[key], (row) => row.effect ?? row.action ?? row.task),
    ),
  );
  if (report.memory.length > 0) {
    cards.push(
      card("Conflicts in memory", { flush: true, aside: number(report.memory.length) }, report.memory.map(conflict)),
    );
  }
  const more = !route.params.all && h("a", { class: "button", href: withParams({ all: "1" }) }, "Examine more");
  const hint = "After a long partition, this page lists what both sides did.";
  return [
    heading("Partition report", {
      note: "Duplicates and conflicts, from the evidence that this replica holds.",
      actions: h("button", { onclick: () => app.reload() }, "Refresh"),
    }),
    report.not_looked_at > 0 &&
      callout("info", `Not examined: ${count(report.not_looked_at, "older disputed task")}.`, more),
    cards.length > 0 ? cards : card(null, {}, empty("check", "No duplicates or conflicts found", hint)),
  ];
}

function conflict(row) {
  const name = row.turns ? h("span", { class: "id" }, row.name) : link("memory", row.name);
  const values = row.values.map((one, index) => ({ ...one, task: row.turns?.[index] }));
  return h(
    "article",
    { class: "request", "data-row": true },
    h(
      "div",
      { class: "title" },
      name,
      row.member && h("code", null, row.member),
      h("span", { class: "tag" }, row.shape),
    ),
    rivals(values),
  );
}
