// The states of tasks and effects, and the colour of each.

import { count } from "./format.js";

export const UNFINISHED = ["open", "held", "running", "waiting"];
export const DEAD = ["failed", "set aside", "cancelled", "late"];
/** The values of the filter "state". */
export const STATE_FILTERS = [
  "unfinished", "queued", "held", "running", "waiting",
  "done", "skipped", ...DEAD, "dropped", "interrupted", "merged", "erased", "moved",
];

const TONES = {
  running: "info",
  held: "wait",
  waiting: "warn",
  done: "good",
  failed: "bad",
  "set aside": "bad",
  late: "warn",
  "in doubt": "warn",
};

/** The states of the tasks that a value of the filter "state" selects. */
export function statesOf(filter) {
  if (filter === "unfinished") return UNFINISHED;
  return filter === "queued" ? ["open"] : [filter];
}

export function toneOf(state) {
  return TONES[state] ?? "plain";
}

/** The state of a row of `/tasks`. A turn that its user has replaced was dropped by no operator. */
export function stateOf(row) {
  return row.replaced ? "replaced" : row.state;
}

/** What went wrong with a row of `/tasks` or `/dead`. Its `retries` lacks the attempt whose error is the outcome. */
export function setbacks({ state, retries, deaths }) {
  const attempts = count(state === "failed" ? retries + 1 : retries, "failed attempt");
  const failures = state === "dropped" ? count(retries, "retry", "retries") : attempts; // it may have been cancelled
  return [retries > 0 && failures, deaths > 0 && count(deaths, "process death")].filter(Boolean);
}

/** What is known of the effects of a row of `/dead`. Only a refusal proves that an effect has not happened. */
export function unconfirmedEffects({ not_posted }) {
  const states = Object.values(not_posted);
  const refused = states.filter((state) => state === "refused").length;
  const unknown = states.length - refused;
  return [
    unknown > 0 && `${count(unknown, "effect")} may have been sent`,
    refused > 0 && `${count(refused, "effect")} not sent`,
  ].filter(Boolean);
}

/** The requests of a row of `/doubts`, oldest first. A replica of 0.9.0 in another cell tells only the first. */
export function sendsOf({ sends, since, sent_by }) {
  return sends ?? [{ at: since, by: sent_by }];
}

/** How many approvals, in-doubt effects, held tasks and dead letters wait for an operator. */
export function attentionCounts({ activity }) {
  const { signals, doubts, skipped, held } = activity.attention;
  const dead = activity.dead_letters;
  return { signals, doubts: doubts + skipped, held, dead, total: signals + doubts + skipped + held + dead };
}
