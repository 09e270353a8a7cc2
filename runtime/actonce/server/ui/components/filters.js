// Inputs that write to the URL. A change of a filter returns to the first page.

import { h } from "../lib/dom.js";
import { currentRoute, routeOf, withParams } from "../lib/router.js";
import { icon } from "./icons.js";

const TYPING_PAUSE_MS = 250;
/** The parameters that hold a position in a listing. "Needs you" has one for each of its lists. */
const POSITIONS = ["cursor", "after", "approvals", "doubts", "skipped", "held", "signals"];
const NOT_BLANK = ".*\\S.*";
const typingTimers = new Map();
/** The addresses that typing has led to, until their `hashchange` events have come. */
const typedAddresses = new Set();

export function filterLink(changes) {
  return withParams({ ...changes, ...Object.fromEntries(POSITIONS.map((name) => [name, null])) });
}

/** Puts what was typed into the address, without a new entry in the browser's history. */
function applyTyped(changes) {
  const before = location.href;
  location.replace(filterLink(changes));
  if (location.href !== before) typedAddresses.add(location.href);
}

/**
 * Call it for each `hashchange`. If Back or a link has changed a filter, its input gives up what was typed into it.
 * It also gives up the focus, since drawing leaves the text of a focused input alone.
 */
export function releaseFilters({ oldURL, newURL }) {
  if (typedAddresses.delete(newURL)) return;
  const [before, after] = [oldURL, newURL].map((address) => routeOf(address).params);
  for (const input of document.querySelectorAll(".filters input")) {
    if (before[input.name] === after[input.name]) continue;
    clearTimeout(typingTimers.get(input.name));
    input.value = input.defaultValue; // the filter of the rows on the screen, until the new ones are drawn
    input.blur();
  }
}

/** An input whose valid text goes into the parameter `name` once the typing pauses. */
function textBox(route, name, props) {
  function oninput({ target }) {
    clearTimeout(typingTimers.get(name));
    if (!target.validity.valid) return;
    const text = target.value.trim();
    function apply() {
      const { page, id } = currentRoute();
      if (page === route.page && id === route.id) applyTyped({ [name]: text });
    }
    typingTimers.set(name, setTimeout(apply, TYPING_PAUSE_MS));
  }
  const value = route.params[name] ?? "";
  return h("input", { name, value, spellcheck: "false", autocomplete: "off", oninput, ...props });
}

export function labelledBox(route, name, label, props = {}) {
  return h("label", { class: "inline text", key: name }, label, textBox(route, name, { pattern: NOT_BLANK, ...props }));
}

export function searchBox(route, name, label) {
  const input = textBox(route, name, { type: "search", placeholder: label, "aria-label": label });
  return h("label", { class: "search" }, icon("search"), input, h("kbd", { "aria-hidden": "true" }, "/"));
}

/** `options` are [value, title] pairs. A value from the URL that is not among them is added. `also` changes with it. */
export function selectBox(route, name, label, options, also = {}) {
  const chosen = route.params[name] ?? "";
  const all = options.some(([value]) => value === chosen) ? options : [...options, [chosen, chosen]];
  const onchange = (event) => location.assign(filterLink({ ...also, [name]: event.target.value }));
  return h(
    "select",
    { key: name, "aria-label": label, onchange },
    all.map(([value, title]) => h("option", { value, selected: value === chosen }, title)),
  );
}

export function kindBox(route, kinds) {
  return selectBox(route, "kind", "Kind", [["", "All kinds"], ...kinds.map((kind) => [kind, kind])]);
}

/** The URL holds the time in UTC, so that a link means the same in every zone. */
export function timeBox(route, name, label, also = {}) {
  const given = route.params[name];
  const isOtherForm = given && !(/^\d{4}-.*T/.test(given) && Date.parse(given)); // such as the age "2h"
  if (isOtherForm) return labelledBox(route, name, label);
  const chosen = new Date(given);
  const local = new Date(chosen - chosen.getTimezoneOffset() * 60_000);
  const value = Number.isNaN(local.getTime()) ? "" : local.toISOString().slice(0, 16);
  const onchange = ({ target }) => {
    if (!target.validity.valid) return;
    applyTyped({ ...also, [name]: target.value && new Date(target.value).toISOString() });
  };
  const limits = { min: "1971-01-01T00:00", max: "9998-12-31T00:00" };
  const input = h("input", { type: "datetime-local", name, value, onchange, ...limits });
  return h("label", { class: "inline", key: name }, label, input);
}
