// One task: its state, its timeline, its values, and what an operator can do about it.

import { eventList, eventValue } from "../components/events.js";
import { lanes } from "../components/lanes.js";
import { doubtRequest, heldRequests, signalRequests } from "../components/requests.js";
import { cancelButton, deadLetterButtons } from "../components/task-actions.js";
import { isPlaceholder, valueView } from "../components/value.js";
import { badge, callout, card, facts, heading, link, prose, replica, time } from "../components/widgets.js";
import { get, pathOf } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { capitalize, count, duration, now } from "../lib/format.js";
import { href, withParams } from "../lib/router.js";
import { DEAD, UNFINISHED } from "../lib/states.js";

const DOUBTS_MAX = 1_000;

export async function load({ id }) {
  const [explained, timeline] = await Promise.all([get(pathOf("explain", id)), get(pathOf("timeline", id))]);
  const hadDoubt = timeline.events.some((event) => event.type === "doubt");
  const doubts = hadDoubt ? await get("doubts", { limit: DOUBTS_MAX }) : [];
  return { explained, timeline, doubts: doubts.filter((row) => row.task === id) };
}

export function view({ explained, timeline, doubts }, route) {
  const { task, state } = explained;
  const isFinished = !UNFINISHED.includes(timeline.state);
  const outcome = isFinished
    ? timeline.events.findLast((one) => one.type === "outcome" && one.name === timeline.state)
    : null;
  const requests = [...signalRequests(explained), ...heldRequests(explained), ...doubts.map(doubtRequest)];
  const reason = explained.held ?? explained.waits;
  const notes = [...explained.guard, ...explained.notes];
  const actions = DEAD.includes(state) ? deadLetterButtons(task) : UNFINISHED.includes(state) && cancelButton(task);
  const valueOf = (value, event) => (isPlaceholder(value) && event ? eventValue(task, event) : valueView(value));
  return [
    heading(h("span", { class: "id" }, task), { parent: ["Tasks", href("tasks")], status: badge(state), actions }),
    reason && requests.length === 0 && h("div", { key: "reason" }, callout("info", prose(reason))),
    requests.length > 0 && card("Needs you", { flush: true }, requests),
    card(null, {}, summary(timeline, outcome)),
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
        isFinished && state !== "done" ? "Error" : "Result",
        {},
        isFinished ? valueOf(explained.result, outcome) : h("p", { class: "muted" }, "No outcome yet."),
      ),
    ),
    history(timeline, Boolean(route.params.notes)),
    notes.length > 0 &&
      card(
        "Notes of this replica",
        {},
        notes.map((text) => h("p", { class: "muted" }, capitalize(text))),
      ),
  ];
}

function summary(timeline, outcome) {
  const { events } = timeline;
  const claim = events.findLast((event) => event.type === "claim" || event.type === "takeover");
  const total = (type) => events.filter((event) => event.type === type).length;
  return facts([
    ["Kind", h("a", { href: href("tasks", "", { kind: timeline.kind }) }, timeline.kind)],
    ["Submitted", time(events[0].at_unix_s)],
    [outcome ? "Duration" : "Open for", duration((outcome?.at_unix_s ?? now()) - events[0].at_unix_s)],
    ["Last replica", replica(claim?.replica)],
    ["Steps", total("step")],
    ["Takeovers", total("takeover")],
    timeline.conversation && ["Conversation", link("conversations", timeline.conversation)],
    timeline.parent && ["Parent", link("tasks", timeline.parent)],
    timeline.after.length > 0 && ["Runs after", timeline.after.map((task) => h("div", null, link("tasks", task)))],
  ]);
}

function history(timeline, withNotes) {
  const notes = timeline.events.filter((event) => event.type === "note").length;
  const events = timeline.events.filter((event) => withNotes || event.type !== "note");
  const toggle = h(
    "a",
    { href: withParams({ notes: withNotes ? null : "1" }) },
    `${withNotes ? "Hide" : "Show"} ${count(notes, "internal entry", "internal entries")}`,
  );
  const omitted = `${count(timeline.omitted, "earlier event")} left out. Run \`actonce explain\` for all of them.`;
  return card(
    "Events",
    { flush: true, aside: notes > 0 && toggle },
    timeline.omitted > 0 && h("p", { class: "body muted" }, prose(omitted)),
    eventList(timeline.task, events),
  );
}
