// Retries, drops or cancels all tasks that a filter selects: a dry run, a confirmation, and then the progress.
//
// The API names each selected task by a `ref`, which stands for one failure of it. Sending it again changes nothing.
// `bulk-answers.js` answers in-doubt effects with the same steps.

import { get, post } from "../lib/api.js";
import { hasScope } from "../lib/app.js";
import { h, render } from "../lib/dom.js";
import { capitalize, count, number } from "../lib/format.js";
import { isNarrowed, queryOf } from "../lib/selection.js";
import { action } from "./action.js";
import { ask, field, withProgress } from "./dialog.js";
import { comparison, RETRY_CAVEAT } from "./past-actions.js";
import { dryRun as dryRunOfTask } from "./retry.js";
import { acceptBox } from "./retry-form.js";
import { CANCEL_CAVEAT } from "./task-actions.js";
import { checkFields, describeFilter } from "./task-filters.js";
import { callout } from "./widgets.js";

const PAGE_ROWS = 500;
const BATCH_REFS = 200;
const REASONS_MAX = 8;
const REPEAT_ADVICE = "Continue here, or start again with this filter on any replica. Both are safe.";
const VERBS = {
  retry: {
    done: "retried",
    tone: "primary",
    consequence: `Each gets all its attempts back. ${RETRY_CAVEAT}`,
  },
  drop: { done: "dropped", tone: "danger", consequence: "They leave the dead letters without running." },
  cancel: {
    done: "cancelled",
    tone: "danger",
    consequence: `Their handlers are stopped. ${CANCEL_CAVEAT}`,
  },
};
const REASONS = {
  cancelled: "cancelled, so no longer wanted",
  late: "came late, and may have run already",
  replaced: "replaced by the user, who regenerated or edited the turn",
  continued: "the chat has gone on since",
  changed: "changed in the meantime",
  internal: "internal to Actonce",
  answered: "answered by somebody else in the meantime",
  "asked again": "in doubt anew, as after a resend, so check them again",
};

/** A button for each of `verbs`. There is none without a filter, or for a token that may not use them. */
export function bulkButtons(verbs, filter, suffix = "") {
  if (!hasScope("admin") || !isNarrowed(filter)) return null;
  return verbs.map((verb) =>
    action({ label: `${capitalize(verb)}${suffix}…`, subject: "bulk", ...bulkAction(verb, filter) }),
  );
}

function bulkAction(verb, filter) {
  const plan = { verb, refs: [], rows: [], dry_run: true };
  async function decide() {
    checkFields();
    Object.assign(plan, { refs: [], rows: [], cells: new Map() });
    if (!(await withProgress("Dry run", dryRun(plan, filter)))) return null;
    const dialog = confirmation(plan, filter); // shown again after "Back", with what was entered
    for (;;) {
      const fields = await ask(dialog);
      if (fields === null) return null;
      const skip = !fields.asked || Boolean(fields.skip); // unasked, also a chat that goes on from now is left alone
      const refs = plan.refs.filter((_, index) => willChange(plan.rows[index], skip));
      const job = { verb, refs, rows: [], skip_continued: skip, repair: readRepair(fields) };
      const hasAnswers = job.repair.same || job.repair.unrelated;
      if (!hasAnswers || (await confirmAnswers(plan, job))) return job;
    }
  }
  const words = { title: capitalize(verb), done: VERBS[verb].done, noun: "task", advice: REPEAT_ADVICE };
  return { decide, run: (job) => apply(job, words) };
}

function repairFields() {
  const names = (name) => h("textarea", { name, rows: 2, spellcheck: "false" });
  return h(
    "details",
    null,
    h("summary", null, "Answer for tasks that have failed with StepsChanged"),
    h(
      "div",
      { class: "fields" },
      acceptBox(),
      h("p", { class: "muted" }, "Name finished side effects by their sink, effect, kind or id, one on each line."),
      field("These stand in place of the new side effects", names("same")),
      field("These are unrelated to the new side effects, which are sent", names("unrelated")),
    ),
  );
}

function readRepair(fields) {
  const repair = fields.accept_differences ? { accept_differences: true } : {};
  for (const option of ["same", "unrelated"]) {
    const lines = (fields[option] ?? "").split("\n").map((line) => line.trim());
    if (lines.some(Boolean)) repair[option] = lines.filter(Boolean);
  }
  return repair;
}

/** Shows the stop of the oldest task as an example, since the answers apply to actions that nobody has looked at. */
async function confirmAnswers(plan, { refs, repair, skip_continued }) {
  const oldest = plan.rows.find((row) => willChange(row, skip_continued));
  if (!oldest) return true;
  const { stop } = await dryRunOfTask({ task: oldest.task, cell: plan.cells.get(oldest.task) });
  const listed = (names) => names.map((name) => [" ", h("code", null, name)]);
  const body = [
    repair.same && h("p", null, "Finished side effects that stand in place of new ones:", listed(repair.same)),
    repair.unrelated &&
      callout("warn", ["New side effects are sent, even if they do repeat one of these:", listed(repair.unrelated)]),
    h("p", null, "The oldest task is ", h("code", null, oldest.task), ". The others may differ from it."),
    stop ? comparison(stop) : h("p", null, "It has not failed at a side effect, so there is no new one to show."),
  ];
  const confirm = repair.unrelated ? "Retry and send" : "Retry";
  const tone = repair.unrelated ? "danger" : "primary";
  const title = `Answer for ${count(refs.length, "task")}?`;
  return (await ask({ title, body, confirm, tone, isWide: true })) !== null;
}

