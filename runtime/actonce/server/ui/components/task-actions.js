// The actions on a task and on an in-doubt effect.

import { pathOf, post } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { parseJson } from "../lib/json.js";
import { sendsOf } from "../lib/states.js";
import { action } from "./action.js";
import { field } from "./dialog.js";
import { retryButton } from "./retry.js";

export const CANCEL_CAVEAT = "Effects that were posted stay posted, and one that is in doubt may have been sent.";

export function confirmation(title, subject, consequence) {
  return () => ({ title, tone: "danger", body: [h("p", { class: "id" }, subject), h("p", null, consequence)] });
}

export function cancelButton(task) {
  const consequence = `Its handler is stopped. ${CANCEL_CAVEAT}`;
  const dialog = confirmation("Cancel this task?", task, consequence);
  async function run() {
    const { state } = await post(pathOf("cancel", task));
    if (state !== "cancelled") throw new Error(`${task} was not cancelled, because it had ended: it is ${state}.`);
    return `Cancelled ${task}.`;
  }
  return action({ label: "Cancel task", subject: task, dialog, run });
}

export function deadLetterButtons(task, cell) {
  const dialog = confirmation("Drop this task?", task, "It leaves the dead letters without running.");
  async function run() {
    await post(pathOf("drop", task), {}, { cell });
    return `Dropped ${task}.`;
  }
  return [retryButton(task, { cell, tone: "primary" }), action({ label: "Drop", subject: task, dialog, run })];
}

export function checkJson({ target }) {
  try {
    if (target.value || target.required) JSON.parse(target.value);
    target.setCustomValidity("");
  } catch {
    target.setCustomValidity('Write JSON, such as {"approved": true}. Text needs double quotes.');
  }
}

/** The request names the doubt's `round`. So the replica refuses it if there was a send that the row did not show. */
function answerButton({ effect, round }, label, answer, dialog) {
  async function run({ result }) {
    const body = { answer, round, result: result ? parseJson(result) : undefined };
    const resolved = await post(pathOf("doubts", effect), body);
    return `Resolved ${effect}: ${resolved.answer}.`;
  }
  return action({ label, subject: effect, dialog, run });
}

function postedButton(doubt, label, question, consequence) {
  return answerButton(doubt, label, "posted", () => {
    const dialog = confirmation(question, doubt.effect, consequence)();
    const input = h("textarea", { name: "result", rows: 3, spellcheck: "false", oninput: checkJson });
    return { ...dialog, body: [...dialog.body, field("Result as JSON, needed if the handler uses it", input)] };
  });
}

/** `doubt` is a row of `/doubts`. */
export function doubtButtons(doubt) {
  const { effect } = doubt;
  const button = (label, answer, dialog) => answerButton(doubt, label, answer, dialog);
  const { length: sendCount } = sendsOf(doubt);
  const risk =
    sendCount > 1
      ? `It has already been sent ${sendCount} times, and each of these may have arrived.`
      : "If it did arrive, it may happen twice.";
  return [
    postedButton(doubt, "Mark as posted", "Did it happen?", "It counts as posted, and is never sent."),
    button("Send again", "resend", confirmation("Send it again?", effect, risk)),
    button("Give up", "skip", confirmation("Give it up?", effect, "If it did not arrive, it never happens.")),
  ];
}

export function lateResultButton(effect) {
  return postedButton({ effect }, "Add result", "What did it return?", "The handler gets it when you retry the task.");
}
