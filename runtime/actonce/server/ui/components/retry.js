// The buttons that retry a dead or held task. They first show what it has done, and ask how it shall go on.
//
// Whatever runs, asks or sends something again is shown by a dry run, and needs a second confirmation.

import { get, pathOf, post } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { capitalize } from "../lib/format.js";
import { action } from "./action.js";
import { ask } from "./dialog.js";
import { planView } from "./past-actions.js";
import { readRetryForm, retryForm, WITH_OPTIONS } from "./retry-form.js";
import { callout, prose } from "./widgets.js";

/** It asks nothing if the task has made no action. */
export function retryButton(task, { cell, label = "Retry", tone } = {}) {
  return button({ task, cell }, { label, tone }, (target, past) => (isBlank(past) ? {} : choose(target, past)));
}

export function optionsButton(task) {
  const label = "Retry with options…";
  return button({ task }, { label }, (target, past) => choose(target, past, { way: WITH_OPTIONS }));
}

export function heldButton(task) {
  const note = "The deployed code does not fit its records. It may run steps again, and make new posts.";
  const wording = { title: "Run this task anyway?", confirm: "Run anyway", note };
  return button({ task }, { label: "Run anyway" }, (target, past) => choose(target, past, wording));
}

export function rewindButton(task, step) {
  return button({ task }, { label: "Retry from this step" }, (target, past) =>
    isBlank(past) ? review(target, { step }) : choose(target, past, { way: WITH_OPTIONS, step }),
  );
}

function isBlank(past) {
  return past.actions?.length === 0 && !past.stop;
}

/** `target` is {task, cell}. `requestFor(target, past)` resolves to the body for `/rewind`, or to null to give up. */
function button(target, looks, requestFor) {
  const { task, cell } = target;
  async function decide() {
    const past = await dryRun(target);
    const request = await requestFor(target, past);
    return request && { request, past };
  }
  async function run({ request, past }) {
    const hasOptions = Object.keys(request).length > 0;
    if (hasOptions) await checkUnchanged(target, past);
    await post(pathOf(hasOptions ? "rewind" : "retry", task), request, { cell });
    return request.step ? `Retrying ${task} from step “${request.step}”.` : `Retrying ${task}.`;
  }
  return action({ ...looks, subject: task, decide, run });
}

export function dryRun({ task, cell }, request = {}) {
  return post(pathOf("rewind", task), { ...request, dry_run: true }, { cell });
}

/** The replica applies an answer to the task's latest stop. While a dialog is open, a colleague may cause another. */
async function checkUnchanged(target, shown) {
  const summary = ({ actions, stop }) => JSON.stringify([actions, stop]);
  if (summary(await dryRun(target)) !== summary(shown)) {
    throw new Error(`${target.task} has changed since it was shown, so it was not retried. Look at it again.`);
  }
}

/** Shows the form until it gives a request that the replica allows and the operator confirms. */
async function choose(target, past, { title = "Retry this task?", confirm = "Retry", note, way, step } = {}) {
  // Each round shows the same nodes, so they keep what the operator has entered.
  const form = retryForm(past, { labels: await stepLabels(target), way, step });
  let problem = null;
  for (;;) {
    const name = h("p", { class: "id", tabindex: -1, autofocus: true }, target.task); // or a long form would scroll
    const fields = await ask({ title, confirm, body: [name, problem, note && h("p", null, note), form], isWide: true });
    if (fields === null) return null;
    problem = null;
    try {
      const { request, needsReview } = readRetryForm(fields, past);
      const confirmed = needsReview ? await review(target, request) : request;
      if (confirmed) return confirmed;
    } catch (error) {
      problem = h("div", { role: "alert" }, callout("bad", prose(capitalize(error.message))));
    }
  }
}

/** The steps that have finished, or whose error was caught. They are only suggestions, so a retry works without. */
async function stepLabels({ task, cell }) {
  const { events } = await get(pathOf("timeline", task), { cell }).catch(() => ({ events: [] }));
  const steps = events.filter((event) => ["step", "error"].includes(event.type) && event.name);
  return [...new Set(steps.map((event) => event.name))];
}

/** Shows the dry run of a request. Resolves to the request once it is confirmed, or to null. */
async function review(target, request) {
  const { step } = request;
  const plan = await dryRun(target, step ? { ...request, void_answers: true } : request);
  const sends = plan.behind.some((made) => made.repeats) || Boolean(request.unrelated);
  const fields = await ask({
    title: step ? `Retry from step “${step}”?` : "Retry with these options?",
    body: planView(plan, request),
    confirm: sends ? "Retry and send" : "Retry",
    tone: sends ? "danger" : "primary",
  });
  if (fields === null) return null;
  // Answers become void only if the dry run has shown some.
  return step ? { ...request, void_answers: plan.questions.length > 0 } : request;
}
