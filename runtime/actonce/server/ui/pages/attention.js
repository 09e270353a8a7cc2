// "Needs you": approvals, in-doubt effects, held tasks and dead letters.

import { answerTable } from "../components/bulk-answers.js";
import { groupTable, loadGroups } from "../components/error-groups.js";
import { withValue } from "../components/event-values.js";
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
import { attentionCounts } from "../lib/states.js";

const PAGE_ROWS = 20;
/** More dead letters than these are grouped by error. */
const DEAD_ROWS = 5;
const NO_ROWS = { rows: [], next: null };
/** What explains each listed approval. It is fetched once for a wait. */
let contexts = new Map();

export async function load({ params }) {
  const hasSkipped = app.activity.attention.skipped > 0; // finding none would scan every disputed task
  const [signals, doubts, skipped, held, dead] = await Promise.all([
    getPage("tasks", { waiting_for: "signal", limit: PAGE_ROWS, cursor: params.signals }),
    get("doubts", { limit: PAGE_ROWS }),
    hasSkipped ? getPage("doubts", { skipped: 1, limit: PAGE_ROWS, cursor: params.skipped }) : NO_ROWS,
    getPage("tasks", { waiting_for: "deploy", limit: PAGE_ROWS, cursor: params.held }),
    getPage("dead", { limit: DEAD_ROWS }),
  ]);
  const filter = cell.name ? { cell: cell.name } : {};
  const grouped = dead.next && (await loadGroups(filter).catch(() => null)); // approvals do not depend on it
  const pairs = signals.rows.map(async (row) => [
    waitKey(row),
    contexts.get(waitKey(row)) ?? (await context(row.task)),
  ]);
  contexts = new Map(await Promise.all(pairs));
  return { signals, doubts, skipped, held, dead, grouped, contexts };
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

export function view(data, route) {
  const { signals, doubts, skipped, held, dead, grouped } = data;
  const totals = attentionCounts(app);
  const section = (title, total, blocks, pages) =>
    (blocks.length > 0 || pages) && card(title, { flush: true, aside: number(total) }, blocks, pages);
  // Oldest first, so that a new request does not push the buttons of the others down.
  const approvals = signals.rows.toReversed().flatMap((row) => signalRequests(row, data.contexts.get(waitKey(row))));
  const answers = answerTable(doubts, skipped.rows);
  const effects = [answers, ...[...doubts, ...skipped.rows].map(doubtRequest)].filter(Boolean);
  const letters = grouped?.total > 0 ? groupTable(grouped) : dead.rows.map(deadLetterRequest);
  const allDead = h("a", { class: "button", href: href("dead") }, "All dead letters");
  const sections = [
    section("Approvals", totals.signals, approvals, pager(route, "signals", signals.next)),
    section("In-doubt effects", totals.doubts, effects, pager(route, "skipped", skipped.next)),
    section("Held for a deploy", totals.held, held.rows.flatMap(heldRequests), pager(route, "held", held.next)),
    section("Dead letters", totals.dead, letters, dead.next && h("div", { class: "pager" }, allDead)),
  ];
  const nothing = app.cells.length > 0 ? "Nothing needs you in this cell" : "Nothing needs you";
  const hint = "Tasks that wait for a signal, effects that may or may not have happened, and failed tasks appear here.";
  return [
    heading("Needs you", { note: "Approve sends the signal with the value true, and Reject with false." }),
    sections.some(Boolean) ? sections : card(null, {}, empty("check", nothing, hint)),
  ];
}
