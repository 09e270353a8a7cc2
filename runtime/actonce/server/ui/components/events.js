// The events of a task as a list. Each opens to show its input, value and traceback.

import { h } from "../lib/dom.js";
import { absolute, awaitedText, bytes, capitalize, duration, number, stepTitle } from "../lib/format.js";
import { toneOf } from "../lib/states.js";
import { eventValue, prefetch } from "./event-values.js";
import { icon } from "./icons.js";
import { preview } from "./value.js";
import { replica } from "./widgets.js";

const INTERNAL = ["note", "wake", "unload"];
const VALUE_TITLES = { submit: "Payload", step: "Result", post: "Body", receipt: "Receipt", outcome: "Outcome" };

/** A call to the task, and each kind of reply to it, by the `call_part` of its event. */
const CALL_PARTS = {
  request: { tone: "wait", verb: "Received", valueTitle: "Value" },
  answer: { tone: "good", verb: "Answered", valueTitle: "Answer" },
  refusal: { tone: "warn", verb: "Refused", valueTitle: "Reason" },
  closure: { tone: "plain", verb: "Ended without answering", valueTitle: "Value" },
};

const KINDS = {
  submit: ["plain", () => "Submitted"],
  claim: ["info", () => "Started"],
  takeover: ["warn", ({ name }) => `Took over from ${name}`],
  step: ["accent", ({ name }) => `Step ${stepTitle(name)}`],
  call: ["accent", ({ name, error }) => `${error ? "Error in" : "Call"} ${stepTitle(name)}`],
  error: [
    "bad",
    ({ name, attempt }) => (name ? `Recorded the error of ${stepTitle(name)}` : `Attempt ${attempt ?? ""} failed`),
  ],
  post: ["teal", ({ sink }) => `Posting to ${sink}`],
  receipt: ["teal", () => "Posted"],
  doubt: ["warn", () => "Effect in doubt"],
  resolution: ["teal", ({ resolution }) => (resolution === "refused" ? "Effect refused" : "Effect resolved")],
  wait: ["wait", (event) => (event.name === "sleep" ? "Sleeps" : `Waits for ${awaitedText(event)}`)],
  wake: ["wait", () => "Woke up"],
  unload: ["wait", () => "Unloaded"],
  signal: ["wait", ({ name }) => `Signal ${name}`],
  cancel: ["plain", () => "Cancel requested"],
  retry: ["info", () => "Retry requested"],
  outcome: [null, ({ name }) => capitalize(name)],
};

export function isInternal(event) {
  return INTERNAL.includes(event.type);
}

export function eventTitle(event) {
  if (event.call_part) return `${CALL_PARTS[event.call_part].verb} call ${event.call_name}`;
  return KINDS[event.type]?.[1](event) ?? "Note";
}

export function eventTone(event) {
  if (event.error) return "bad";
  if (event.call_part) return CALL_PARTS[event.call_part].tone;
  return event.type === "outcome" ? toneOf(event.name) : (KINDS[event.type]?.[0] ?? "plain");
}

export function revealEvent(id) {
  const details = document.getElementById(`event-${id}`);
  details.open = true;
  details.querySelector("summary").focus();
}

export function usageText({ input_tokens = 0, output_tokens = 0 }) {
  return `${number(input_tokens)} in, ${number(output_tokens)} out`;
}

function detail(event) {
  if (isInternal(event)) return event.text;
  if (event.error) return event.error;
  if (event.type === "call" && event.interrupted) return "interrupted";
  if (event.type === "call") return "duration_s" in event ? null : "has not ended";
  if (event.type === "doubt") return `${event.name} may or may not have happened`;
  if (event.type === "resolution") return `${event.name}: ${event.resolution}`;
  if ("value" in event) return event.value === null ? null : preview(event.value);
  return event.value_bytes ? bytes(event.value_bytes) : null;
}

function more(task, event, { withInternals, actionOf }) {
  const section = (title, content) =>
    content && h("section", { key: title, "aria-label": title }, h("h3", null, title), content);
  const valueTitle = CALL_PARTS[event.call_part]?.valueTitle ?? VALUE_TITLES[event.type] ?? "Value";
  const remark = !event.value_bytes && !event.traceback_bytes && detail(event);
  return h(
    "div",
    { class: "more" },
    h(
      "p",
      { class: "muted" },
      [absolute(event.at_unix_s), withInternals ? event.text : remark].filter(Boolean).join(": "),
    ),
    section("Input", eventValue(task, event, "input")),
    section(valueTitle, eventValue(task, event)),
    section("Traceback", eventValue(task, event, "traceback")),
    actionOf(event),
  );
}

/** `options` are {withInternals, opened, actionOf(event)}. The event `opened` is open at first. */
export function eventList(task, events, options) {
  function row(event) {
    const measures = [
      event.usage && `tokens: ${usageText(event.usage)}`,
      "duration_s" in event && duration(event.duration_s),
    ];
    const summary = h(
      "summary",
      null,
      h("span", { class: "offset" }, `+${duration(event.at_unix_s - events[0].at_unix_s)}`),
      replica(event.replica),
      h("span", { class: `what ${eventTone(event)}` }, h("span", { class: "dot" }), eventTitle(event)),
      h("span", { class: "detail" }, detail(event)),
      h("span", { class: "measures" }, measures.filter(Boolean).join(" · ") || null),
      icon("chevron"),
    );
    const ontoggle = ({ target }) => target.open && target.isConnected && prefetch(task, event);
    const props = { id: `event-${event.id}`, open: event === options.opened, ontoggle };
    return h("li", { key: event.id, "data-row": true }, h("details", props, summary, more(task, event, options)));
  }
  return h("ol", { class: "events" }, events.map(row));
}
