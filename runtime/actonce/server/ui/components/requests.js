// What waits for an operator, each as a block with its actions: a signal, an in-doubt effect, a held task,
// a dead letter.

import { h } from "../lib/dom.js";
import { sendsOf, setbacks, unconfirmedEffects } from "../lib/states.js";
import { signalButtons } from "./answers.js";
import { attributeTags } from "./attributes.js";
import { eventValue } from "./event-values.js";
import { heldButton } from "./retry.js";
import { deadLetterButtons, doubtButtons, lateResultButton } from "./task-actions.js";
import { taskName } from "./turn.js";
import { errorView, valueView } from "./value.js";
import { badge, replica, time } from "./widgets.js";

/** The signal of `approve(..., by="operator")`. The step of the same name holds its question. */
const OPERATOR_APPROVAL = "operator-approval:";

export function isOperatorApproval(name) {
  return Boolean(name?.startsWith(OPERATOR_APPROVAL));
}

/** Whether an event of a timeline holds a question for an operator. */
export function isOperatorQuestion(event) {
  return event.type === "step" && isOperatorApproval(event.name);
}

function block({ key, title, details, tags, values, actions }) {
  return h(
    "article",
    { class: "request", key, "data-row": true },
    h(
      "header",
      null,
      h("div", null, h("div", { class: "title" }, title), h("p", { class: "muted" }, details), tags),
      h("div", { class: "actions" }, actions),
    ),
    values.length > 0 &&
      h(
        "div",
        { class: "values" },
        values.map(([label, content]) => h("div", null, h("h3", null, label), content)),
      ),
  );
}

/**
 * One block for each signal that a row of `/tasks` waits for. `context` has [label, event] pairs that explain it.
 * `events`, `needs_value` and `value_types` are those of the task's timeline.
 */
export function signalRequests(row, { context = [], events, needs_value = [], value_types = {} }) {
  return row.waiting_for
    .filter((wait) => wait.type === "signal")
    .map((wait) => {
      const asked = events.findLast((one) => one.signal_key && one.name === `${Date.parse(wait.since)} ${wait.name}`);
      const recorded = events.findLast((event) => isOperatorQuestion(event) && event.name === wait.name);
      function explanation(pairs) {
        const values = pairs.map(([label, event]) => [label, eventValue(row.task, event)]);
        if (recorded) values.unshift(["Question", eventValue(row.task, recorded)]);
        else if (asked) values.unshift(["Question", valueView(asked.question)]);
        return values;
      }
      // A dialog covers the page, so it repeats the last post even where the page shows that in its timeline.
      const lastPost = events.findLast((event) => event.type === "post");
      const question = () => explanation(lastPost && context.length === 0 ? [["Last post", lastPost]] : context);
      const expected = { needsValue: needs_value.includes(wait.name), type: value_types[wait.name] };
      return block({
        key: `${row.task} ${wait.name} ${wait.id}`,
        title: [taskName(row), badge(isOperatorApproval(wait.name) ? "for staff" : wait.name, "wait")],
        details: ["Asked ", time(wait.since), wait.until && [" · times out ", time(wait.until)]],
        values: explanation(context),
        actions: signalButtons(row.task, wait, { ...expected, question }),
      });
    });
}

/** A block if a row of `/tasks` waits for a deploy. */
export function heldRequests(row) {
  return row.waiting_for
    .filter((wait) => wait.type === "deploy")
    .map((wait) =>
      block({
        key: `${row.task} held`,
        title: [taskName(row), badge("held", "warn")],
        details: ["Held ", time(wait.since), ". It does not fit the deployed code: roll back, or deploy a fix."],
        values: [["Divergence", errorView(wait.name)]],
        actions: heldButton(row.task),
      }),
    );
}

export function doubtRequest(row) {
  const needsNoAnswer = row.waits?.startsWith("is "); // it is being sent again or looked up, or waits for a retry
  const advice = needsNoAnswer ? `It ${row.waits}.` : "Check there whether it arrived.";
  const known = [
    ["Error", row.error],
    ["User", row.user],
    ["Short key", row.short_key],
  ].filter(([, value]) => value);
  const sends = sendsOf(row);
  const sendText = ({ by, at }) => ["by ", replica(by), " ", time(at)];
  const sendItem = (send) => h("li", null, h("span", null, "Sent ", sendText(send)));
  const values = [["Body", row.body], ...known].map(([label, value]) => [label, valueView(value)]);
  if (sends.length > 1) values.unshift(["Sends", h("ol", { class: "made" }, sends.map(sendItem))]);
  return block({
    key: `${row.effect} ${row.round}`, // the buttons for a new send are new, so a click that was aimed before it misses
    title: [taskName(row), badge(row.waits ? "in doubt" : "skipped", "warn")],
    details: [
      h("code", null, row.effect),
      sends.length > 1 ? ` was sent ${sends.length} times, last ` : " was sent ",
      sendText(sends.at(-1)),
      " to ",
      h("code", null, row.sink),
      `. ${advice}`,
    ],
    values,
    actions: doubtButtons(row),
  });
}

export function resultRequest(effect) {
  return block({
    key: effect,
    title: [h("code", null, effect), badge("marked as posted", "warn")],
    details: ["If the task has failed for lack of the right result, add it, and retry the task."],
    values: [],
    actions: lateResultButton(effect),
  });
}

export function deadLetterRequest(row) {
  const details = [...setbacks(row), ...unconfirmedEffects(row), row.cell && `cell ${row.cell}`];
  return block({
    key: `${row.task} ${row.cell}`,
    title: [taskName(row), badge(row.state), row.continued && badge("chat has gone on", "warn")],
    details: ["Ended ", time(row.ended), details.filter(Boolean).map((text) => ` · ${text}`)],
    tags: attributeTags(row),
    values: row.error === null ? [] : [["Error", errorView(row.error)]],
    actions: deadLetterButtons(row.task, row.cell),
  });
}
