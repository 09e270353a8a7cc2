// Messages with a `role` and a `content` as bubbles: a history in memory, or the prompt in a step's input.

import { h } from "../lib/dom.js";
import { href } from "../lib/router.js";
import { preview, SHOWN_CHARS_MAX, valueView } from "./value.js";

const CONTEXTS = ["<Context>", "<SyncContext>"];

export function isMessage(item) {
  return typeof item?.role === "string" && "content" in item;
}

function isShortText(content) {
  return typeof content === "string" && content.length <= SHOWN_CHARS_MAX;
}

function bubble({ role, content, ...rest }, task) {
  return h(
    "li",
    { class: role === "user" ? "user" : "other", key: preview(content) },
    h("small", null, role, task && [" · ", h("a", { href: href("tasks", task) }, "Open turn")]),
    isShortText(content) ? h("p", null, content) : content !== null && valueView(content),
    Object.keys(rest).length > 0 && h("details", { open: !content }, h("summary", null, "More"), valueView(rest)),
  );
}

/** `tasks` has the task that wrote each item, where that is known. */
export function messageList(items, tasks = []) {
  return h(
    "ol",
    { class: "chat" },
    items.map((item, index) => (isMessage(item) ? bubble(item, tasks[index]) : h("li", null, valueView(item)))),
  );
}

function isPrompt(value) {
  return Array.isArray(value) && value.some(isMessage);
}

/** The arguments of a call. Prompts and texts of several lines are set apart from the others. */
export function inputView(input) {
  const view = (value) => (isPrompt(value) ? messageList(value) : valueView(value));
  if (input?.constructor !== Object) return view(input);
  const isApart = ([, value]) => isPrompt(value) || (typeof value === "string" && value.includes("\n"));
  const apart = Object.entries(input).filter(isApart);
  const others = Object.entries(input).filter((entry) => !isApart(entry) && !CONTEXTS.includes(entry[1]));
  return [
    apart.map(([name, value]) => h("div", { key: name }, h("p", { class: "id muted" }, name), view(value))),
    (others.length > 0 || apart.length === 0) && valueView(Object.fromEntries(others)),
  ];
}
