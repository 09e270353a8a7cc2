// One task: its state, its timeline, its values, and what an operator can do about it.

import { attributeCard } from "../components/attributes.js";
import { eventValue, withValue } from "../components/event-values.js";
import { eventList, isInternal, usageText } from "../components/events.js";
import { lanes } from "../components/lanes.js";
import {
  doubtRequest,
  heldRequests,
  isOperatorQuestion,
  resultRequest,
  signalRequests,
} from "../components/requests.js";
import { optionsButton, retryButton, rewindButton } from "../components/retry.js";
import { cancelButton, deadLetterButtons } from "../components/task-actions.js";
import { usageCard } from "../components/token-usage.js";
import { errorView, isPlaceholder, valueView } from "../components/value.js";
import { badge, callout, card, facts, heading, link, prose, replica, time } from "../components/widgets.js";
import { get, pathOf } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { capitalize, count, duration, now, sum } from "../lib/format.js";
import { href, withParams } from "../lib/router.js";
import { DEAD, stateOf, UNFINISHED } from "../lib/states.js";

const DOUBTS_MAX = 1_000;
const REPLACED = "Its user has regenerated or edited the turn. It needs no operator, and a bulk retry skips it.";

export async function load({ id }) {
  const [explained, timeline] = await Promise.all([get(pathOf("explain", id)), get(pathOf("timeline", id))]);
  // An effect that was under way when its task ended is in doubt too, although no event says so.
  const mayHaveDoubts = DEAD.includes(timeline.state) || timeline.events.some((event) => event.type === "doubt");
  const doubts = mayHaveDoubts ? await get("doubts", { search: id, limit: DOUBTS_MAX }) : [];
  const isAwaited = (event) => explained.waiting_for.some((wait) => wait.name === event.name);
  const withQuestion = (event) => (isOperatorQuestion(event) && isAwaited(event) ? withValue(id, event) : event);
  timeline.events = await Promise.all(timeline.events.map(withQuestion));
  return { explained, timeline, doubts: doubts.filter((row) => row.task === id) };
}

export function view({ explained, timeline, doubts }, route) {
  const { task, state } = explained;
  const isFinished = !UNFINISHED.includes(timeline.state);
  const outcome = isFinished
    ? timeline.events.findLast((one) => one.type === "outcome" && one.name === timeline.state)
    : null;
  const requests = [...signalRequests(explained, timeline), ...heldRequests(explained), ...doubts.map(doubtRequest)];
  requests.push(...(explained.takes_result ?? []).map(resultRequest));
  const reason = explained.replaced ? REPLACED : (explained.held ?? explained.waits);
  const notes = [...explained.guard, ...explained.notes];
  const withInternals = Boolean(route.params.notes);
  const actions = buttons(task, state);
  const status = badge(stateOf(explained));
  const hasError = isFinished && state !== "done";
  const valueOf = (value, event, show = valueView) =>
    isPlaceholder(value) && event ? eventValue(task, event) : show(value);
  const showOutcome = hasError ? errorView : valueView;
  return [
    heading(h("span", { class: "id" }, task), { parent: ["Tasks", href("tasks")], status, actions }),
    reason && requests.length === 0 && h("div", { key: "reason" }, callout("info", prose(reason))),
    requests.length > 0 && card("Needs you", { flush: true }, requests),
    card(null, {}, summary(timeline, outcome)),
    attributeCard(explained.attributes),
    usageCard(explained.usage),
    card("Timeline", {}, lanes(timeline.events, isFinished)),
    h(
      "div",
      { class: "columns", key: "values" },
      card(
        "Payload",
        {},
        valueOf(
          explained.payload,
          timeline.events.find((one) => one.type === "submit"),
        ),
      ),
      card(
        hasError ? "Error" : "Result",
        {},
        isFinished ? valueOf(explained.result, outcome, showOutcome) : h("p", { class: "muted" }, "No outcome yet."),
      ),
    ),
    explained.traceback && card(isFinished ? "Traceback" : "Last failed attempt", {}, valueView(explained.traceback)),
    history(timeline, { withInternals, canRewind: DEAD.includes(state) || heldRequests(explained).length > 0 }),
    (withInternals || !isFinished) && // they may say why it is stuck
      notes.length > 0 &&
      card(
        "Notes of this replica",
        {},
        notes.map((text) => h("p", { class: "muted" }, capitalize(text))),
      ),
  ];
}

function buttons(task, state) {
  if (DEAD.includes(state)) return [deadLetterButtons(task), optionsButton(task)];
  if (state === "dropped") return optionsButton(task);
  return UNFINISHED.includes(state) && cancelButton(task);
}

function summary(timeline, outcome) {
  const { events } = timeline;
  const claim = events.findLast((event) => event.type === "claim" || event.type === "takeover");
  const ofType = (type) => events.filter((event) => event.type === type);
  const total = (text) => (timeline.omitted > 0 ? `at least ${text}` : text);
  const tokens = (name) => sum(events.map((event) => event.usage?.[name] ?? 0));
  const usage = { input_tokens: tokens("input_tokens"), output_tokens: tokens("output_tokens") };
  return facts([
    ["Kind", h("a", { href: href("tasks", "", { kind: timeline.kind }) }, timeline.kind)],
    ["Submitted", time(events[0].at_unix_s)],
    [outcome ? "Duration" : "Open for", duration((outcome?.at_unix_s ?? now()) - events[0].at_unix_s)],
    ["Last replica", replica(claim?.replica)],
    ["Finished steps", total(new Set(ofType("step").map((event) => event.name)).size)],
    ["Takeovers", total(ofType("takeover").length)],
    events.some((event) => event.usage) && ["Tokens", total(usageText(usage))],
    timeline.conversation && ["Conversation", link("conversations", timeline.conversation)],
    timeline.parent && ["Parent", link("tasks", timeline.parent)],
    timeline.after.length > 0 && ["Runs after", timeline.after.map((task) => h("div", null, link("tasks", task)))],
  ]);
}

/** Of a failed task: the call that raised last, unless a step has finished since. */
function failureOf({ state, events }) {
  if (state !== "failed") return null;
  const last = events.findLast((event) => event.error || ["step", "claim", "takeover"].includes(event.type));
  return last?.type === "call" ? last : null;
}

function history(timeline, { withInternals, canRewind }) {
  const { task } = timeline;
  const events = timeline.events.filter((event) => withInternals || !isInternal(event));
  const steps = new Map(events.filter((event) => event.type === "step").map((event) => [event.name, event]));
  const opened = failureOf(timeline);
  function actionOf(event) {
    if (event === opened) return retryButton(task, { label: "Retry from this step" }); // it runs again anyway
    return canRewind && steps.get(event.name) === event && rewindButton(task, event.name);
  }
  const toggle = h(
    "a",
    { href: withParams({ notes: withInternals ? null : "1" }) },
    `${withInternals ? "Hide" : "Show"} internal entries`,
  );
  const omitted = `${count(timeline.omitted, "earlier event")} left out. Run \`actonce explain\` for all of them.`;
  const lacksInputs = steps.size > 0 && !events.some((event) => "duration_s" in event);
  const hint = "Replicas that run with `--record-inputs` also keep the input, duration and token usage of each step.";
  return card(
    "Events",
    { flush: true, aside: toggle },
    timeline.omitted > 0 && h("p", { class: "body muted" }, h("span", null, prose(omitted))),
    eventList(task, events, { withInternals, opened, actionOf }),
    lacksInputs && h("p", { class: "footnote" }, prose(hint)),
  );
}
