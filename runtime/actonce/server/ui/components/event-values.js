// The value, input and traceback of an event. The timeline leaves out large ones, which are fetched on request.

import { get, pathOf } from "../lib/api.js";
import { app } from "../lib/app.js";
import { h } from "../lib/dom.js";
import { bytes } from "../lib/format.js";
import { inputView } from "./messages.js";
import { toast } from "./toast.js";
import { valueView } from "./value.js";

const FETCHED_MAX = 20;
const UNASKED_BYTES_MAX = 65_536;
const FIELDS = ["input", "value", "traceback"];
const fetched = new Map();

async function fetchWhole(task, event) {
  try {
    const [whole] = (await get(pathOf("timeline", task), { event: event.id })).events;
    if (fetched.size >= FETCHED_MAX) fetched.delete(fetched.keys().next().value);
    if (whole) fetched.set(event.id, whole);
    app.redraw();
  } catch (error) {
    toast("bad", error.message);
  }
}

/** Fetch what the event lacks, unless that is very large. */
export function prefetch(task, event) {
  const known = { ...fetched.get(event.id), ...event };
  const sizes = FIELDS.map((field) => (field in known ? 0 : (event[`${field}_bytes`] ?? 0)));
  if (sizes.some(Boolean) && Math.max(...sizes) <= UNASKED_BYTES_MAX) fetchWhole(task, event);
}

/** An event whose value is very large, or cannot be read now, stays without it, and gets a button that fetches it. */
export async function withValue(task, event) {
  if ("value" in event || event.value_bytes > UNASKED_BYTES_MAX) return event;
  const answer = await get(pathOf("timeline", task), { event: event.id }).catch(() => null);
  return answer?.events[0] ?? event;
}

/** One of `FIELDS`, or a button that fetches it. Null if the event has none. */
export function eventValue(task, event, field = "value") {
  const known = { ...fetched.get(event.id), ...event };
  if (field in known) return field === "input" ? inputView(known.input) : valueView(known[field]);
  const size = event[`${field}_bytes`];
  return size ? h("button", { onclick: () => fetchWhole(task, event) }, `Show the ${field} (${bytes(size)})`) : null;
}
