// Keyboard shortcuts, and the dialog that lists them.

import { h } from "../lib/dom.js";
import { href } from "../lib/router.js";
import { SECTIONS } from "../lib/sections.js";
import { ask } from "./dialog.js";

let previousKey = "";
let wantsSearch = false;

export function onKeyDown(event) {
  const isAfterG = previousKey === "g";
  previousKey = "";
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog")) return;
  if (event.target.matches("input, textarea, select")) {
    if (event.key === "Escape") event.target.blur();
    return;
  }
  const section = isAfterG && SECTIONS.find((one) => one.key === event.key);
  if (section) location.assign(href(section.page));
  else if (event.key === "g") previousKey = "g";
  else if (event.key === "/") search();
  else if (event.key === "j") moveFocus(1);
  else if (event.key === "k") moveFocus(-1);
  else if (event.key === "?") showShortcuts();
  else return;
  event.preventDefault();
}

function search() {
  const input = document.querySelector("input[type=search]");
  wantsSearch = input === null;
  if (input) input.focus();
  else location.assign(href("tasks"));
}

/** Call it once another page is drawn. */
export function focusPage() {
  const input = document.querySelector(wantsSearch ? "input[type=search]" : ".composer textarea");
  wantsSearch = false;
  (input ?? document.querySelector("main"))?.focus({ preventScroll: true });
}

function moveFocus(step) {
  const rows = [...document.querySelectorAll("[data-row]")].filter((row) => row.querySelector("a, summary"));
  const index = rows.findIndex((row) => row.contains(document.activeElement));
  rows[Math.max(0, index + step)]?.querySelector("a, summary").focus();
}

export function showShortcuts() {
  const shortcuts = [
    [["/"], "Search"],
    [["j"], "Next row"],
    [["k"], "Previous row"],
    ...SECTIONS.map((section) => [["g", section.key], section.title]),
    [["?"], "This list"],
  ];
  const rows = shortcuts.map(([keys, meaning]) =>
    h(
      "div",
      null,
      h("dt", null, meaning),
      h(
        "dd",
        null,
        keys.map((key) => h("kbd", null, key)),
      ),
    ),
  );
  ask({ title: "Keyboard shortcuts", body: h("dl", { class: "shortcuts" }, rows) });
}
