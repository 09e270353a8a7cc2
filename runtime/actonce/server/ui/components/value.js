// Shows a stored value: a payload, a result, a body or a value in memory.

import { h } from "../lib/dom.js";
import { bytes, number } from "../lib/format.js";
import { icon } from "./icons.js";
import { toast } from "./toast.js";
import { prose } from "./widgets.js";

export const SHOWN_CHARS_MAX = 20_000;
const PREVIEW_CHARS_MAX = 200;
const TOKEN = /("(?:[^"\\]|\\.)*":?|-?\d[\d.e+-]*|true|false|null)/;

/** Whether the API left out a large value, and gave its size instead. */
export function isPlaceholder(value) {
  return typeof value?.$blob === "string" && typeof value.bytes === "number";
}

/** On one line. */
export function preview(value) {
  if (isPlaceholder(value)) return `large value, ${bytes(value.bytes)}`;
  const text = typeof value === "string" ? value : JSON.stringify(value);
  return text.length > PREVIEW_CHARS_MAX ? `${text.slice(0, PREVIEW_CHARS_MAX)}…` : text;
}

export function valueView(value) {
  return view(value, (text) => text);
}

/** `showText(text)` gives the content for a value that is a text. */
function view(value, showText) {
  if (isPlaceholder(value)) return h("p", { class: "muted" }, `A large value of ${bytes(value.bytes)}.`);
  const isText = typeof value === "string" && value !== "";
  const text = isText ? value : JSON.stringify(value, null, 2);
  const shown = text.slice(0, SHOWN_CHARS_MAX);
  const rest = text.length - shown.length;
  return h(
    "div",
    { class: "value" },
    h(
      "pre",
      null,
      isText ? showText(shown) : highlight(shown),
      rest > 0 && h("span", { class: "muted" }, `\n… ${number(rest)} more characters`),
    ),
    navigator.clipboard &&
      h("button", { class: "quiet", "aria-label": "Copy", onclick: () => copy(text) }, icon("copy")),
  );
}

/** An error may list actions and commands, one on each line. They must stay apart when the lines wrap. */
export function errorView(error) {
  const lines = (text) => text.split(/(?<=\n)/).map((line) => h("span", { class: "line" }, prose(line)));
  return view(error, lines);
}

function highlight(json) {
  return json.split(TOKEN).map((part, index) => (index % 2 ? h("span", { class: tokenClass(part) }, part) : part));
}

function tokenClass(token) {
  if (!token.startsWith('"')) return "literal";
  return token.endsWith(":") ? "key" : "string";
}

async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    toast("good", "Copied.");
  } catch {
    toast("bad", "The browser did not allow copying.");
  }
}
