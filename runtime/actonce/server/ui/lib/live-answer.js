// Follows the stream of one turn. The transcript decides which, and has the last word on its answer.

import { pathOf, readEvents } from "./api.js";
import { app } from "./app.js";

const RECONNECT_AFTER_MS = 1_000;

/** {task, parts, wasReset, connection, closedAt}. A part is a "delta" or a "tool_call" event, with all added to it. */
let live = null;
let frame = null;

/** What has arrived of this turn's answer, or null without a task. It connects, or reconnects, if need be. */
export function follow(task) {
  if (live?.task !== task) {
    disconnect();
    live = task ? { task, parts: [], wasReset: false, connection: null, closedAt: -Infinity } : null;
  }
  const isDue = live && !live.connection && performance.now() - live.closedAt > RECONNECT_AFTER_MS;
  if (isDue && !document.hidden && !app.outage) read(live);
  return live;
}

async function read(answer) {
  answer.connection = new AbortController();
  const parts = []; // every connection begins at the start of the answer
  try {
    for await (const event of readEvents(pathOf("chat-stream", answer.task), answer.connection.signal)) {
      addEvent(parts, event);
      answer.parts = parts;
      answer.wasReset ||= event.type === "reset";
      if (event.type === "approval" || event.type === "end") app.reload();
      cancelAnimationFrame(frame);
      frame = requestAnimationFrame(app.redraw);
    }
  } catch {
    // The next poll reports an outage, or reconnects.
  }
  answer.connection = null;
  answer.closedAt = performance.now();
}

function addEvent(parts, event) {
  if (event.type === "reset") {
    parts.length = 0;
  } else if (event.type === "delta") {
    if (parts.at(-1)?.type === "delta") parts.at(-1).text += event.text;
    else parts.push(event);
  } else if (event.type === "tool_call" || event.type === "tool_result") {
    const call = event.id && parts.findLast((part) => part.id === event.id && !("result" in part));
    if (call) Object.assign(call, event);
    else parts.push(event);
  }
}

function disconnect() {
  live?.connection?.abort();
}

// A browser has only six connections to a host, for all its tabs.
document.addEventListener("visibilitychange", () => document.hidden && disconnect());
addEventListener("hashchange", () => follow(null));
