// The state of the mesh at a glance.

import { cellsCard, otherCells } from "../components/cells.js";
import { backlogChart, throughputChart } from "../components/charts.js";
import { pauseButton } from "../components/controls.js";
import { describeReplicas, meshMap } from "../components/mesh-map.js";
import { overdueTable } from "../components/overdue-table.js";
import { taskTable } from "../components/task-table.js";
import { badge, callout, card, empty, heading, prose, replica } from "../components/widgets.js";
import { getPage } from "../lib/api.js";
import { app } from "../lib/app.js";
import { h } from "../lib/dom.js";
import { bytes, count, number, shortNumber, sum } from "../lib/format.js";
import { href } from "../lib/router.js";
import { attentionCounts, UNFINISHED } from "../lib/states.js";

const RECENT_TASKS = 8;
const RATE_INTERVALS = 5;

export function load() {
  return getPage("tasks", { limit: RECENT_TASKS });
}

export function view({ rows }) {
  const { status, activity } = app;
  const replicas = describeReplicas(status);
  const hasNoBanner = (text) => !status.orders.some((order) => text.startsWith(order.sentence));
  const warnings = [
    ...status.degraded.filter(hasNoBanner),
    ...otherCells().flatMap((row) => row.warnings.filter(hasNoBanner).map((text) => `cell ${row.name}: ${text}`)),
  ];
  // The warning about missing replicas comes first: here, or in the banner of every page if the majority is lost.
  const { warning: missing, lacks_majority: lacksMajority } = status.availability ?? {};
  const others = warnings.filter((text) => text !== missing);
  const shown = [...others, ...(status.notices ?? [])]; // a notice leaves the mesh healthy
  const hint = "Submit one with `actonce submit KIND PAYLOAD`, and it appears here.";
  return [
    heading("Overview", { status: health(replicas, warnings), actions: pauseButton() }),
    missing && !lacksMajority && h("div", { key: "missing", role: "status" }, callout("warn", prose(missing))),
    tiles(replicas),
    cellsCard(),
    h(
      "div",
      { class: "columns", key: "graphics" },
      card(
        "Replicas",
        { aside: ["seen from", replica(status.replica)] },
        meshMap(replicas),
        replicaList(replicas),
        failover(status),
      ),
      h(
        "div",
        { class: "stack" },
        card("Throughput", { aside: "outcomes a second" }, throughputChart(activity.history)),
        card("Backlog", { aside: "unfinished tasks" }, backlogChart(activity.history)),
      ),
    ),
    shown.length > 0 &&
      card(
        "Warnings",
        {},
        shown.map((text) => callout("warn", prose(text))),
      ),
    status.overdue.length > 0 &&
      card("Waiting to start", { flush: true, aside: "due for 10 s or more" }, overdueTable(status.overdue)),
    card(
      "Recent tasks",
      { flush: true, aside: h("a", { href: href("tasks") }, "All tasks") },
      rows.length > 0 ? taskTable(rows) : empty("tasks", "No tasks yet", hint),
    ),
  ];
}

function health(replicas, warnings) {
  const down = app.cells.filter((row) => !row.up).length;
  if (down > 0) return badge(`${count(down, "cell")} down`, "bad");
  const missing = replicas.filter((one) => !one.isReached && !one.hasLeft).length;
  if (missing > 0) return badge(`${count(missing, "replica")} out of reach`, "bad");
  return warnings.length > 0 ? badge(count(warnings.length, "warning"), "warn") : badge("healthy", "good");
}

function replicaList(replicas) {
  return h(
    "ul",
    { class: "replica-list" },
    replicas.map((one) =>
      h(
        "li",
        { key: one.name, class: one.tone, title: one.address },
        h("span", { class: "dot" }),
        h("strong", null, one.name),
        one.label,
      ),
    ),
  );
}

function failover({ roster, locks }) {
  const needed = roster?.indispensable; // a follower reports none
  if (!needed) return null;
  const means = locks?.is_armed ? `, with the tie-breaker ${locks.service}` : "";
  const text =
    needed.length > 0
      ? `The mesh cannot lose ${needed.join(" or ")} now.`
      : `The mesh can lose any one replica now${means}.`;
  return h("p", { class: "failover" }, text);
}

function tiles(replicas) {
  const { status, activity } = app;
  const { succeeded, failed, interval_s: intervalS } = activity.history;
  const rate =
    sum([...succeeded.slice(-RATE_INTERVALS), ...failed.slice(-RATE_INTERVALS)]) / (RATE_INTERVALS * intervalS);
  const present = replicas.filter((one) => !one.hasLeft);
  const reached = present.filter((one) => one.isReached).length;
  const attention = attentionCounts(app);
  const { tasks } = status;
  const tile = ({ title, value, note, target, tone = "" }) =>
    h(
      target ? "a" : "div",
      { class: `tile ${tone}`, href: target },
      h("span", null, title),
      h("strong", null, value),
      h("small", null, note),
    );
  return h(
    "div",
    { class: "tiles", key: "tiles" },
    tile({
      title: "Replicas in reach",
      value: `${reached} of ${present.length}`,
      note: `${status.slots.free} of ${status.slots.all} slots free here`,
      tone: reached < present.length ? "bad" : "",
    }),
    tile({
      title: "Throughput",
      value: `${shortNumber(rate)}/s`,
      note: `over the last ${RATE_INTERVALS * intervalS} s`,
    }),
    tile({
      title: "Unfinished",
      value: number(sum(UNFINISHED.map((state) => tasks[state]))),
      note: `${number(tasks.running)} running, ${number(tasks.open)} queued`,
      target: href("tasks", "", { state: "unfinished" }),
    }),
    tile({
      title: "Done",
      value: number(tasks.done),
      note: `${bytes(status.archive.bytes)} archived`,
      target: href("tasks", "", { state: "done" }),
    }),
    tile({
      title: "Needs you",
      value: number(attention.total),
      note: attention.total > 0 ? "approvals, in-doubt effects, failures" : "nothing at the moment",
      target: href("attention"),
      tone: attention.total > 0 ? "warn" : "",
    }),
  );
}
