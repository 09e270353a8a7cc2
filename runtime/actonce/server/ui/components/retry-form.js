// The form in which an operator chooses how a task goes on. Its fields become the body of `POST /rewind/TASK`.

import { h } from "../lib/dom.js";
import { capitalize, count } from "../lib/format.js";
import { field } from "./dialog.js";
import { actionList, comparison, RETRY_CAVEAT } from "./past-actions.js";
import { badge, callout } from "./widgets.js";

/** The values of the field "way", besides the index of one of the stop's choices. */
const PLAIN = "plain";
export const WITH_OPTIONS = "options";

/**
 * `past` is the answer of a dry run without options, and `labels` are the steps to suggest.
 * `way` and `step` are chosen at first. A stop has no default, since only a person can answer it.
 */
export function retryForm(past, { labels, way = past.stop ? null : PLAIN, step }) {
  const { stop } = past;
  function option(value, title, meaning, sends = false) {
    const radio = h("input", { type: "radio", name: "way", value, required: true, checked: value === way });
    const heading = h("span", { class: "title" }, h("strong", null, title), sends && badge("sends", "warn"));
    return h("label", { class: "option" }, radio, h("span", null, heading, h("span", { class: "muted" }, meaning)));
  }
  const choices = (stop?.choices ?? []).map(({ request, meaning, sends }, index) =>
    option(index, choiceTitle(request, stop), `${capitalize(meaning)}.`, sends),
  );
  const plainMeaning = stop ? "After a rollback or a fix. With the same code, it will fail again." : RETRY_CAVEAT;
  return [
    stop && comparison(stop, { canPick: needsPick(stop) }),
    pastView(past),
    h(
      "fieldset",
      null,
      h("legend", null, "How shall it go on?"),
      choices,
      option(PLAIN, "Retry without options", plainMeaning),
      option(WITH_OPTIONS, "Choose options", "Go back to a step, or answer for each side effect. A dry run comes first."),
    ),
    optionFields(past.actions ?? [], labels, step),
  ];
}

function needsPick(stop) {
  return stop.earlier.length > 1 && stop.choices.some(({ request }) => request.same);
}

function choiceTitle(request, stop) {
  if (request.same) return needsPick(stop) ? "It is the same as the side effect picked above" : "It is the same side effect";
  if (request.unrelated) return "It is another side effect";
  if (request.accept_differences) return "Keep what was done";
  return stop.situation === "refused" ? "Send it with the new input" : "Make it again";
}

function pastView({ actions, stop }) {
  if (actions.length === 0) return h("p", null, "It has made no post, effect or child so far.");
  const summary = h("summary", null, `It has made ${count(actions.length, "side effect")} so far`);
  return h("details", { open: !stop }, summary, actionList(actions));
}

/** The style sheet shows them only while "Choose options" is checked. */
function optionFields(actions, labels, step) {
  const input = h("input", { name: "step", value: step, list: "step-labels", autocomplete: "off" });
  const suggestions = labels.map((label) => h("option", { value: label }));
  return h(
    "div",
    { class: "retry-options" },
    field("Run again from this finished step (optional)", input),
    h("datalist", { id: "step-labels" }, suggestions),
    acceptBox(),
    actions.length > 0 && h("div", { class: "made" }, actions.map(answerField)),
  );
}

export function acceptBox() {
  const box = h("input", { type: "checkbox", name: "accept_differences" });
  return h("label", { class: "check" }, box, "Go on although finished side effects had other input, or are left out, or a failure hook has acted");
}

/** The value of an answer is a list of the request's field and the id or name to put in it. */
function answerField({ id, target, state }, index) {
  const option = (title, ...answer) => h("option", { value: JSON.stringify(answer) }, title);
  const select = h(
    "select",
    { name: `answer ${index}` },
    h("option", { value: "" }, "No answer"),
    state !== "refused" && [
      option("The new side effect is this one", "same", id),
      option(`Each “${target}” stands for its new form`, "same", target),
      option("The new side effect is another one: send it", "unrelated", id),
      option(`No new side effect repeats any “${target}”: send them`, "unrelated", target),
    ],
    option("Make it again", "repeat", id),
  );
  return field(h("span", { class: "id" }, id), select);
}

/** The `request` that the fields ask for, and whether it `needsReview` in a dry run. Throws if a pick is missing. */
export function readRetryForm(fields, { stop }) {
  if (fields.way === PLAIN) return { request: {}, needsReview: false };
  if (fields.way === WITH_OPTIONS) return { request: readOptions(fields), needsReview: true };
  const { request, sends } = stop.choices[fields.way];
  if (!request.same || !needsPick(stop)) return { request, needsReview: sends };
  if (!fields.picked) throw new Error("Pick the earlier side effect that is the same as the new one.");
  return { request: { ...request, same: [fields.picked] }, needsReview: sends };
}

function readOptions(fields) {
  const request = {};
  if (fields.step) request.step = fields.step;
  if (fields.accept_differences) request.accept_differences = true;
  for (const [name, value] of Object.entries(fields)) {
    if (!name.startsWith("answer ") || value === "") continue;
    const [option, subject] = JSON.parse(value);
    request[option] = [...(request[option] ?? []), subject];
  }
  return request;
}
