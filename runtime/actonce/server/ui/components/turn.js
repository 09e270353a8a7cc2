// Names a turn by its message and its conversation, because its id is often a hash.

import { cell as shownCell } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { href } from "../lib/router.js";
import { preview } from "./value.js";
import { link, none } from "./widgets.js";

/** A link to a task, which reads as its id if it has no message. It leads to the task's cell, if that is given. */
export function turnLink(task, message, cell = shownCell.name) {
  const target = (cell === shownCell.name ? "" : `?cell=${encodeURIComponent(cell)}`) + href("tasks", task);
  if (!message) return task ? h("a", { class: "id", href: target }, task) : none();
  const text = preview(message);
  return h("a", { class: "said", dir: "auto", href: target, title: `${task}\n${text}` }, text);
}

/** For a row of `/tasks`, `/dead` or `/doubts`, or an overdue task. */
export function taskName({ task, conversation, message, cell }) {
  if (!conversation) return turnLink(task, null, cell);
  const chat = h("small", null, link("conversations", conversation));
  return h("div", { class: "turn" }, turnLink(task, message, cell), chat);
}
