// Gives one answer about all in-doubt effects of one name, in all cells: a count, a confirmation, and the progress.
//
// Each `ref` stands for one request of one effect. So only the doubts that were counted get the answer.

import { get } from "../lib/api.js";
import { hasScope } from "../lib/app.js";
import { h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { sendsOf } from "../lib/states.js";
import { action } from "./action.js";
import { apply, leftOut, send, willChange } from "./bulk-actions.js";
import { ask, withProgress } from "./dialog.js";
import { valueView } from "./value.js";
import { callout, table, time } from "./widgets.js";

const PAGE_ROWS = 500;
/** Begins the `sink` of a `ctx.effect`. */
const EFFECT_PREFIX = "effect:";
const ANSWERS = {
  posted: {
    label: "Mark all as posted",
    consequence: "Each counts as posted, and is never sent. A handler that uses its result fails: answer those singly.",
  },
  resend: {
    label: "Send all again",
    consequence: "One that did arrive, or is still on its way, may happen twice.",
  },
  skip: {
    label: "Give all up",
    consequence: "A handler that waits for one gets EffectFailed, even if it has happened.",
  },
};
const WORDS = {
  title: "Answer for",
  done: "resolved",
  noun: "effect",
  advice: "Continue here, which is safe. If you start again, check first what is in doubt by then.",
};

/**
 * A row with the three answers for each name among these rows of `/doubts`. A token that may not answer gets none.
 * `purpose` is "doubts" or "skipped".
 */
export function answerTable(rows, purpose) {
  if (!hasScope("admin") || rows.length < 2) return null;
  const sinks = new Set(rows.map((row) => row.sink));
  const groups = [...sinks].sort().map((sink) => ({ purpose, sink }));
  const run = (job) => apply(job, WORDS);
  const buttons = (group) =>
    Object.entries(ANSWERS).map(([verb, { label }]) =>
      action({ label: `${label}…`, subject: "bulk", decide: () => decide(verb, group), run }),
    );
  const columns = [
    { title: "Answer many at once", class: "fill", cell: describe },
    { title: "", cell: (group) => h("div", { class: "actions" }, buttons(group)) },
  ];
  return table(columns, groups, (group) => group.sink);
}

function describe({ purpose, sink }) {
  const state = purpose === "skipped" ? "Skipped" : "In-doubt";
  if (!sink.startsWith(EFFECT_PREFIX)) return [`${state} posts to `, h("code", null, sink)];
  return [`${state} calls of `, h("code", null, sink.slice(EFFECT_PREFIX.length))];
}

/** Resolves to the job once the operator has confirmed it, or to null. */
async function decide(verb, group) {
  const plan = { verb, selected: [], refs: [], rows: [], dry_run: true };
  if (!(await withProgress("Dry run", dryRun(plan, group)))) return null;
  const refs = plan.refs.filter((_, index) => willChange(plan.rows[index]));
  if ((await ask(confirmation(plan, group, refs.length))) === null) return null;
  return { verb, refs, rows: [] };
}

async function* dryRun(plan, { purpose, sink }) {
  let cursor = null;
  do {
    yield { text: `Found ${count(plan.selected.length, "effect")} so far.` };
    const page = await get(`select/${purpose}`, { sink, limit: PAGE_ROWS, cursor });
    plan.selected.push(...page.rows);
    plan.damaged = page.damaged;
    cursor = page.next;
  } while (cursor);
  plan.refs = plan.selected.map((row) => row.ref).sort(); // those of the oldest task first
  yield* send(plan, "Checked");
}

function confirmation({ verb, selected, rows, damaged }, group, changing) {
  const { label, consequence } = ANSWERS[verb];
  const times = selected.flatMap((row) => sendsOf(row).map((one) => one.at)).sort();
  const resent = selected.filter((row) => sendsOf(row).length > 1);
  const error = selected.find((row) => row.error)?.error;
  const matches = count(rows.length, "effect matches", "effects match");
  const body = [
    h("p", null, describe(group)),
    h("p", null, h("strong", null, `${matches}.`), " Nothing has changed yet."),
    times.length > 0 && h("p", null, "The first was sent ", time(times[0]), ", and the last ", time(times.at(-1)), "."),
    // A colleague may have resent them since the page was drawn, and the dry run has selected those new doubts.
    resent.length > 0 && callout("warn", `${count(resent.length, "effect has", "effects have")} already been sent again.`),
    error && h("div", null, h("h3", null, "The latest error"), valueView(error)),
    leftOut(verb, rows),
    damaged > 0 && callout("warn", `${count(damaged, "damaged archive row")} could not be searched.`),
    changing > 0 && [
      callout("warn", consequence),
      h("p", { class: "muted" }, "A doubt that arises from now on is left alone, also after somebody else's resend."),
    ],
  ];
  if (changing === 0) return { title: "Nothing can be resolved", body, confirm: null };
  return { title: `${label}?`, body, tone: "danger", confirm: `Answer for ${count(changing, "effect")}` };
}
