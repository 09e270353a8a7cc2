// "Needs you": approvals, in-doubt effects, held tasks, dead letters, and waits for other signals.

import { answerTable } from "../components/bulk-answers.js";
import { groupTable, loadGroups } from "../components/error-groups.js";
import { withValue } from "../components/event-values.js";
import { kindBox, searchBox } from "../components/filters.js";
import {
  deadLetterRequest,
  doubtRequest,
  heldRequests,
  isOperatorQuestion,
  signalRequests,
} from "../components/requests.js";
import { card, empty, heading, pager } from "../components/widgets.js";
import { cell, get, getPage, pathOf } from "../lib/api.js";
import { app } from "../lib/app.js";
import { h } from "../lib/dom.js";
import { number } from "../lib/format.js";
import { href } from "../lib/router.js";

const PAGE_ROWS = 20;
/** More dead letters than these are grouped by error. */
const DEAD_ROWS = 5;
const NO_ROWS = { rows: [], next: null };
/** What explains each listed approval. It is fetched once for a wait. */
let contexts = new Map();

export async function load({ params }) {
  const { kind, search } = params;
  const isFiltered = Boolean(kind || search);
  const list = (path, position, query) =>
    getPage(path, { ...query, kind, search, limit: PAGE_ROWS, cursor: params[position] });
  const hasSkipped = app.activity.attention.skipped > 0; // finding none would scan every disputed task
  const [approvals, signals, doubts, skipped, held, dead] = await Promise.all([
    list("tasks", "approvals", { waiting_for: "signal", is_question: true }),
    list("tasks", "signals", { waiting_for: "signal", is_question: false }),
    list("doubts", "doubts"),
    hasSkipped ? list("doubts", "skipped", { skipped: 1 }) : NO_ROWS,
    list("tasks", "held", { waiting_for: "deploy" }),
    isFiltered ? NO_ROWS : getPage("dead", { limit: DEAD_ROWS }), // they have a page with filters of their own
  ]);
  const filter = cell.name ? { cell: cell.name } : {};
  const grouped = dead.next && (await loadGroups(filter).catch(() => null)); // approvals do not depend on it
  const pairs = [...approvals.rows, ...signals.rows].map(async (row) => [
    waitKey(row),
    contexts.get(waitKey(row)) ?? (await context(row.task)),
  ]);
  contexts = new Map(await Promise.all(pairs));
  return { approvals, signals, doubts, skipped, held, dead, grouped, contexts, isFiltered };
}

function waitKey(row) {
  return JSON.stringify([row.task, row.waiting_for]);
}

/** The events with the questions, with the payload, and with the last post, which is often the question. */
async function context(task) {
  const { events, needs_value, value_types } = await get(pathOf("timeline", task));
  const chosen = [
    ["Last post", events.findLast((event) => event.type === "post")],
    ["Payload", events.find((event) => event.type === "submit")],
  ];
  const present = chosen.filter(([, event]) => event);
  const pairs = present.map(async ([label, event]) => [label, await withValue(task, event)]);
  const forUsers = events.filter((event) => event.signal_key);
  const forOperators = await Promise.all(events.filter(isOperatorQuestion).map((event) => withValue(task, event)));
  return { context: await Promise.all(pairs), events: [...forUsers, ...forOperators], needs_value, value_types };
}

/** The filters stay when the replica refuses a request, so that they can be corrected. */
export function frame(route, content) {
  return [
    heading("Needs you", { note: "Approve sends the signal with the value true, and Reject with false." }),
    h(
      "div",
      { class: "filters", key: "filters" },
      searchBox(route, "search", "Search by the start of a key or id"),
      kindBox(route, app.activity.kinds),
    ),
    content,
  ];
}

export function view(data, route) {
  const { doubts, skipped, held, isFiltered } = data;
  const totals = app.activity.attention;

  /** The card for the list `data[name]`, whose position is in the parameter of that name. */
  function section(title, name, blocks, total) {
    const pages = pager(route, name, data[name].next);
    if (blocks.length === 0 && !pages) return null;
    // The replica counts neither the matches of a filter, nor the approvals apart from the other signals.
    const knownTotal = pages ? !isFiltered && total : data[name].rows.length;
    const nothingHere = data[name].next ? "None so far. Older tasks remain to be searched." : "None on this page.";
    const rows = blocks.length > 0 ? blocks : h("p", { class: "body muted" }, nothingHere);
    return card(title, { flush: true, aside: knownTotal > 0 && number(knownTotal) }, rows, pages);
  }
  function effectBlocks(rows, purpose) {
    // An answer for many takes all effects of one name, and so also those that a filter hides.
    const answers = !isFiltered && answerTable(rows, purpose);
    return [answers, ...rows.map(doubtRequest)].filter(Boolean);
  }
  const sections = [
    section("Approvals", "approvals", signalBlocks(data.approvals, data.contexts, true)),
    section("In-doubt effects", "doubts", effectBlocks(doubts.rows, "doubts"), totals.doubts),
    section("Skipped effects", "skipped", effectBlocks(skipped.rows, "skipped"), totals.skipped),
    section("Held for a deploy", "held", held.rows.flatMap(heldRequests), totals.held),
    deadLetterCard(data),
    // These come last, because it is usually an app that sends them.
    section("Other signals", "signals", signalBlocks(data.signals, data.contexts, false)),
  ];
  return sections.some(Boolean) ? sections : card(null, {}, nothing(isFiltered));
}

/** A task may wait for an approval and for another signal at once, and is then in both lists. */
function signalBlocks({ rows }, contextsByWait, isQuestion) {
  // Oldest first, so that a new request does not push the buttons of the others down.
  return rows.toReversed().flatMap((row) => {
    const waits = row.waiting_for.filter((wait) => Boolean(wait.is_question) === isQuestion);
    return signalRequests({ ...row, waiting_for: waits }, contextsByWait.get(waitKey(row)));
  });
}

function deadLetterCard({ dead, grouped }) {
  if (dead.rows.length === 0 && !dead.next) return null;
  const letters = grouped?.total > 0 ? groupTable(grouped) : dead.rows.map(deadLetterRequest);
  const more = dead.next && h("div", { class: "pager" }, allDeadLink());
  return card("Dead letters", { flush: true, aside: number(app.activity.dead_letters) }, letters, more);
}

function allDeadLink() {
  return h("a", { class: "button", href: href("dead") }, "All dead letters");
}

function nothing(isFiltered) {
  if (isFiltered) return empty("search", "Nothing matches", "Dead letters have filters of their own.", allDeadLink());
  const title = app.cells.length > 0 ? "Nothing needs you in this cell" : "Nothing needs you";
  const hint = "Tasks that wait for a signal, effects that may or may not have happened, and failed tasks appear here.";
  return empty("check", title, hint);
}