async function* dryRun(plan, filter) {
  let cursor = null;
  do {
    yield { text: `Found ${count(plan.refs.length, "task")} so far.` };
    const page = await get(`select/${plan.verb}`, { ...queryOf(filter), limit: PAGE_ROWS, cursor });
    plan.refs.push(...page.rows.map((row) => row.ref));
    for (const row of page.rows) plan.cells.set(row.task, row.cell);
    plan.damaged = page.damaged;
    cursor = page.next;
  } while (cursor);
  plan.refs.sort(); // oldest first, or a task that failed because of another would fail again
  yield* send(plan, "Checked");
}

/** Sends the refs that have no answer in `rows` yet, so that it can go on after an error. */
export async function* send({ verb, refs, rows, dry_run, skip_continued, repair }, word) {
  while (rows.length < refs.length) {
    yield { text: `${word} ${number(rows.length)} of ${number(refs.length)}.`, share: rows.length / refs.length };
    const batch = refs.slice(rows.length, rows.length + BATCH_REFS);
    rows.push(...(await post(`bulk/${verb}`, { refs: batch, dry_run, skip_continued, ...repair })));
  }
}

export function willChange(row, skipContinued = false) {
  return !row.reason && !(skipContinued && row.continued);
}

function confirmation({ verb, rows, damaged }, filter) {
  const { done, tone, consequence } = VERBS[verb];
  const changing = rows.filter((row) => willChange(row));
  const continued = changing.filter((row) => row.continued);
  const labelFor = (skip) => `${capitalize(verb)} ${count(changing.length - (skip ? continued.length : 0), "task")}`;
  const label = h("span", null, labelFor(true));
  const onchange = ({ target }) => render(label, labelFor(target.checked));
  const matches = count(rows.length, "task matches", "tasks match");
  const chats = count(new Set(continued.map((row) => row.conversation)).size, "chat has", "chats have");
  const body = [
    describeFilter(filter),
    h("p", null, h("strong", null, `${matches}.`), " Nothing has changed yet."),
    leftOut(verb, rows),
    verb === "retry" && changing.length > 0 && repairFields(),
    damaged > 0 && callout("warn", `${count(damaged, "damaged archive row")} could not be searched.`),
    continued.length > 0 && [
      callout("warn", `${chats} gone on since the failure. If the user has asked again, a retry acts twice.`),
      h("input", { type: "hidden", name: "asked", value: "yes" }),
      h(
        "label",
        { class: "check" },
        h("input", { type: "checkbox", name: "skip", checked: true, autofocus: true, onchange }),
        `Skip these (${count(continued.length, "task")})`,
      ),
    ],
    changing.length > 0 && h("p", { class: "muted" }, consequence),
  ];
  if (changing.length === 0) return { title: `Nothing can be ${done}`, body, confirm: null };
  return { title: `${capitalize(verb)} these tasks?`, body, tone, confirm: label };
}

/** The rows that the action has not changed, or not for certain. */
export function leftOut(verb, rows) {
  const inState = (state) => rows.filter((row) => row.state === state);
  // The API also lists a cancellation as refused if it is stored, but its task's ending is not known yet.
  const refused = verb === "cancel" ? "not confirmed" : "refused";
  return [byReason(inState("skipped"), "skipped"), byReason(inState("refused"), refused)];
}

/** How many of these rows there are, for each reason. */
function byReason(left, word) {
  const reasons = [...Map.groupBy(left, (row) => row.reason)].sort(([, one], [, other]) => other.length - one.length);
  const item = ([reason, { length }]) => h("li", null, `${number(length)} × ${REASONS[reason] ?? reason}`);
  const rest = reasons.length - REASONS_MAX;
  return (
    left.length > 0 &&
    h(
      "div",
      null,
      h("h3", null, `${number(left.length)} ${word}`),
      h("ul", null, reasons.slice(0, REASONS_MAX).map(item), rest > 0 && h("li", null, count(rest, "more reason"))),
    )
  );
}

/** Sends a confirmed job, and reports what it did and what it left. `advice` is for a job that has not finished. */
export async function apply(job, { title: doing, done, noun, advice }) {
  const { verb, refs, rows } = job;
  let goesOn = true;
  while (goesOn) {
    let problem = null;
    try {
      await withProgress(`${doing} ${count(refs.length, noun)}`, send(job, "Sent"));
    } catch (error) {
      problem = capitalize(error.message);
    }
    const changed = rows.filter((row) => willChange(row)).length;
    const isComplete = rows.length === refs.length;
    const body = [
      h("p", null, h("strong", null, `${capitalize(done)} ${number(changed)} of ${count(refs.length, noun)}.`)),
      leftOut(verb, rows),
      problem && callout("bad", problem),
      !isComplete && h("p", { class: "muted" }, advice),
    ];
    const title = isComplete ? "Finished" : problem ? "Interrupted" : "Stopped";
    goesOn = (await ask({ title, body, confirm: !isComplete && "Continue", dismiss: "Close" })) !== null;
  }
  document.querySelector("main")?.focus({ preventScroll: true }); // the button is disabled, and may soon be gone
}
