// A task's timeline, with a lane for each replica.

import { h } from "../lib/dom.js";
import { duration, now } from "../lib/format.js";
import { spansOf } from "../lib/spans.js";
import { eventTitle, eventTone, revealEvent } from "./events.js";
import { replica } from "./widgets.js";

const MARKED = ["submit", "takeover", "call", "error", "doubt", "resolution", "signal", "cancel", "retry", "outcome"];
const LABELLED = ["submit", "takeover"];
const TICK_DISTANCE_MIN = 13;
const LEGEND = [
  ["step", "Step"],
  ["post", "Post"],
  ["wait", "Wait"],
  ["interrupted", "Interrupted"],
];

/** Positions in percent. A gap gets room by the root of its length, so that a wait of days hides no step. */
function positionsOf(times) {
  const roots = times.slice(1).map((time, index) => Math.sqrt(Math.max(0, time - times[index])));
  const least = Math.max(...roots, 0.01) / 30;
  const positions = [0];
  for (const root of roots) positions.push(positions.at(-1) + root + least);
  return positions.map((position) => (100 * position) / (positions.at(-1) || 1));
}

/** Gives each labelled mark of a lane the wider of the free gaps beside it, so that no captions overlap. */
function captionsOf(marks) {
  const captions = [];
  marks.forEach(({ event, position }, index) => {
    if (!LABELLED.includes(event.type)) return;
    const from = Math.max(marks[index - 1]?.position ?? 0, captions.at(-1)?.to ?? 0);
    const to = marks[index + 1]?.position ?? 100;
    if (position - from > to - position) captions.push({ event, side: "before", from, to: position });
    else captions.push({ event, side: "after", from: position, to });
  });
  return captions;
}

export function lanes(allEvents, isFinished) {
  const events = allEvents.filter((event) => event.type !== "note" && (event.type !== "call" || event.error));
  const times = events.map((event) => event.at_unix_s);
  if (!isFinished) times.push(Math.max(now(), times.at(-1)));
  const positions = positionsOf(times);
  const percent = (value) => `${value.toFixed(2)}%`;
  const spans = spansOf(events, isFinished);

  function bar({ type, from, to, label, event }) {
    const title = `${label}, ${duration(event.duration_s ?? times[to] - times[from])}`;
    const style = { left: percent(positions[from]), width: percent(positions[to] - positions[from]) };
    const onclick = () => revealEvent(event.id);
    return h("div", { class: `span ${type}`, style, title, onclick }, type !== "hold" && h("span", null, label));
  }

  function marker({ event, position }) {
    const style = { left: percent(position) };
    const onclick = () => revealEvent(event.id);
    return h("div", { class: `marker ${eventTone(event)}`, style, title: eventTitle(event), onclick });
  }

  function caption({ event, side, from, to }) {
    const style = { left: percent(from), width: percent(to - from) };
    return h("div", { class: `caption ${side} ${eventTone(event)}`, style }, h("span", null, eventTitle(event)));
  }

  function track(name) {
    const marks = events
      .map((event, index) => ({ event, position: positions[index] }))
      .filter(({ event }) => event.replica === name && MARKED.includes(event.type));
    const bars = spans.filter((span) => span.replica === name).map(bar);
    return h("div", { class: "track" }, bars, captionsOf(marks).map(caption), marks.map(marker));
  }

  const ticks = [];
  positions.forEach((position, index) => {
    const isLast = index === positions.length - 1;
    const hasRoom =
      position - (ticks.at(-1)?.position ?? -Infinity) >= TICK_DISTANCE_MIN && position <= 100 - TICK_DISTANCE_MIN;
    if (hasRoom || isLast) ticks.push({ position, text: index === 0 ? "0" : duration(times[index] - times[0]) });
  });

  const names = [...new Set(events.map((event) => event.replica))].sort();
  const rows = names.map((name) =>
    h(
      "div",
      { class: "lane", key: name, "data-replica": name },
      h("div", { class: "owner" }, replica(name)),
      track(name),
    ),
  );
  const axis = ticks.map(({ position, text }) => h("span", { style: { left: percent(position) } }, text));
  return [
    h(
      "div",
      { class: "lanes", style: { "--name-length": Math.max(...names.map((name) => name.length)) } },
      rows,
      h("div", { class: "ticks", key: "ticks" }, axis),
    ),
    h(
      "div",
      { class: "legend" },
      LEGEND.map(([type, title]) => h("span", null, h("i", { class: `span ${type}` }), title)),
      h("span", { class: "remark" }, "Long gaps are shortened."),
    ),
  ];
}
