// A short message about the result of an action.

import { h } from "../lib/dom.js";
import { icon } from "./icons.js";
import { prose } from "./widgets.js";

const SHOWN_MS = { good: 4_000, bad: 12_000 };

export function toast(tone, text) {
  const message = h("span", null, tone === "bad" ? prose(text) : text); // the replica's errors name commands
  const node = h("div", { class: `toast ${tone}` }, icon(tone === "good" ? "check" : "warning"), message);
  document.getElementById("toasts").append(node);
  setTimeout(() => node.remove(), SHOWN_MS[tone]);
}
