// Turns the events of `/timeline` into spans of time: who held the task, its steps, its posts and its waits.

import { awaitedText, stepTitle } from "./format.js";

const ENDS_WAIT = ["wait", "wake", "claim", "takeover", "outcome", "cancel"];
const BY_THE_HANDLER = [
  "step",
  "call",
  "post",
  "receipt",
  "error",
  "doubt",
  "wait",
  "wake",
  "unload",
  "outcome",
  "note",
];

/**
 * Each span is {type, replica, from, to, label, event}, where `from` and `to` are indexes into `events`. The index
 * `events.length` stands for now. Only the end of a step is recorded, so it begins at its replica's previous event.
 */
export function spansOf(events, isFinished) {
  const end = isFinished ? events.length - 1 : events.length;
  const spans = [];
  const previous = new Map();
  const nextIndex = (index, matches) => {
    const found = events.findIndex((event, other) => other > index && matches(event));
    return found < 0 ? end : found;
  };
  events.forEach((event, index) => {
    const span = (type, from, to, label) => spans.push({ type, replica: event.replica, from, to, label, event });
    if (event.type === "claim" || event.type === "takeover") {
      const { last, isEnded } = lastOfClaim(events, index);
      const taken = nextIndex(index, (one) => one.type === "takeover" && one.epoch > event.epoch);
      const isTaken = !isEnded && events[taken]?.type === "takeover" && taken > index;
      span("hold", index, isEnded || isTaken ? last : end, `on ${event.replica}`);
      if (isTaken && taken > last) span("interrupted", last, taken, "interrupted");
    } else if (event.type === "step") {
      span("step", previous.get(event.replica) ?? index, index, stepTitle(event.name));
    } else if (event.type === "post") {
      const isAnswer = (one) => (one.name === event.name && one.type !== "post") || one.type === "takeover";
      span("post", index, nextIndex(index, isAnswer), "post");
    } else if (event.type === "wait") {
      span(
        "wait",
        index,
        nextIndex(index, (one) => ENDS_WAIT.includes(one.type)),
        `waits: ${awaitedText(event)}`,
      );
    }
    if (event.epoch !== null && event.type !== "note") previous.set(event.replica, index);
  });
  return spans;
}

/** The last event under the claim at `index`, and whether it gave the claim up. */
function lastOfClaim(events, index) {
  const claim = events[index];
  const isOwn = (one) =>
    one.replica === claim.replica && one.epoch === claim.epoch && BY_THE_HANDLER.includes(one.type);
  const last = Math.max(index, events.findLastIndex(isOwn));
  const isEnded = events.some((one) => isOwn(one) && (one.type === "outcome" || one.type === "unload"));
  return { last, isEnded };
}
