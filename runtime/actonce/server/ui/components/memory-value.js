// One name in memory: its conflicts, and its value in the form that suits its shape.

import { h } from "../lib/dom.js";
import { isMessage, messageList } from "./messages.js";
import { valueView } from "./value.js";
import { badge, link, replica, table, time } from "./widgets.js";

/** Concurrent values side by side. `values` have `value`, `at`, and `replica` or `by`. */
export function rivals(values) {
  return h(
    "div",
    { class: "values" },
    values.map((one) =>
      h(
        "div",
        null,
        h(
          "p",
          { class: "muted source" },
          replica(one.replica ?? one.by),
          time(one.at),
          one.task && link("tasks", one.task),
        ),
        valueView(one.value),
      ),
    ),
  );
}

export function conflictBlocks(recalled) {
  return recalled.conflicts.map((conflict) =>
    h(
      "article",
      { class: "request", key: conflict.member },
      h(
        "div",
        { class: "title" },
        h("span", { class: "id" }, conflict.member || recalled.name),
        badge("conflict", "warn"),
      ),
      h(
        "p",
        { class: "muted" },
        "These values were written concurrently. Handlers read the first until one is written again.",
      ),
      rivals(conflict.values),
    ),
  );
}

export function memoryValue(recalled) {
  const { shape, value, sources } = recalled;
  if (shape === "list" && value.length > 0 && value.flat().every(isMessage)) {
    const writers = Object.values(sources);
    const tasks = value.flatMap((item, index) => [item].flat().map(() => writers[index]?.task));
    return messageList(value.flat(), tasks);
  }
  if (shape !== "map") return h("div", { class: "body" }, valueView(value));
  const columns = [
    { title: "Field", class: "lead", cell: (name) => h("span", { class: "id" }, name) },
    { title: "Value", class: "fill", cell: (name) => valueView(value[name]) },
    { title: "Replica", cell: (name) => replica(sources[name]?.replica) },
    { title: "Written", cell: (name) => time(sources[name]?.at) },
  ];
  return table(columns, Object.keys(value), (name) => name);
}
