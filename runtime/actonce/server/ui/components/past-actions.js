// Shows the answer of a dry run of `/rewind`: what a task has done, why it has stopped, and what a retry would redo.

import { h } from "../lib/dom.js";
import { capitalize, count } from "../lib/format.js";
import { valueView } from "./value.js";
import { badge, callout, prose } from "./widgets.js";

const TYPES = { post: "Post to", effect: "Effect", child: "Child of kind", step: "Step" };
const TONES = { finished: "good", "in doubt": "warn", refused: "bad", new: "info" };
const SITUATIONS = {
  "other input": "It has failed, because it now gives other input to a side effect that it has already made.",
  refused: "It has failed, because it now gives other input to a side effect that was refused.",
  "left out": "It has failed, because it no longer comes to a side effect that it has already made.",
  "new action": "It has failed before a new side effect, because that could repeat one that it has already made.",
};

/** A dry run runs no handler, so this is all that can be said about a retry beforehand. */
export const RETRY_CAVEAT =
  "A task fails before it sends anything that could replace a finished side effect, " +
  "unless an operator has allowed that.";

function actionTitle({ id, type, target, state }) {
  const what = h("span", null, `${TYPES[type]} `, h("code", null, target));
  return [
    h("span", { class: "title" }, badge(state, TONES[state]), what),
    id !== null && h("span", { class: "id muted" }, id),
  ];
}

/** Actions with their input on one line. The list scrolls if it is long. */
export function actionList(actions) {
  const item = (made) => h("li", null, actionTitle(made), h("span", { class: "id" }, JSON.stringify(made.input)));
  return h("ol", { class: "made" }, actions.map(item));
}

/** The earlier actions of a stop beside the new one. With `canPick`, the form's field "picked" is the id of one. */
export function comparison(stop, { canPick = false } = {}) {
  function item(made) {
    const title = h("span", null, actionTitle(made));
    if (!canPick || made.id === null) return h("li", null, title, valueView(made.input));
    const radio = h("input", { type: "radio", name: "picked", value: made.id });
    return h("li", null, h("label", { class: "option" }, radio, title), valueView(made.input));
  }
  const side = (title, actions) => section(title, h("ol", { class: "made" }, actions.map(item)));
  const earlier = stop.earlier.length > 1 ? `Earlier: ${count(stop.earlier.length, "action")}` : "Earlier";
  return [
    h("p", null, SITUATIONS[stop.situation]),
    h("div", { class: "values" }, side(earlier, stop.earlier), stop.new && side("New", [stop.new])),
    stop.advice && callout("warn", prose(capitalize(stop.advice))),
  ];
}

function section(title, content) {
  return h("section", { "aria-label": title }, h("h3", null, title), content);
}

/** What `request` would run, ask and send again, according to `plan`, the answer of its dry run. */
export function planView(plan, request) {
  const byId = new Map((plan.actions ?? []).map((made) => [made.id, made]));
  const names = (title, labels) =>
    labels.length > 0 &&
    section(
      title,
      labels.map((label) => h("p", { class: "id" }, label)),
    );
  function actions(title, ids) {
    if (ids.length === 0 || !ids.every((id) => byId.has(id))) return names(title, ids);
    return section(title, actionList(ids.map((id) => byId.get(id))));
  }
  const behind = (repeats) => plan.behind.filter((made) => made.repeats === repeats).map((made) => made.id);
  const named = (answers = []) =>
    [...byId.values()]
      .filter((made) => made.state !== "refused" && (answers.includes(made.id) || answers.includes(made.target)))
      .map((made) => made.id);
  const [repeated, same, unrelated] = [behind(true), named(request.same), named(request.unrelated)];
  const answered = new Set([...repeated, ...same, ...unrelated]);
  const releasesNew = plan.stop?.new && plan.stop.earlier.some(({ id }) => [...repeated, ...unrelated].includes(id));
  return [
    h("p", null, h("code", null, plan.task)),
    names("Finished steps that run again", plan.steps),
    names("Questions that are asked again, without their answers", plan.questions),
    actions("Made again, with the input that the code then gives", repeated),
    actions("These stand in place of a new side effect", same),
    actions("These no longer hold a new side effect back", unrelated),
    releasesNew && section("The side effect that it was about to send", actionList([plan.stop.new])),
    actions(
      "Not chosen to be made again",
      behind(false).filter((id) => !answered.has(id)),
    ),
    request.accept_differences && h("p", null, "Finished side effects stand, even if they had other input or are left out."),
    h("p", { class: "muted" }, `Nothing has changed yet, and no code has run. ${RETRY_CAVEAT}`),
  ];
}
